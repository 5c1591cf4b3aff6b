//! Checkers for the invariants in `ARCHITECTURE.md`, one per file.
//!
//! Each checker observes the events of a run (`Fact`) and keeps its own state, so it does not have
//! to trust the state machines of master and agent. In addition, each state machine's own
//! `check_invariants` runs after every input.
//!
//! To add an invariant, implement `Invariant` in a new file, list it in `Monitor::default`, and add
//! a deliberate bug that violates it. A new event is a variant of `Fact`.
//!
//! The simulation has no plugins. The end-to-end tests `plugins::failures` and `plugins::kills`
//! check `plugins-applied`, and `tasks-survive-restarts` for plugins.

mod attempt_alone;
mod bounded;
mod commit_atomic;
pub mod deterministic;
mod eviction_allowed;
mod gang_whole;
mod limits_enforced;
mod memory_fits;
mod no_double_offer;
mod no_task_lost;
mod no_volume_lost;
mod one_leader;
mod persist_before_confirm;
mod ranks;
mod tasks_survive_restarts;
mod updates_in_order;

pub(crate) use self::gang_whole::PARTIAL_AFTER_FAULT_MAX_NS;
use crate::fact::Fact;
use crate::world::World;

/// A property that must hold in every run.
pub trait Invariant: Send {
    /// Returns the name used in `ARCHITECTURE.md`.
    fn name(&self) -> &'static str;

    /// Observes one fact.
    ///
    /// # Errors
    /// Describes the violation.
    fn observe(&mut self, fact: &Fact<'_>) -> Result<(), String>;

    /// Checks that the cluster has converged. Called repeatedly after the faults have ended.
    ///
    /// # Errors
    /// Describes the state that has not converged yet.
    fn check_converged(&self, _world: &World) -> Result<(), String> {
        Ok(())
    }
}

/// A broken invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub name: String,
    pub detail: String,
}

impl Failure {
    pub(crate) fn new(name: &str, detail: impl ToString) -> Self {
        Failure { name: name.to_owned(), detail: detail.to_string() }
    }
}

/// All invariant checkers, and the first violation.
pub(crate) struct Monitor {
    invariants: Vec<Box<dyn Invariant>>,
    failure: Option<Failure>,
}

impl Default for Monitor {
    fn default() -> Self {
        let invariants: Vec<Box<dyn Invariant>> = vec![
            Box::<no_double_offer::NoDoubleOffer>::default(),
            Box::<no_task_lost::NoTaskLost>::default(),
            Box::<updates_in_order::UpdatesInOrder>::default(),
            Box::<persist_before_confirm::PersistBeforeConfirm>::default(),
            Box::<one_leader::OneLeader>::default(),
            Box::<tasks_survive_restarts::TasksSurviveRestarts>::default(),
            Box::<no_volume_lost::NoVolumeLost>::default(),
            Box::<limits_enforced::LimitsEnforced>::default(),
            Box::<commit_atomic::CommitAtomic>::default(),
            Box::<bounded::Bounded>::default(),
            Box::<eviction_allowed::EvictionAllowed>::default(),
            Box::<memory_fits::MemoryFits>::default(),
            Box::<gang_whole::GangWhole>::default(),
            Box::<attempt_alone::AttemptAlone>::default(),
        ];
        Monitor { invariants, failure: None }
    }
}

impl Monitor {
    pub(crate) fn observe(&mut self, fact: &Fact<'_>) {
        for invariant in &mut self.invariants {
            if let Err(detail) = invariant.observe(fact) {
                let name = invariant.name().to_owned();
                self.failure.get_or_insert(Failure { name, detail });
            }
        }
    }

    pub(crate) fn fail(&mut self, name: impl Into<String>, detail: String) {
        self.failure.get_or_insert(Failure { name: name.into(), detail });
    }

    /// Records a violation. `text` begins with the invariant's name and a colon.
    pub(crate) fn fail_from_message(&mut self, text: String) {
        let (name, detail) = text.split_once(": ").unwrap_or(("agent", &text));
        self.fail(name, detail.to_owned());
    }

    pub(crate) fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    pub(crate) fn take_failure(&mut self) -> Option<Failure> {
        self.failure.take()
    }

    pub(crate) fn check_converged(&self, world: &World) -> Result<(), Failure> {
        for invariant in &self.invariants {
            let name = || invariant.name().to_owned();
            invariant.check_converged(world).map_err(|detail| Failure { name: name(), detail })?;
        }
        Ok(())
    }
}
