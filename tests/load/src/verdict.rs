//! Checks the updates that the framework received against the witness file, in which each task
//! records its start.

use std::collections::{BTreeMap, BTreeSet};

use crate::framework::is_last_update;
use crate::journal::{Entry, Update};
use crate::task::{self, Kind};

/// Observations about the tasks that the test makes independently of the framework. The status
/// updates in the framework's journal are checked against these observations.
#[derive(Debug, Default)]
pub struct Evidence {
    /// Number of times that each task started, according to the witness file.
    pub start_counts: BTreeMap<String, u32>,
    /// Tasks that had recorded their start in the witness file before the test read the framework's
    /// journal. The framework records each launch before the task starts, so the journal must
    /// contain all these tasks.
    started_before_journal_read: BTreeSet<String>,
    /// Ids of the tasks whose container's init process the test killed on purpose.
    pub init_killed: BTreeSet<String>,
}

impl Evidence {
    /// Loads two copies of the witness file, to which each task appends its id when it starts.
    /// `before` was read before the framework's journal was read, and `after` afterwards.
    ///
    /// The journal records a task's launch before the task starts, and the task's end after it has
    /// run. So the journal must have a launch for every task in `before`. And every task that ran
    /// and ended according to the journal must be in `after`.
    pub fn read_witness(&mut self, before: &str, after: &str) {
        self.started_before_journal_read = before.lines().map(str::to_owned).collect();
        self.start_counts.clear();
        for line in after.lines() {
            *self.start_counts.entry(line.to_owned()).or_default() += 1;
        }
    }
}

/// One task's history.
#[derive(Debug, Clone, Default)]
struct History {
    accepted: bool,
    refused: bool,
    killing: bool,
    updates: Vec<Update>,
}

/// The histories of all tasks, built incrementally from the journal.
#[derive(Debug)]
pub struct Verdict {
    seed: u64,
    tasks: BTreeMap<String, History>,
    frameworks: BTreeSet<String>,
    finished: usize,
    settled: bool,
}

/// Task counts of a run.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Tally {
    pub launched: usize,
    /// Number of launched task groups.
    pub groups: usize,
    pub ended: usize,
    pub started: usize,
    /// Number of ended tasks by state and reason.
    pub endings: BTreeMap<String, usize>,
}

impl Verdict {
    pub fn new(seed: u64) -> Self {
        let tasks = BTreeMap::new();
        let frameworks = BTreeSet::new();
        Verdict { seed, tasks, frameworks, finished: 0, settled: false }
    }

    pub fn apply(&mut self, entry: Entry) {
        match entry {
            Entry::Subscribed { framework } => {
                self.frameworks.insert(framework);
            }
            Entry::Launching { task, .. } => {
                self.tasks.entry(task).or_default();
            }
            Entry::Accepted { task } => self.tasks.entry(task).or_default().accepted = true,
            Entry::Refused { task, .. } => self.tasks.entry(task).or_default().refused = true,
            Entry::Killing { task } => self.tasks.entry(task).or_default().killing = true,
            Entry::Update(update) => {
                let history = self.tasks.entry(update.task.clone()).or_default();
                let is_finished =
                    |update: &Update| update.state == "TASK_FINISHED" && update.uuid.is_some();
                let is_first = !history.updates.iter().any(is_finished);
                self.finished += usize::from(is_first && is_finished(&update));
                history.updates.push(update);
            }
            Entry::Settled => self.settled = true,
        }
    }

    pub fn settled(&self) -> bool {
        self.settled
    }

    /// Returns the number of tasks that have ended.
    pub fn ended(&self) -> usize {
        self.tasks.values().filter(|history| history.final_update().is_some()).count()
    }

    /// Returns the number of tasks that their agents reported as TASK_FINISHED.
    pub fn finished(&self) -> usize {
        self.finished
    }

    pub fn tally(&self, evidence: &Evidence) -> Tally {
        let mut tally = Tally { launched: self.tasks.len(), ..Tally::default() };
        let groups = self.tasks.keys().filter_map(|id| task::group(task::number(id)?));
        tally.groups = BTreeSet::from_iter(groups.map(|group| group.numbers.start)).len();
        tally.started = evidence.start_counts.len();
        for final_update in self.tasks.values().filter_map(History::final_update) {
            tally.ended += 1;
            let reason = final_update.reason.as_deref().unwrap_or("-");
            *tally.endings.entry(format!("{} {reason}", final_update.state)).or_default() += 1;
        }
        tally
    }

