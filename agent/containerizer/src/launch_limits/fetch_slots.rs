//! Limits the number of launches that wait for a download or a secret resolver.
//!
//! Each such launch needs a *slot*. A download can last hours, so one role must not be able to take
//! all slots. Three thresholds on the number of slots in use prevent that:
//!
//! - below [`SHARED_SLOTS`], any launch gets a slot; roles with the fewest slots go first;
//! - below [`ROLE_SLOTS`], a launch gets a slot if its role has no slot yet;
//! - below [`TOTAL_SLOTS`], a launch gets a slot if its principal has no slot yet.
//!
//! A role is a top-level role of one framework here. One principal can use many frameworks and
//! roles. That is the reason for the third threshold, and for [`PRINCIPAL_SLOTS`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use mezzo_agent_container::Tenant;
use mezzo_limits::Budget;
use mezzo_types::{FrameworkId, Principal};
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// A role that already has a download slot gets another slot only while fewer than this many are in
/// use.
const SHARED_SLOTS: usize = 8;
/// A role without a download slot gets its first slot while fewer than this many slots are in use.
const ROLE_SLOTS: usize = 64;
/// Maximum number of slots of one principal. The rest of [`ROLE_SLOTS`] is left for the roles of
/// other principals.
const PRINCIPAL_SLOTS: usize = ROLE_SLOTS / 2;
/// Maximum number of download slots; each slot in use occupies a thread. Once `ROLE_SLOTS` slots
/// are in use in total, only a principal that has no slot yet gets another.
const TOTAL_SLOTS: usize = 128;

/// Identifies a launch that has or awaits a download slot. A later launch has a higher number.
type Ticket = u64;

/// A top-level role of a framework.
type Role = (FrameworkId, String);

/// The launches of one role.
#[derive(Debug, Default)]
struct Launches {
    /// The role's principal. All unauthenticated frameworks have `None`, and so count as one
    /// principal.
    principal: Option<Principal>,
    running: usize,
    waiting: BTreeSet<Ticket>,
}

/// Chooses the launch that gets the next slot. Memory use is proportional to the number of running
/// and queued launches.
#[derive(Debug, Default)]
struct Queue {
    /// Roles with running or queued launches.
    roles: BTreeMap<Role, Launches>,
    /// Roles with queued launches, least recently served first.
    order: VecDeque<Role>,
    /// Number of slots of each principal that has any.
    principals: Budget<Option<Principal>>,
}

impl Queue {
    /// Adds a launch to the queue.
    fn enqueue(&mut self, role: &Role, principal: &str, ticket: Ticket) {
        let launches = self.roles.entry(role.clone()).or_insert_with(|| Launches {
            principal: Principal::non_empty(principal),
            ..Launches::default()
        });
        if launches.waiting.is_empty() {
            self.order.push_back(role.clone());
        }
        launches.waiting.insert(ticket);
    }

    /// Removes a launch, whether it waits or has a slot.
    fn remove(&mut self, role: &Role, ticket: Ticket) {
        let Some(launches) = self.roles.get_mut(role) else { return };
        if !launches.waiting.remove(&ticket) {
            launches.running = launches.running.saturating_sub(1);
            self.principals.release(&launches.principal, 1);
        } else if launches.waiting.is_empty() {
            self.order.retain(|queued| queued != role);
        }
        if launches.running == 0 && launches.waiting.is_empty() {
            self.roles.remove(role);
        }
    }

    /// Gives a slot to the next eligible launch. Call it until it returns `None`.
    fn poll_start(&mut self) -> Option<Ticket> {
        let priority = |role: &Role| {
            let launches = self.roles.get(role)?;
            let principal_slots = self.principals.usage(&launches.principal);
            (principal_slots < PRINCIPAL_SLOTS).then_some((principal_slots > 0, launches.running))
        };
        let waiting = self.order.iter().enumerate();
        let ((principal_has_slot, running), index) =
            waiting.filter_map(|(index, role)| Some((priority(role)?, index))).min()?;

        let slot_limit = match (principal_has_slot, running) {
            (false, _) => TOTAL_SLOTS,
            (true, 0) => ROLE_SLOTS,
            (true, _) => SHARED_SLOTS,
        };
        if self.principals.total() >= slot_limit {
            return None;
        }

        let role = self.order.remove(index)?;
        let launches = self.roles.get_mut(&role)?;
        let ticket = launches.waiting.pop_first()?;
        launches.running += 1;
        self.principals.take(&launches.principal, 1);
        if !launches.waiting.is_empty() {
            self.order.push_back(role);
        }
        Some(ticket)
    }
}

