//! The idle connections, or the stalled or surplus requests, whose places newcomers may take.
//!
//! A candidate joins the queue itself, after it has waited for its client for [`EVICTION_GRACE`].
//! A busy client therefore never takes the queue's lock, and an eviction needs no search.
//!
//! A request is *stalled* while its client lags behind the minimum rate, or has closed its sending
//! side while the app is silent. Otherwise, a wait for the app, a quiet event stream and a quiet
//! gRPC call are not stalled. A silent WebSocket or TCP connection is stalled only if one side has
//! closed, if the client does not read, or if the client has never sent a byte.
//!
//! If only the buffered end of an HTTP/2 response is unread, its eviction or timeout closes the
//! whole connection.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use mezzo_limits::Budget;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::alarm::Alarm;
use crate::limits::EVICTION_GRACE;
use crate::network::Network;

/// A set of candidates. Each candidate belongs to several groups.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Group {
    All,
    Client(Network),
    Role(Arc<str>),
    App(Arc<str>),
}

/// The candidates of all workers, oldest first.
#[derive(Debug, Default)]
pub(crate) struct EvictionQueue(Arc<Mutex<Members>>);

#[derive(Debug, Default)]
struct Members {
    last_number: u64,
    by_number: BTreeMap<u64, Member>,
    by_group: BTreeSet<(Group, u64)>,
    counts: Budget<Group>,
}

#[derive(Debug)]
struct Member {
    groups: Vec<Group>,
    /// The two bodies of a request may run in different tasks.
    tasks: Vec<Waker>,
}

/// A position in the queue. A ticket whose member is missing has been evicted.
pub(crate) struct Ticket {
    members: Arc<Mutex<Members>>,
    number: u64,
}

/// A connection or request that is in the queue for as long as its client keeps it waiting.
#[derive(Default)]
pub(crate) struct Candidate(RefCell<Option<Ticket>>);

impl EvictionQueue {
    pub(crate) fn join(&self, groups: Vec<Group>) -> Ticket {
        let mut members = self.0.lock();
        members.last_number += 1;
        let number = members.last_number;

        for group in &groups {
            members.by_group.insert((group.clone(), number));
            members.counts.take(group, 1);
        }
        members.by_number.insert(number, Member { groups, tasks: Vec::new() });
        Ticket { members: Arc::clone(&self.0), number }
    }

    pub(crate) fn count(&self, group: &Group) -> usize {
        self.0.lock().counts.usage(group)
    }

    /// Makes the oldest candidate of a group end. Returns false if the group is empty.
    pub(crate) fn evict(&self, group: &Group) -> bool {
        self.evict_with(|members| members.numbers(group).next())
    }

    /// Like [`Self::evict`], for the newest candidate.
    pub(crate) fn evict_newest(&self, group: &Group) -> bool {
        self.evict_with(|members| members.numbers(group).next_back())
    }

    fn evict_with(&self, choose: impl FnOnce(&Members) -> Option<u64>) -> bool {
        let mut members = self.0.lock();
        let Some(member) = choose(&members).and_then(|number| members.remove(number)) else {
            return false;
        };
        drop(members);

        for task in member.tasks {
            task.wake();
        }
        true
    }
}

impl Members {
    fn numbers(&self, group: &Group) -> impl DoubleEndedIterator<Item = u64> {
        let range = (group.clone(), 0)..(group.clone(), u64::MAX);
        self.by_group.range(range).map(|(_, number)| *number)
    }

    fn remove(&mut self, number: u64) -> Option<Member> {
        let member = self.by_number.remove(&number)?;
        for group in &member.groups {
            self.by_group.remove(&(group.clone(), number));
            self.counts.release(group, 1);
        }
        Some(member)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.members.lock().remove(self.number);
    }
}

impl Candidate {
    /// Joins or leaves the queue, according to the time since which the client has kept the router
    /// waiting. Returns `Ready` after an eviction.
    pub(crate) fn poll(
        &self,
        context: &mut Context<'_>,
        alarm: &mut Alarm,
        waiting_since: Option<Instant>,
        join: impl FnOnce() -> Ticket,
    ) -> Poll<()> {
        let due_at = waiting_since.map(|since| since + EVICTION_GRACE);
        if self.has_ticket() && due_at.is_none_or(|due_at| Instant::now() < due_at) {
            self.withdraw();
        }

        if !self.has_ticket()
            && let Some(due_at) = due_at
        {
            ready!(alarm.poll(context, due_at));
            self.0.replace(Some(join()));
        }
        self.poll_evicted(context)
    }

    pub(crate) fn poll_evicted(&self, context: &Context<'_>) -> Poll<()> {
        let Some(ticket) = &*self.0.borrow() else { return Poll::Pending };
        let mut members = ticket.members.lock();
        let Some(member) = members.by_number.get_mut(&ticket.number) else {
            return Poll::Ready(());
        };

        if !member.tasks.iter().any(|task| task.will_wake(context.waker())) {
            member.tasks.push(context.waker().clone());
        }
        Poll::Pending
    }

    /// Leaves the queue. An earlier eviction stands, because a newcomer already has the place.
    pub(crate) fn withdraw(&self) {
        self.0.borrow_mut().take_if(|ticket| ticket.members.lock().remove(ticket.number).is_some());
    }

    pub(crate) fn has_ticket(&self) -> bool {
        self.0.borrow().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evicts_the_oldest_of_a_group_that_has_not_withdrawn() {
        let queue = EvictionQueue::default();
        let candidates = ["a", "b", "b", "b"].map(|app| {
            let ticket = queue.join(vec![Group::All, Group::App(app.into())]);
            Candidate(RefCell::new(Some(ticket)))
        });

        candidates[1].withdraw();
        assert!(queue.evict(&Group::App("b".into())));
        assert!(!queue.evict(&Group::App("c".into())));
        candidates[2].withdraw();
        assert_eq!(queue.count(&Group::All), 2);

        let context = Context::from_waker(Waker::noop());
        let evicted = candidates.map(|candidate| candidate.poll_evicted(&context).is_ready());
        assert_eq!(evicted, [false, false, true, false]);
        assert_eq!(queue.count(&Group::All), 0);
    }
}