    /// Returns whether another task of the group may have caused the kill of task `id`. The updates
    /// of different tasks arrive in any order, so that includes a task whose end is not known yet.
    fn group_may_have_failed(&self, id: &str) -> bool {
        let numbers = task::number(id).and_then(task::group).map(|group| group.numbers);
        let others = numbers.into_iter().flatten().map(task::id).filter(|other| other != id);
        others.filter_map(|other| self.tasks.get(&other)).any(|other| {
            match other.final_update().map(|update| update.state.as_str()) {
                Some("TASK_FINISHED") => false,
                Some("TASK_KILLED") => other.killing,
                _ => true,
            }
        })
    }

    /// Returns all violations, each with the task's history. If `is_final` is set, unfinished tasks
    /// count as lost.
    pub fn violations(&self, evidence: &Evidence, is_final: bool) -> Vec<String> {
        let mut violations = Vec::new();
        if self.frameworks.len() > 1 {
            violations.push(format!("the framework changed its id: {:?}", self.frameworks));
        }

        for (id, history) in &self.tasks {
            let kind = task::number(id).map(|number| Kind::generate(self.seed, number));
            let start_count = evidence.start_counts.get(id).copied().unwrap_or(0);
            let init_killed = evidence.init_killed.contains(id);
            let history_violation =
                history.order_violation().or_else(|| match (history.final_update(), kind) {
                    (Some(update), _)
                        if update.state == "TASK_KILLED" && self.group_may_have_failed(id) =>
                    {
                        None
                    }
                    (Some(final_update), Some(kind)) => {
                        history.outcome_violation(kind, final_update, start_count, init_killed)
                    }
                    (None, _) if is_final && !history.refused => {
                        Some("no terminal update arrived, so the task is lost".to_owned())
                    }
                    _ => None,
                });
            let repeated_run =
                (start_count > 1).then(|| format!("the task ran {start_count} times"));

            for violation in history_violation.into_iter().chain(repeated_run) {
                let updates: String =
                    history.updates.iter().map(|update| format!("\n      {update:?}")).collect();
                let accepted = if history.accepted { ", accepted" } else { "" };
                violations.push(format!(
                    "{id} {kind:?} (began {start_count} times{accepted}): {violation}{updates}"
                ));
            }
        }

        for id in
            evidence.started_before_journal_read.iter().filter(|id| !self.tasks.contains_key(*id))
        {
            violations.push(format!("task {id} ran, but the framework never launched it"));
        }
        violations
    }
}

impl History {
    fn final_update(&self) -> Option<&Update> {
        self.updates.iter().find(|update| is_last_update(update))
    }

    /// Describes the first status update of this task that is out of order or contradicts an
    /// earlier update. Returns `None` if there is no such update.
    fn order_violation(&self) -> Option<String> {
        let mut last: Option<&Update> = None;
        let mut seen_uuids = BTreeSet::new();
        let mut reconciled: Option<&Update> = None;
        for update in &self.updates {
            let rank = rank(&update.state);
            // Ignore a TASK_GONE or TASK_UNKNOWN from reconciliation if the task has already ended.
            // It is no contradiction: the master forgets ended tasks, and then gives that answer.
            let unknown = matches!(update.state.as_str(), "TASK_GONE" | "TASK_UNKNOWN");
            if unknown
                && update.uuid.is_none()
                && (last.is_some_and(has_terminal_state) || reconciled.is_some_and(is_last_update))
            {
                continue;
            }

            // `reconciled` is a reconciliation answer with a terminal state. A later update with a
            // different state contradicts that answer. A non-terminal update from the agent is an
            // exception, because the answer may have overtaken it. The exception does not apply if
            // no more updates are expected after the answer.
            if let Some(reconciled) = reconciled
                && reconciled.state != update.state
                && (is_last_update(reconciled)
                    || has_terminal_state(update)
                    || update.uuid.is_none())
            {
                return Some(format!(
                    "{} contradicts the earlier {}",
                    update.state, reconciled.state
                ));
            }

            match &update.uuid {
                None if has_terminal_state(update) => reconciled = Some(update),
                None => {}
                Some(uuid) if seen_uuids.insert(uuid) => {
                    if last.is_some_and(has_terminal_state) {
                        return Some(format!("{} arrived after the terminal update", update.state));
                    }
                    let is_resize = |last: &Update| {
                        last.state == update.state && update.message.starts_with("Resized")
                    };
                    if last.is_some_and(|last| self::rank(&last.state) >= rank && !is_resize(last))
                    {
                        return Some(format!("{} came out of order", update.state));
                    }
                    last = Some(update);
                }
                Some(uuid) => {
                    if last.and_then(|last| last.uuid.as_ref()) != Some(uuid) {
                        return Some(format!("{} came again after a later update", update.state));
                    }
                    if last.is_some_and(|last| last != update) {
                        return Some(format!("{} came again and differs", update.state));
                    }
                }
            }

            if update.uuid.is_none()
                && let Some(last) = last
                && (rank < self::rank(&last.state)
                    || has_terminal_state(last) && last.state != update.state)
            {
                return Some(format!("{} contradicts the earlier {}", update.state, last.state));
            }
        }
        None
    }

