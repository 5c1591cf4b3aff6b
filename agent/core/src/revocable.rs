//! Lending: the agent offers the CPUs and memory that regular containers leave idle as *revocable*
//! resources, and takes them back by evicting the containers that borrowed them.
//!
//! | module | contents |
//! |---|---|
//! | here | [`Lending`]: admission, the choice of victims, and launches that wait for evictions |
//! | `ledger` | the requests and the CPU use of all containers, and the size of the pool |
//! | `report` | when to tell the master about the pool |
//! | `qos` | detection of borrowers that delay regular containers |
//! | `eviction` | ending an evicted container, also on the master's request |
//!
//! The *pool* is the agent's total minus the requests of regular containers. A regular launch that
//! needs lent resources waits until the newest borrowers have been evicted. `--lend unused` counts
//! the peak CPU use of the last minute instead of the request, once a container is a minute old. It
//! needs the eBPF feature `scheduler`, without which the agent does not start.

mod eviction;
mod ledger;
mod qos;
mod report;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use mezzo_proto::v1::task_status::Reason;
use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{ContainerId, Now, Resources};

use self::eviction::Cause;
pub use self::ledger::{Amount, CpuSample};
use self::ledger::{Ledger, Request};
use self::qos::Qos;
use self::report::Reporter;
use crate::config::{Lend, LendingConfig};
use crate::containers::Containers;
use crate::effect::Effect;
use crate::input::LinkId;
use crate::output::Output;
use crate::statistics::Statistics;
use crate::tasks::Failure;

/// Time for which the borrowed amount may exceed the pool if no launch needs the difference.
const DEFICIT_MAX: Duration = Duration::from_secs(10);

/// Time for which the agent lends no more after an eviction for quality of service.
const SUSPENSION: Duration = Duration::from_secs(60);

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Lending {
    /// False if the agent neither lends nor has recovered a borrower. Nothing is tracked then.
    is_active: bool,
    mode: Lend,
    ledger: Ledger,
    reporter: Reporter,
    qos: Qos,
    /// Launches and resizes in their original order. A container has at most one of each.
    waiting: VecDeque<Waiting>,
    /// True if the ledger or a deadline has changed since the last call of `settle`.
    is_changed: bool,
    /// True if a container has grown since the last call of `choose_victims`.
    needs_room: bool,
    deficit_due_ns: Option<u64>,
    suspended_until_ns: Option<u64>,
    sample_due_ns: Option<u64>,
    is_sampling: bool,
}

#[derive(Debug)]
struct Waiting {
    container: ContainerId,
    effect: Effect,
    /// Number of the last eviction that makes room for the container; `None` before the victims are
    /// chosen.
    last_eviction: Option<u64>,
}

impl Lending {
    pub(crate) fn new(config: &LendingConfig, total: &Resources) -> Self {
        Lending {
            is_active: config.mode != Lend::Off,
            mode: config.mode,
            ledger: Ledger::new(config.mode, total),
            reporter: Reporter::default(),
            qos: Qos::new(config.qos_max_delay),
            waiting: VecDeque::new(),
            is_changed: false,
            needs_room: false,
            deficit_due_ns: None,
            suspended_until_ns: None,
            sample_due_ns: None,
            is_sampling: false,
        }
    }

    /// Checks that a launch fits into the pool, which may have shrunk since the offer.
    pub(crate) fn admit(&mut self, now: Now, resources: &Resources) -> Result<(), Failure> {
        if !resources.iter().any(|resource| resource.revocable) {
            return Ok(());
        }

        let Request { regular, borrowed } = Request::from(resources);
        let left = self.lendable(now) - self.ledger.borrowed() - regular;
        if borrowed.fits(left) {
            return Ok(());
        }

        // Report even a small decrease, or the master would repeat the offer.
        self.reporter.report_any_decrease();
        self.is_changed = true;
        let message = format!(
            "could not borrow {borrowed}: the agent can lend only {left} now; launch the task again \
             with a new offer"
        );
        Err(Failure::dropped(Reason::ResourcesUnknown, message))
    }

    /// Passes on the launch or resize of a container as soon as `resources` are no longer lent.
    pub(crate) fn submit(
        &mut self,
        container: &ContainerId,
        resources: &Resources,
        effect: Effect,
        output: &mut Output,
    ) {
        if !self.is_active {
            return output.push(effect);
        }
        self.resize(container, resources);
        self.waiting.push_back(Waiting {
            container: container.clone(),
            effect,
            last_eviction: None,
        });
    }

    /// Records the resources of a container.
    pub(crate) fn resize(&mut self, container: &ContainerId, resources: &Resources) {
        if self.is_active {
            self.needs_room |= self.ledger.set(container, Request::from(resources));
            self.is_changed = true;
        }
    }

