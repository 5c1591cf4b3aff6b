//! The tasks of the load. The seed and a task's id determine its outcome.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use mezzo_sdk::Task;

use crate::random::Random;

/// The way in which a task is meant to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Exits with `code` after `after_ms`.
    Exits { after_ms: u32, code: i32 },
    /// Sends itself a signal.
    Signals { signal: i32 },
    /// Exceeds its memory limit.
    ExceedsMemory,
    /// Runs until the framework kills it, which happens as soon as it is running.
    IsKilled,
    /// Fails to start because its program does not exist.
    MissingProgram,
    /// Runs for the whole test and is killed at the end.
    LongRunning,
}

/// Number of long-running tasks. They are launched first.
pub const LONG_RUNNING_TASKS: u64 = 3;

impl Kind {
    /// Returns the kind of task `number` in the load generated from `seed`.
    pub fn generate(seed: u64, number: u64) -> Kind {
        if number < LONG_RUNNING_TASKS {
            return Kind::LongRunning;
        }

        let mut random = Random::new(seed, number);
        let code = if random.percent(50) { 0 } else { random.between(1, 256) as i32 };
        let mut exits = |from, to| Kind::Exits { after_ms: random.between(from, to) as u32, code };
        let roll = Random::new(seed, !number).between(0, 100);
        match roll {
            0..45 => Kind::Exits { after_ms: 0, code },
            45..70 => exits(50, 500),
            70..80 => exits(1000, 4000),
            80..82 => Kind::Signals { signal: 9 },
            82..84 => Kind::Signals { signal: 15 },
            84..86 => Kind::Signals { signal: 11 },
            86..94 => Kind::IsKilled,
            94..97 => Kind::MissingProgram,
            _ => Kind::ExceedsMemory,
        }
    }

    /// Builds the task. Its command first appends the task id to the file `witness`.
    pub fn task(self, id: &str, witness: &Path) -> Task {
        let task = Task::command(id, id).cpus(0.05).mem(32.0);
        let record_start = format!("echo \"$MESOS_TASK_ID\" >> {}", witness.display());
        match self {
            Kind::Exits { after_ms: 0, code } => task.shell(format!("{record_start}; exit {code}")),
            Kind::Exits { after_ms, code } => {
                let seconds = f64::from(after_ms) / 1000.0;
                task.shell(format!("{record_start}; sleep {seconds}; exit {code}"))
            }
            Kind::Signals { signal } => {
                // Give this kind of task a URI, so that the test also covers the fetcher. The URI
                // names the framework's log, because that file always exists.
                let file = witness.with_file_name("framework.log");
                task.uri(file.display().to_string())
                    .shell(format!("{record_start}; kill -{signal} $$"))
            }
            // Exceed the memory limit: `tail -c` must keep the last 900 MB of its input in memory.
            Kind::ExceedsMemory => task.shell(format!(
                "{record_start}; head -c 1000000000 /dev/zero | tail -c 900000000 > /dev/null"
            )),
            Kind::IsKilled | Kind::LongRunning => {
                let grace = Duration::from_secs(60);
                task.kill_grace(grace).shell(format!("{record_start}; exec sleep 100000"))
            }
            Kind::MissingProgram => task.argv(["/no/such/program"]),
        }
    }
}

/// Tasks that are launched together in a pod.
pub struct Group {
    pub pod: String,
    pub numbers: Range<u64>,
}

/// Returns the group of task `number`. A quarter of the tasks have a group. Every second group
/// joins the pod that two of the long-running tasks keep alive.
pub fn group(number: u64) -> Option<Group> {
    let base = number - number % 20;
    match number % 20 {
        1..3 => Some(Group { pod: "shared".to_owned(), numbers: base + 1..base + 3 }),
        10..13 => Some(Group { pod: format!("p{base}"), numbers: base + 10..base + 13 }),
        _ => None,
    }
}

/// Returns the id of the task with this number.
pub fn id(number: u64) -> String {
    format!("t{number:07}")
}

/// Returns the number of the task with this id.
pub fn number(id: &str) -> Option<u64> {
    id.strip_prefix('t')?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_kinds_are_deterministic_and_varied() {
        let kinds: Vec<Kind> = (0..500).map(|number| Kind::generate(7, number)).collect();
        assert_eq!(kinds, (0..500).map(|number| Kind::generate(7, number)).collect::<Vec<_>>());
        assert_ne!(kinds, (0..500).map(|number| Kind::generate(8, number)).collect::<Vec<_>>());
        for kind in [Kind::ExceedsMemory, Kind::IsKilled, Kind::MissingProgram, Kind::LongRunning] {
            assert!(kinds.contains(&kind), "{kind:?}");
        }
        assert!(kinds.iter().any(|kind| matches!(kind, Kind::Signals { signal: 11 })));
        assert_eq!(number(&id(42)), Some(42));
    }
}