    /// Returns a violation if the terminal update does not match the task's kind.
    fn outcome_violation(
        &self,
        kind: Kind,
        final_update: &Update,
        start_count: u32,
        init_killed: bool,
    ) -> Option<String> {
        let reason = final_update.reason.as_deref();
        let never_ran = match final_update.state.as_str() {
            // If no update came from an agent (only those have a UUID), TASK_GONE means that the
            // launch never reached the agent. The master reports such a lost launch as TASK_GONE,
            // not TASK_DROPPED, in two cases: after a master failover, or if the framework was
            // disconnected when the loss was first reported.
            "TASK_GONE" if self.updates.iter().all(|update| update.uuid.is_none()) => true,
            "TASK_UNKNOWN" if !self.accepted => true,
            "TASK_UNKNOWN" | "TASK_GONE" | "TASK_LOST" | "TASK_UNREACHABLE" => {
                return Some(format!(
                    "{} for a task that the master accepted: the task is lost",
                    final_update.state
                ));
            }
            "TASK_DROPPED" => true,
            _ => false,
        };
        if never_ran {
            let ran = start_count > 0;
            return ran
                .then(|| format!("{} was reported, although the task ran", final_update.state));
        }

        let failed = final_update.state == "TASK_FAILED";
        let by_signal = |signal| failed && final_update.signal == Some(signal);
        // True if the launch failed: the launcher or the container's init process died before the
        // command was known to run.
        let launch_failed = failed && reason == Some("REASON_CONTAINER_LAUNCH_FAILED");
        let ended_by_init_kill = init_killed
            && (by_signal(9) || launch_failed || reason == Some("REASON_EXECUTOR_TERMINATED"));

        let is_expected = match kind {
            Kind::Exits { code: 0, .. } => final_update.state == "TASK_FINISHED",
            Kind::Exits { code, .. } => failed && final_update.exit_code == Some(code),
            Kind::Signals { signal } => by_signal(signal),
            // Expect the memory limit as the reason. Also accept REASON_EXECUTOR_TERMINATED: the
            // OOM killer may kill the container's init process while the agent is down, and then
            // the real reason is not recorded.
            Kind::ExceedsMemory => {
                let oom_reasons =
                    ["REASON_CONTAINER_LIMITATION_MEMORY", "REASON_EXECUTOR_TERMINATED"];
                failed && reason.is_some_and(|reason| oom_reasons.contains(&reason))
            }
            // The task's program does not exist, so expect a launch failure. If the report of that
            // failure got lost, only the exit code is known, which is 127 ("command not found").
            Kind::MissingProgram => {
                launch_failed || (failed && final_update.exit_code == Some(127))
            }
            Kind::IsKilled | Kind::LongRunning => {
                final_update.state == "TASK_KILLED" && self.killing
            }
        };

        let must_have_run =
            is_expected && kind != Kind::MissingProgram && final_update.state != "TASK_KILLED";
        if must_have_run && start_count == 0 {
            return Some(format!(
                "{} was reported, although the task never ran",
                final_update.state
            ));
        }
        if is_expected || ended_by_init_kill || launch_failed {
            return None;
        }
        Some(format!("{} is not the expected outcome for this kind of task", final_update.state))
    }
}

fn has_terminal_state(update: &Update) -> bool {
    rank(&update.state) == TERMINAL_RANK
}

const TERMINAL_RANK: u8 = 4;

