//! Requests for the entries of a journal.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use mezzo_access::Caller;
use mezzo_authorization::{Action, Object};
use mezzo_http_server::query_value;
use mezzo_journal::{Entry, Journal, Kind, Page, Subject, Timestamp};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::{DispatchError, Handle};

/// Maximum time for which a request waits for an entry. Proxies close connections that are quiet
/// for much longer.
pub const JOURNAL_WAIT: Duration = Duration::from_secs(20);

/// Maximum number of entries in a page: the history of one role.
const PAGE_ENTRIES_MAX: usize = 1000;

/// Wakes the requests that wait for the news of a journal.
#[derive(Default)]
pub struct JournalFeed(watch::Sender<u64>);

impl JournalFeed {
    /// Call this at the end of each round.
    pub fn announce(&self, journal: &Journal) {
        let sequence = journal.sequence();
        self.0.send_if_modified(|known| std::mem::replace(known, sequence) != sequence);
    }
}

/// The parameters that both schedulers accept; see `docs/apps/observe.md`.
#[derive(Clone)]
pub struct JournalQuery {
    after: Option<u64>,
    since: Option<Timestamp>,
    role: Option<String>,
    /// A part of the subject's name.
    name: String,
    kinds: Option<BTreeSet<Kind>>,
    only_problems: bool,
    is_open: Option<bool>,
    limit: usize,
    waits: bool,
}

impl JournalQuery {
    pub fn parse(uri: &Uri) -> Result<JournalQuery, DispatchError> {
        let flag = |name| parameter(uri, name, "true or false").map(Option::unwrap_or_default);
        let limit: Option<NonZeroUsize> = parameter(uri, "limit", "a positive number")?;
        Ok(JournalQuery {
            after: parameter(uri, "after", "the cursor of a page")?,
            since: parameter(uri, "since", "a time such as 2026-03-01T12:00:00Z")?,
            role: query_value(uri.query(), "role"),
            name: query_value(uri.query(), "name").unwrap_or_default(),
            kinds: query_value(uri.query(), "kinds").map(parse_kinds).transpose()?,
            only_problems: flag("problems")?,
            is_open: parameter(uri, "open", "true or false")?,
            limit: limit.map_or(PAGE_ENTRIES_MAX, |limit| limit.get().min(PAGE_ENTRIES_MAX)),
            waits: flag("wait")?,
        })
    }

    /// Returns the matching entries that `is_shown` accepts. `parts` finds the journal in the
    /// leader's state.
    pub async fn answer<S: Send + Sync + 'static>(
        mut self,
        leader: &Handle<S>,
        caller: &Caller,
        parts: fn(&S) -> (&Journal, &JournalFeed),
        is_shown: impl Fn(&Caller, &Entry) -> bool + Send + Sync + 'static,
    ) -> Result<Page, DispatchError> {
        let deadline = Instant::now() + JOURNAL_WAIT;
        let is_shown = Arc::new(is_shown);

        loop {
            let query = self.clone();
            let caller = caller.refreshed();
            let is_shown = Arc::clone(&is_shown);
            let reading = leader.read(move |state| {
                let (journal, feed) = parts(state);
                (query.page(journal, |entry| is_shown(&caller, entry)), feed.0.subscribe())
            });
            let (page, mut news) = reading.await?;
            if !self.waits || !page.entries.is_empty() {
                return Ok(page);
            }

            self.after = Some(page.cursor);
            tokio::select! {
                Ok(()) = news.changed() => {}
                () = sleep_until(deadline) => return Ok(page),
                () = leader.jobs.closed() => return Err(DispatchError::NoLeader),
            }
        }
    }

    /// Returns the oldest entries after the cursor, or without a cursor the newest entries.
    fn page(&self, journal: &Journal, is_shown: impl Fn(&Entry) -> bool) -> Page {
        let later = journal.after(self.after.unwrap_or_default());
        let mut matching = later.filter(|entry| self.matches(entry) && is_shown(entry));

        let mut entries = Vec::new();
        if self.after.is_some() {
            entries.extend(matching.by_ref().take(self.limit).cloned());
        } else {
            entries.extend(matching.by_ref().rev().take(self.limit).cloned());
            entries.reverse();
        }

        let is_truncated = matching.next().is_some();
        let cursor = match entries.last() {
            Some(last) if is_truncated => last.sequence,
            _ => journal.sequence(),
        };
        Page { entries, cursor, is_truncated }
    }

    fn matches(&self, entry: &Entry) -> bool {
        let latest = entry.end_time().unwrap_or(entry.last_time);
        (entry.is_open() || self.since.is_none_or(|since| latest >= since))
            && (self.role.is_none() || self.role == entry.role)
            && entry.subject.name.contains(&self.name)
            && self.kinds.as_ref().is_none_or(|kinds| kinds.contains(&entry.kind))
            && self.is_open.is_none_or(|is_open| entry.is_open() == is_open)
            && (!self.only_problems || entry.problem.is_some())
    }
}

/// Returns whether a caller may view the entries of a service.
pub fn may_view_service(caller: &Caller, service: &Subject) -> bool {
    let role = service.role.as_deref().unwrap_or_default();
    caller.check_on(Action::ViewServices, Object::new(&service.name, role)).is_ok()
}

fn parse_kinds(value: String) -> Result<BTreeSet<Kind>, DispatchError> {
    let parse = |name: &str| serde_json::from_value(name.into()).unwrap_or(Kind::Other);
    let kinds = BTreeSet::from_iter(value.split(',').map(parse));
    if kinds.contains(&Kind::Other) {
        let expected = "a list such as down,crashLoop";
        return Err(DispatchError::Parameter { name: "kinds", value, expected });
    }
    Ok(kinds)
}

fn parameter<T: FromStr>(
    uri: &Uri,
    name: &'static str,
    expected: &'static str,
) -> Result<Option<T>, DispatchError> {
    let Some(value) = query_value(uri.query(), name) else { return Ok(None) };
    value.parse().map(Some).map_err(|_| DispatchError::Parameter { name, value, expected })
}

#[cfg(test)]
mod tests {
    use mezzo_journal::Note;
    use mezzo_types::Now;

    use super::*;

    #[test]
    fn page_has_the_newest_entries_or_those_after_its_cursor() {
        let at = |second: i64| Now { mono_ns: 0, unix_ns: second * 1_000_000_000 };
        let note = |text: &str| Note::new(Subject::cluster("a"), Kind::Finding, text);
        let mut journal = Journal::new("apps");
        journal.begin(at(1), "key", note("1"));
        for second in 2..=4 {
            journal.record(at(second), note(&second.to_string()));
        }

        for (query, expected) in [
            ("/?limit=2", ("34", 4000, true)),
            ("/?limit=2&after=0", ("12", 2000, true)),
            ("/?limit=2&after=2000", ("34", 4000, false)),
            ("/?since=1970-01-01T00:00:04Z", ("14", 4000, false)),
            ("/?problems=true", ("1", 4000, false)),
            ("/?open=true&kinds=down,finding&name=a", ("1", 4000, false)),
            ("/?kinds=down", ("", 4000, false)),
            ("/?open=false", ("234", 4000, false)),
            ("/?role=shop", ("", 4000, false)),
        ] {
            let parsed = JournalQuery::parse(&Uri::from_static(query)).unwrap();
            let page = parsed.page(&journal, |_| true);
            let summaries = String::from_iter(page.entries.into_iter().map(|entry| entry.summary));
            assert_eq!((&*summaries, page.cursor, page.is_truncated), expected, "{query}");
        }
        assert!(JournalQuery::parse(&Uri::from_static("/?since=7d")).is_err());
    }
}
