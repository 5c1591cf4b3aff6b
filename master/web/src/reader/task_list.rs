//! The visible tasks that match a filter.
//!
//! Each page of tasks has a *summary* for the filter: the number of matching tasks, and the range
//! of their start times. A summary is reused until its page changes. The summaries give the total,
//! and identify the few pages that can hold the newest or oldest tasks. The master therefore needs
//! no index, which would slow down every launch.
//!
//! The first use of a filter visits every task. Other orders than the start time must visit every
//! match, so they are available only for a limited number of tasks.

use std::cmp::{Ordering, max_by, min_by};
use std::collections::VecDeque;
use std::sync::Arc;

use foldhash::HashMap;
use mezzo_proto::v1::TaskState;
use mezzo_types::is_terminal;
use parking_lot::Mutex;

use super::Reader;
use crate::cluster::{Framework, Task, TaskPage};
use crate::content::shortened;
use crate::query::Filter;
use crate::viewer::Viewer;

/// Number of filters whose summaries are kept. With 400,000 tasks, each filter takes 270 KB.
const FILTERS_MAX: usize = 128;

pub(super) type Found<'a> = (&'a dyn Framework, &'a dyn Task);

/// Summaries by the version of their page.
type Summaries = Arc<HashMap<u64, Summary>>;

/// The summaries for the latest filters, most recently used first.
#[derive(Default)]
pub(crate) struct SummaryCache(Mutex<VecDeque<(Viewer, Filter, Summaries)>>);

#[derive(Clone, Copy)]
struct Summary {
    count: usize,
    oldest: f64,
    newest: f64,
}

pub(super) struct TaskList<'a> {
    viewer: &'a Viewer,
    filter: &'a Filter,
    /// The pages that have a matching task.
    pages: Vec<(&'a dyn Framework, &'a dyn TaskPage, Summary)>,
}

impl SummaryCache {
    fn get(&self, viewer: &Viewer, filter: &Filter) -> Summaries {
        let entries = self.0.lock();
        let entry = entries.iter().find(|entry| (&entry.0, &entry.1) == (viewer, filter));
        entry.map(|(_, _, summaries)| Arc::clone(summaries)).unwrap_or_default()
    }

    fn put(&self, viewer: &Viewer, filter: &Filter, summaries: Summaries) {
        let mut entries = self.0.lock();
        entries.retain(|entry| (&entry.0, &entry.1) != (viewer, filter));
        entries.push_front((viewer.clone(), filter.clone(), summaries));
        entries.truncate(FILTERS_MAX);
    }
}

impl<'a> TaskList<'a> {
    pub(super) fn new(reader: &'a Reader<'_>, filter: &'a Filter) -> Self {
        let mut list = Self { viewer: reader.viewer, filter, pages: Vec::new() };
        let known = reader.source.summaries.get(reader.viewer, filter);
        let mut summaries = HashMap::default();
        summaries.reserve(known.len());

        for framework in
            reader.frameworks().filter(|framework| filter.framework_id.accepts(framework.id()))
        {
            for page in framework.task_pages() {
                let summary = known.get(&page.version()).copied();
                let summary = summary.unwrap_or_else(|| list.summarize(framework, page));
                summaries.insert(page.version(), summary);
                if summary.count > 0 {
                    list.pages.push((framework, page, summary));
                }
            }
        }

        reader.source.summaries.put(reader.viewer, filter, Arc::new(summaries));
        list
    }

    pub(super) fn len(&self) -> usize {
        self.pages.iter().map(|(_, _, summary)| summary.count).sum()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Found<'a>> {
        self.pages.iter().flat_map(|&(framework, page, _)| self.matches_in(framework, page))
    }

    pub(super) fn holding_resources(&self) -> impl Iterator<Item = Found<'a>> {
        self.iter().filter(|(_, task)| {
            !is_terminal(task.state()) && task.state() != TaskState::TaskUnreachable
        })
    }

    /// Returns at least the first `count` tasks by start time, in no order.
    pub(super) fn leading(&self, count: usize, newest_first: bool) -> Vec<Found<'a>> {
        if count >= self.pages.len() {
            return self.iter().collect();
        }

        let compare = |left: &f64, right: &f64| -> Ordering {
            if newest_first { right.total_cmp(left) } else { left.total_cmp(right) }
        };
        let best = |summary: &Summary| if newest_first { summary.newest } else { summary.oldest };

        // Each of the best `count` pages has a task that is not behind `limit`, so no task behind
        // it is needed.
        let mut times = Vec::from_iter(self.pages.iter().map(|(_, _, summary)| best(summary)));
        let (_, limit, _) = times.select_nth_unstable_by(count, compare);
        let is_needed = |time: f64| compare(&time, limit).is_le();
        (self.pages.iter())
            .filter(|(_, _, summary)| is_needed(best(summary)))
            .flat_map(|&(framework, page, _)| self.matches_in(framework, page))
            .filter(|(_, task)| is_needed(start_order(*task)))
            .collect()
    }

    fn summarize(&self, framework: &'a dyn Framework, page: &'a dyn TaskPage) -> Summary {
        let empty = Summary { count: 0, oldest: f64::INFINITY, newest: f64::NEG_INFINITY };
        let times = self.matches_in(framework, page).map(|(_, task)| start_order(task));
        times.fold(empty, |summary, time| Summary {
            count: summary.count + 1,
            oldest: min_by(summary.oldest, time, f64::total_cmp),
            newest: max_by(summary.newest, time, f64::total_cmp),
        })
    }

    fn matches_in(
        &self,
        framework: &'a dyn Framework,
        page: &'a dyn TaskPage,
    ) -> impl Iterator<Item = Found<'a>> {
        let tasks = page.tasks().filter(|task| matches(self.filter, *task));
        tasks
            .filter(move |task| self.viewer.sees_task(framework, *task))
            .map(move |task| (framework, task))
    }
}

/// Returns the value by which tasks are sorted by time. A task without a status counts as the
/// newest task.
pub(super) fn start_order(task: &dyn Task) -> f64 {
    task.started_at().unwrap_or(f64::INFINITY)
}

/// Reads only the fields that the filter uses, because each field has to be found in the encoded
/// task.
fn matches(filter: &Filter, task: &dyn Task) -> bool {
    let Filter { text, state, agent_id, id_prefix, name, pod, .. } = filter;
    let has_state = match state.0.as_str() {
        "" => true,
        "active" => !is_terminal(task.state()),
        "ended" => is_terminal(task.state()),
        state => task.state().as_str_name() == state,
    };
    has_state
        && (agent_id.is_empty() || agent_id.accepts(task.agent_id()))
        && (id_prefix.is_empty() || task.id().starts_with(id_prefix))
        && (name.is_empty() || name.accepts(shortened(task.name())))
        && (pod.is_empty() || task.pod().is_some_and(|id| pod.accepts(id)))
        && (text.is_empty() || text.is_in(&[task.id(), shortened(task.name())]))
}