/// Returns the position of a state in the task lifecycle. A task's rank never decreases.
fn rank(state: &str) -> u8 {
    match state {
        "TASK_STAGING" => 0,
        "TASK_STARTING" => 1,
        "TASK_RUNNING" => 2,
        "TASK_KILLING" => 3,
        _ => TERMINAL_RANK,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEED: u64 = 1;

    fn update(state: &str, uuid: &str) -> Update {
        Update {
            task: String::new(),
            state: state.to_owned(),
            uuid: (!uuid.is_empty()).then(|| uuid.to_owned()),
            reason: None,
            exit_code: None,
            signal: None,
            message: String::new(),
        }
    }

    /// Returns the id of a task that exits with 0 immediately.
    fn finishing_task_id() -> String {
        let exits_with_zero =
            |number: &u64| Kind::generate(SEED, *number) == Kind::Exits { after_ms: 0, code: 0 };
        task::id(
            (0..).filter(|number| task::group(*number).is_none()).find(exits_with_zero).unwrap(),
        )
    }

    #[track_caller]
    fn check(updates: &[Update], start_count: u32, expected: &str) {
        let id = finishing_task_id();
        let mut verdict = Verdict::new(SEED);
        verdict.apply(Entry::Launching { task: id.clone(), agent: "a".into() });
        verdict.apply(Entry::Accepted { task: id.clone() });
        for update in updates {
            verdict.apply(Entry::Update(Update { task: id.clone(), ..update.clone() }));
        }

        let mut evidence = Evidence::default();
        let witness = format!("{id}\n").repeat(start_count as usize);
        evidence.read_witness(&witness, &witness);

        let violations = verdict.violations(&evidence, true);
        match expected {
            "" => assert_eq!(violations, Vec::<String>::new()),
            _ => assert!(violations.concat().contains(expected), "{violations:?}"),
        }
    }

    #[test]
    fn accepts_valid_histories() {
        let dropped = update("TASK_DROPPED", "");
        check(&[dropped, update("TASK_GONE", "")], 0, "");

        let [starting, running, finished] =
            [("TASK_STARTING", "1"), ("TASK_RUNNING", "2"), ("TASK_FINISHED", "3")]
                .map(|(state, uuid)| update(state, uuid));
        check(&[starting.clone(), running.clone(), finished.clone()], 1, "");
        // Duplicate updates, skipped states and interleaved reconciliation answers are all allowed.
        check(&[starting.clone(), starting.clone(), finished.clone(), finished.clone()], 1, "");
        check(&[starting.clone(), update("TASK_RUNNING", ""), running, finished], 1, "");
        check(&[starting.clone(), update("TASK_DROPPED", "2")], 0, "");

        let mut reconciled = update("TASK_FINISHED", "");
        reconciled.message = "Reconciliation: Latest task state".to_owned();
        check(&[reconciled, starting, update("TASK_FINISHED", "2")], 1, "");
    }

    #[test]
    fn detects_each_violation() {
        let starting = update("TASK_STARTING", "1");
        let running = update("TASK_RUNNING", "2");
        let finished = update("TASK_FINISHED", "3");

        check(std::slice::from_ref(&running), 1, "lost");
        check(&[starting.clone(), finished.clone()], 2, "2 times");
        check(&[running.clone(), starting.clone(), finished.clone()], 1, "out of order");
        check(
            &[starting.clone(), finished.clone(), running.clone()],
            1,
            "after the terminal update",
        );
        check(&[starting.clone(), finished.clone(), starting.clone()], 1, "came again");
        check(
            &[starting.clone(), running.clone(), update("TASK_FAILED", "3")],
            1,
            "not the expected outcome",
        );
        check(&[starting.clone(), finished.clone()], 0, "never ran");
        check(&[starting.clone(), update("TASK_DROPPED", "3")], 1, "although the task ran");
        check(&[starting.clone(), update("TASK_GONE", "")], 0, "lost");
        check(&[update("TASK_GONE", "")], 1, "although the task ran");
        check(&[update("TASK_UNKNOWN", "")], 0, "lost");
        check(&[running.clone(), update("TASK_STAGING", ""), finished], 1, "contradicts");

        let mut other = running.clone();
        other.message = "other".to_owned();
        check(&[running, other], 1, "differs");
    }

    #[test]
    fn accepts_task_that_starts_while_journal_is_read() {
        let mut verdict = Verdict::new(SEED);
        let early = finishing_task_id();
        let late = "t9999999".to_owned();
        verdict.apply(Entry::Launching { task: early.clone(), agent: "a".into() });
        let finished = update("TASK_FINISHED", "1");
        verdict.apply(Entry::Update(Update { task: early.clone(), ..finished }));
        let mut evidence = Evidence::default();
        evidence.read_witness("", &format!("{early}\n{late}\n"));
        assert_eq!(verdict.violations(&evidence, true), Vec::<String>::new());
        evidence.read_witness(&late, &format!("{late}\n{early}\n"));
        assert!(verdict.violations(&evidence, true).concat().contains("never launched"));
    }
}