    /// Forgets a container whose command has ended or will never start.
    pub(crate) fn remove(&mut self, container: &ContainerId) {
        self.is_changed |= self.ledger.remove(container);
        self.waiting.retain(|waiting| waiting.container != *container);
    }

    /// Reports the pool anew, because the master does not keep it across registrations.
    pub(crate) fn registered(&mut self) {
        self.reporter = Reporter::default();
        self.is_changed = self.is_active;
    }

    /// Handles the answer to [`Effect::SampleCpu`]. Returns the container to evict for quality of
    /// service, if any.
    fn sampled(
        &mut self,
        now: Now,
        samples: &BTreeMap<ContainerId, CpuSample>,
        statistics: &mut Statistics,
        output: &mut Output,
    ) -> Option<(ContainerId, Cause)> {
        self.is_sampling = false;
        self.is_changed = true;

        let was_throttling = self.qos.is_throttling();
        let victim = self.qos.observe(now, &self.ledger.record(now, samples));
        if self.qos.is_throttling() != was_throttling {
            statistics.qos_throttles += u64::from(!was_throttling);
            output.push(Effect::Throttle(!was_throttling));
        }

        if victim.is_some() {
            self.suspended_until_ns = Some(now.plus(SUSPENSION));
        }
        victim
    }

    /// Returns the borrowers that must end now, newest first.
    fn choose_victims(&mut self, now: Now) -> Vec<(ContainerId, Cause)> {
        let needs_room = std::mem::take(&mut self.needs_room);
        let pool = self.ledger.pool();
        let borrowed = self.ledger.staying();
        if borrowed.fits(pool) {
            self.deficit_due_ns = None;
            return Vec::new();
        }

        if !needs_room {
            let due_ns = *self.deficit_due_ns.get_or_insert(now.plus(DEFICIT_MAX));
            if !now.reached(due_ns) {
                return Vec::new();
            }
        }

        self.deficit_due_ns = None;
        let cause = if needs_room {
            Cause::Reclaimed { pool, borrowed }
        } else {
            Cause::PoolShrank { pool, borrowed }
        };
        self.ledger
            .evict_newest(borrowed - pool)
            .into_iter()
            .map(|victim| (victim, cause.clone()))
            .collect()
    }

    /// Releases the launches that have room, reports the pool and schedules the next sample.
    fn settle(
        &mut self,
        now: Now,
        link: Option<LinkId>,
        containers: &Containers,
        statistics: &mut Statistics,
        output: &mut Output,
    ) {
        self.is_changed = false;
        statistics.pool = self.lendable(now);
        statistics.borrowed = self.ledger.borrowed();
        self.reporter.report(now, link, statistics.pool, output);
        self.release_waiting(containers, output);

        if self.mode == Lend::Unused
            || self.qos.needs_samples(statistics.borrowed != Amount::default())
        {
            if !self.is_sampling {
                self.sample_due_ns.get_or_insert(now.plus(SAMPLE_INTERVAL));
            }
        } else {
            self.ledger.forget_samples();
        }
    }

    fn release_waiting(&mut self, containers: &Containers, output: &mut Output) {
        for waiting in &mut self.waiting {
            waiting.last_eviction.get_or_insert(self.ledger.last_eviction());
        }

        let has_room = self.ledger.borrowed().fits(self.ledger.pool())
            || is_on(Bug::AgentLaunchesBeforeEviction);
        let oldest = if has_room { None } else { self.ledger.oldest_eviction() };
        let ready = self
            .waiting
            .partition_point(|waiting| oldest.is_none() || waiting.last_eviction < oldest);

        for Waiting { container, effect, .. } in self.waiting.drain(..ready) {
            // A kill may have overtaken the launch.
            if !containers.is_destroying(&container) {
                output.push(effect);
            }
        }
    }

    /// Returns the pool as the master should see it.
    fn lendable(&self, now: Now) -> Amount {
        let pool = self.ledger.pool();
        match self.suspended_until_ns {
            Some(until) if !now.reached(until) => pool - (pool - self.ledger.staying()),
            _ => pool,
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<u64> {
        let deadlines = [
            self.deficit_due_ns,
            self.suspended_until_ns,
            self.sample_due_ns,
            self.reporter.next_deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    pub(crate) fn handle_timeout(&mut self, now: Now, output: &mut Output) {
        self.is_changed |= self.next_deadline().is_some_and(|due_ns| now.reached(due_ns));
        self.suspended_until_ns.take_if(|until| now.reached(*until));
        if self.sample_due_ns.take_if(|due_ns| now.reached(*due_ns)).is_some() {
            self.is_sampling = true;
            output.push(Effect::SampleCpu);
        }
    }
}