/// Limits how many launches may download files or resolve secrets at the same time. Each such
/// launch takes a slot, or queues until a slot is free. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct FetchSlots(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    queue: Queue,
    next_ticket: Ticket,
    waiting: BTreeMap<Ticket, oneshot::Sender<()>>,
}

impl State {
    fn grant_slots(&mut self) {
        while let Some(ticket) = self.queue.poll_start() {
            // The send fails if the launch was cancelled. Dropping that launch's `Slot` then
            // releases the slot.
            let _ = self.waiting.remove(&ticket).map(|sender| sender.send(()));
        }
    }
}

/// A launch's claim on a download slot, either granted or still queued. Dropping it frees the slot
/// or leaves the queue.
#[derive(Debug)]
pub(crate) struct Slot {
    slots: FetchSlots,
    role: Role,
    ticket: Ticket,
}

impl FetchSlots {
    /// Waits until a launch of this role may start a download or call a secret resolver. Dropping
    /// the result frees the slot for another launch. Cancel-safe.
    pub(crate) async fn acquire(&self, framework: &FrameworkId, tenant: &Tenant) -> Slot {
        let Tenant { principal, role } = tenant.top_level();
        let role = (framework.clone(), role);
        let (grant_sender, grant_receiver) = oneshot::channel();
        let slot = {
            let mut state = self.0.lock();
            let ticket = state.next_ticket;
            state.next_ticket += 1;
            state.waiting.insert(ticket, grant_sender);
            state.queue.enqueue(&role, &principal, ticket);
            state.grant_slots();
            Slot { slots: self.clone(), role, ticket }
        };

        // This cannot fail: the sender is dropped only after it was used, or when `slot` is
        // dropped.
        let _ = grant_receiver.await;
        slot
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = self.slots.0.lock();
        state.waiting.remove(&self.ticket);
        state.queue.remove(&self.role, self.ticket);
        state.grant_slots();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;
    use proptest::prelude::*;
    use tokio::time::error::Elapsed;

    use super::*;

    /// One step of a random test sequence in which launches arrive, finish or are cancelled.
    #[derive(Clone, Debug)]
    enum Step {
        Enter(u8),
        Leave(prop::sample::Index),
    }

    fn step() -> impl Strategy<Value = Step> {
        // Generate more frameworks and principals than there are slots, and let one framework make
        // most of the requests.
        prop_oneof![
            3 => Just(Step::Enter(0)),
            3 => any::<u8>().prop_map(Step::Enter),
            2 => any::<prop::sample::Index>().prop_map(Step::Leave),
        ]
    }

    proptest! {
        #[test]
        fn slots_are_bounded_and_no_framework_or_principal_waits_for_another(
            steps in prop::collection::vec(step(), 1..600)
        ) {
            let principal = |framework: u8| framework / 2;
            let mut queue = Queue::default();
            // Each entry holds a launch's ticket, its framework, and whether the launch has a slot.
            let mut launches: Vec<(Ticket, u8, bool)> = Vec::new();
            for (ticket, step) in (0..).zip(steps) {
                match step {
                    Step::Enter(framework) => {
                        let principal = principal(framework).to_string();
                        queue.enqueue(
                            &(framework.to_string().into(), String::new()),
                            &principal,
                            ticket,
                        );
                        launches.push((ticket, framework, false));
                    }
                    Step::Leave(_) if launches.is_empty() => {}
                    Step::Leave(index) => {
                        let (ticket, framework, _) = launches.remove(index.index(launches.len()));
                        queue.remove(&(framework.to_string().into(), String::new()), ticket);
                    }
                }

                while let Some(started) = queue.poll_start() {
                    let running = launches.iter().filter(|(.., runs)| *runs).count();
                    let launch = launches.iter().find(|(ticket, ..)| *ticket == started);
                    let framework = launch.expect("the started launch should be known").1;
                    let mut own = launches.iter_mut().filter(|(_, owner, _)| *owner == framework);
                    let oldest = own.find(|(.., runs)| !*runs).expect("waits");
                    prop_assert_eq!(oldest.0, started);
                    oldest.2 = true;

                    let now_running = launches.iter().filter(|(.., runs)| *runs);
                    let framework_running =
                        now_running.clone().filter(|(_, owner, _)| *owner == framework);
                    let principal_running = now_running
                        .filter(|(_, owner, _)| principal(*owner) == principal(framework));
                    prop_assert!(running < SHARED_SLOTS || framework_running.count() == 1);
                    prop_assert!(running < ROLE_SLOTS || principal_running.count() == 1);
                }

                let running: Vec<u8> =
                    launches.iter().filter(|(.., runs)| *runs).map(|launch| launch.1).collect();
                let frameworks = BTreeSet::from_iter(running.iter().copied());
                let principals = BTreeSet::from_iter(running.iter().copied().map(principal));
                let running = running.len();
                prop_assert!(running <= TOTAL_SLOTS);
                prop_assert_eq!(running, queue.principals.total());

                for (_, framework, _) in launches.iter().filter(|(.., runs)| !*runs) {
                    prop_assert!(running >= SHARED_SLOTS, "a slot is free");
                    let has_slot = frameworks.contains(framework);
                    prop_assert!(has_slot || running >= ROLE_SLOTS, "framework has no slot");
                    let has_slot = principals.contains(&principal(*framework));
                    prop_assert!(has_slot || running == TOTAL_SLOTS, "principal has no slot");
                }
                if launches.is_empty() {
                    prop_assert!(queue.roles.is_empty() && queue.order.is_empty());
                    prop_assert_eq!(queue.principals.holders(), 0);
                }
            }
        }
    }

    fn tenant(principal: &str, role: &str) -> Tenant {
        Tenant { principal: principal.to_owned(), role: role.to_owned() }
    }

    async fn try_acquire(slots: &FetchSlots, framework: &FrameworkId) -> Result<Slot, Elapsed> {
        tokio::time::timeout(
            Duration::from_millis(20),
            slots.acquire(framework, &Tenant::default()),
        )
        .await
    }

    /// A principal must not be able to take all download slots by registering many frameworks whose
    /// downloads never end.
    #[tokio::test]
    async fn a_principal_with_many_frameworks_does_not_delay_another_principal() {
        let slots = FetchSlots::default();
        let framework = |number: usize| FrameworkId::new(number.to_string());
        let try_acquire_as = async |number, principal| {
            let framework = framework(number);
            let wait = Duration::from_millis(20);
            tokio::time::timeout(wait, slots.acquire(&framework, &tenant(principal, "*"))).await
        };

        let mut held = Vec::new();
        for number in 0..PRINCIPAL_SLOTS {
            held.push(slots.acquire(&framework(number), &tenant("slow", "*")).await);
        }
        try_acquire_as(PRINCIPAL_SLOTS, "slow").await.expect_err("the principal has its slots");

        for number in PRINCIPAL_SLOTS..ROLE_SLOTS {
            held.push(
                try_acquire_as(number, "other").await.expect("the first slot of a framework"),
            );
        }
        try_acquire_as(ROLE_SLOTS, "third").await.expect("the first slot of a principal");
    }

    /// A framework whose downloads never end must not take all download slots.
    #[tokio::test]
    async fn a_framework_with_slow_downloads_delays_only_itself() {
        let slots = FetchSlots::default();
        let slow = FrameworkId::from("slow");
        let other = FrameworkId::from("other");

        let mut held = Vec::new();
        for _ in 0..SHARED_SLOTS {
            held.push(slots.acquire(&slow, &Tenant::default()).await);
        }
        try_acquire(&slots, &slow).await.expect_err("all slots are taken");

        let first =
            try_acquire(&slots, &other).await.expect("another framework should get its first slot");
        try_acquire(&slots, &other).await.expect_err("the framework's second launch should wait");

        drop(first);
        try_acquire(&slots, &other).await.expect("the slot was given back");
        held.pop();
        try_acquire(&slots, &slow).await.expect("a cancelled launch should release its slot");

        drop(held);
        assert!(slots.0.lock().queue.roles.is_empty() && slots.0.lock().waiting.is_empty());
    }

    #[test]
    fn a_role_with_slow_downloads_delays_only_itself_and_its_sub_roles() {
        let slots = FetchSlots::default();
        let framework = FrameworkId::from("apps");
        let acquire = |role| slots.acquire(&framework, &tenant("marathon", role)).now_or_never();
        let _held = Vec::from_iter((0..SHARED_SLOTS).map(|_| acquire("shop").unwrap()));
        assert!(acquire("shop/more").is_none());
        assert!(acquire("bank").is_some());
    }
}
