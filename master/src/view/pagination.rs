//! Builds one page of the tasks, frameworks or agents.
//!
//! Pages follow the order of the ids, because a position in the view's lists changes whenever an
//! entry is removed. Those lists are unordered, so that the leader loop can change them in constant
//! time. Selecting a page therefore scans the ids; only the page's entries are kept and encoded.

use std::collections::BTreeMap;
use std::sync::Arc;

use mezzo_access::Caller;

use super::page_query::{Key, ListKind, PageQuery};
use super::pages::{Entry, Form};
use super::parts::{ChunkedBody, Parts};
use super::scan::put_field_header;
use super::snapshot::Snapshot;
use super::state::Agents;
use super::task::TaskEntry;
use super::visibility::Viewer;

/// Size in bytes at which a page ends early. Leaves room for a large last object within the 4 MiB
/// that gRPC clients accept by default.
const PAGE_BYTES: usize = 1 << 20;

/// The content of a page.
struct EncodedPage<'a> {
    /// An encoded `GetTasks`, `GetFrameworks` or `GetAgents`.
    list: Vec<u8>,
    /// The key after which the next page begins. `None` on the last page.
    next_after: Option<Key<'a>>,
}

impl Snapshot {
    /// Builds a `ListPageResponse` with objects that the caller may see. Call this method on an
    /// unfiltered snapshot: [`seen_by`](Self::seen_by) would copy the whole state for each page.
    pub(crate) fn page(&self, caller: &Caller, query: &PageQuery) -> ChunkedBody {
        self.last_requests.record(Form::Protobuf);
        let viewer = Viewer::of(caller);
        let page = match query.list {
            ListKind::Tasks => self.task_page(viewer.as_ref(), query),
            ListKind::Frameworks => self.framework_page(viewer.as_ref(), query),
            ListKind::Agents => self.agent_page(viewer.as_ref(), query),
        };

        let read = query.list.read();
        let mut response = Parts::default();
        response.varint_field(1, read.kind() as i32);
        response.nested(read.field().0, page.list.into());

        let mut parts = Parts::default();
        parts.nested(1, response.finish());
        if let Some(key) = page.next_after {
            parts.nested(2, query.list.token(key).into_bytes().into());
        }
        parts.finish()
    }

    fn task_page<'a>(&'a self, viewer: Option<&Viewer>, query: &'a PageQuery) -> EncodedPage<'a> {
        let mut selection = Selection::new(query);
        // Visit the frameworks in order, to scan only the tasks of the frameworks that the page
        // covers.
        let first_framework_id = query.after().map_or("", |(framework_id, _)| framework_id);
        let mut frameworks: Vec<_> = self
            .all_frameworks()
            .filter(|framework| framework.id() >= first_framework_id)
            .collect();
        frameworks.sort_unstable_by_key(|framework| framework.id());

        for &framework in &frameworks {
            if selection.ends_before((framework.id(), "")) {
                break;
            }
            let info = &framework.facts.info;
            for (field, tasks) in
                [(2, &framework.tasks), (5, &framework.unreachable), (3, &framework.completed)]
            {
                for task in tasks.iter() {
                    if viewer.is_none_or(|viewer| viewer.sees_task(task.user(), task.role(), info))
                    {
                        selection.add((framework.id(), task.task_id()), field, task);
                    }
                }
            }
        }

        for task in self.visible_orphan_tasks(viewer) {
            selection.add((task.framework_id(), task.task_id()), 4, task);
        }

        selection.encode(|task: &TaskEntry| {
            let Some(viewer) = viewer else { return task.clone() };
            let index = frameworks.binary_search_by_key(&task.framework_id(), |entry| entry.id());
            viewer.filter_task(task, index.ok().map(|index| &frameworks[index].facts.info))
        })
    }

    fn framework_page<'a>(
        &'a self,
        viewer: Option<&Viewer>,
        query: &'a PageQuery,
    ) -> EncodedPage<'a> {
        let mut selection = Selection::new(query);
        let current = self.frameworks.iter().map(|framework| (1, framework));
        let completed = self.completed.iter().map(|framework| (2, framework));
        for (field, framework) in current.chain(completed) {
            if viewer.is_none_or(|viewer| viewer.sees_framework(&framework.facts.info)) {
                selection.add((framework.id(), ""), field, framework);
            }
        }

        selection.encode(|framework| match viewer {
            Some(viewer) => Arc::new(viewer.without_other_roles(framework)),
            None => Arc::clone(framework),
        })
    }

    fn agent_page<'a>(&'a self, viewer: Option<&Viewer>, query: &'a PageQuery) -> EncodedPage<'a> {
        let mut selection = Selection::new(query);
        let Agents { registered, recovered, unreachable, gone } = &self.agents;
        for (field, agents) in
            [(1, registered), (2, recovered), (10_001, unreachable), (10_002, gone)]
        {
            for agent in agents.iter() {
                let Some(id) = &agent.facts.info.id else { continue };
                selection.add((id.value.as_str(), ""), field, agent);
            }
        }

        let mut conditions = Vec::new();
        let mut page = selection.encode(|agent| {
            agent.facts.put_condition(&mut conditions);
            match viewer {
                Some(viewer) => Arc::new(viewer.filter_agent(agent, None)),
                None => Arc::clone(agent),
            }
        });
        page.list.extend(conditions);
        page
    }
}

/// The entries for one page: those with the lowest keys after the previous page. Holds up to one
/// key more than fits on the page. If that extra key is present, another page follows.
struct Selection<'a, T> {
    after: Option<Key<'a>>,
    size: usize,
    /// Entries by key, each paired with the number of its protobuf field in the response. A key has
    /// several entries if a framework has reused a task id. These entries stay on one page, because
    /// a token cannot point between them.
    entries: BTreeMap<Key<'a>, Vec<(u32, &'a T)>>,
}

impl<'a, T: Entry> Selection<'a, T> {
    fn new(query: &'a PageQuery) -> Self {
        Selection { after: query.after(), size: query.size, entries: BTreeMap::new() }
    }

    /// Returns whether the selection is full and has only keys below `key`.
    fn ends_before(&self, key: Key<'a>) -> bool {
        self.entries.len() > self.size
            && self.entries.last_key_value().is_some_and(|(last, _)| *last < key)
    }

    fn add(&mut self, key: Key<'a>, field: u32, entry: &'a T) {
        if self.after.is_some_and(|after| key <= after) || self.ends_before(key) {
            return;
        }
        self.entries.entry(key).or_default().push((field, entry));
        if self.entries.len() > self.size + 1 {
            self.entries.pop_last();
        }
    }

    /// Encodes the page. `visible_part` returns the part of an entry that the caller may see.
    fn encode(self, mut visible_part: impl FnMut(&T) -> T) -> EncodedPage<'a> {
        let mut list = Vec::new();
        let mut scratch = Vec::new();
        let mut last = None;
        for (count, (key, entries)) in self.entries.into_iter().enumerate() {
            if count == self.size || list.len() >= PAGE_BYTES {
                return EncodedPage { list, next_after: last };
            }
            for (field, entry) in entries {
                let entry = visible_part(entry);
                scratch.clear();
                let message = entry.protobuf(&mut scratch);
                put_field_header(&mut list, field, message.len());
                list.extend_from_slice(message);
            }
            last = Some(key);
        }
        EncodedPage { list, next_after: None }
    }
}
