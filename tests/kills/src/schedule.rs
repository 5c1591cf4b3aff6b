//! Generates the schedule of kills from a seed.

use mezzo_tests_load::Random;

/// A kind of process that the test kills.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    Master,
    Agent,
    Launcher,
    /// The process that forks the containers.
    Zygote,
    /// The init of a random container.
    Init,
    Framework,
}

const ALL: [Target; 6] = [
    Target::Master,
    Target::Agent,
    Target::Launcher,
    Target::Zygote,
    Target::Init,
    Target::Framework,
];

/// A fault point at which a process kills itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Trap {
    pub target: Target,
    pub point: &'static str,
    /// Number of times that the process must reach the fault point before the point fires; 1 means
    /// the first time.
    pub hit: u32,
}

/// One injected fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// Kills all `targets` at once, `after_ms` after the previous step.
    Timed { targets: Vec<Target>, after_ms: u64 },
    /// Restarts a daemon with a fault point enabled. A fault point is a named place in the code at
    /// which the process kills itself.
    Point { trap: Trap },
}

/// One step of the kill schedule. If `awaits_recovery` is set, the test checks that the cluster
/// works again before the next step: it waits until another task has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub fault: Fault,
    pub awaits_recovery: bool,
}

/// Returns the processes that can reach a fault point.
fn targets_reaching(point: &str) -> &'static [Target] {
    match point.split('.').next() {
        Some("master" | "raft") => &[Target::Master],
        Some("launcher") => &[Target::Launcher],
        Some("store") => &[Target::Master, Target::Agent],
        _ => &[Target::Agent],
    }
}

/// An endless sequence of kill steps, generated from a seed.
#[derive(Debug)]
pub struct Schedule {
    random: Random,
    points: Vec<&'static str>,
    /// Fault points that the schedule has not used yet. The list is refilled from `points` when it
    /// is empty.
    unused_points: Vec<&'static str>,
}

impl Schedule {
    pub fn new(seed: u64, points: &[&'static str]) -> Self {
        let random = Random::new(seed, 0);
        Schedule { random, points: points.to_vec(), unused_points: Vec::new() }
    }
}

impl Iterator for Schedule {
    type Item = Step;

    fn next(&mut self) -> Option<Step> {
        let awaits_recovery = self.random.percent(70);

        // Half of the steps kill a process at a fault point. Every point is used once before any
        // point is repeated.
        if !self.points.is_empty() && self.random.percent(50) {
            if self.unused_points.is_empty() {
                self.unused_points.clone_from(&self.points);
                self.random.shuffle(&mut self.unused_points);
            }
            let hit = if self.random.percent(50) { 1 } else { self.random.between(2, 20) as u32 };
            let point = self.unused_points.pop()?;
            let target = *self.random.choose(targets_reaching(point))?;
            let trap = Trap { target, point, hit };
            return Some(Step { fault: Fault::Point { trap }, awaits_recovery });
        }

        let count = *self.random.choose(&[1, 1, 1, 2, 2, 3, 5])?;
        let mut targets = ALL.to_vec();
        self.random.shuffle(&mut targets);
        targets.truncate(count);
        targets.sort_unstable();
        let after_ms = self.random.between(0, 250);
        Some(Step { fault: Fault::Timed { targets, after_ms }, awaits_recovery })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn schedule_is_deterministic_and_covers_all_fault_points() {
        let points = ["master.a", "agent.b", "launcher.c"];
        let steps: Vec<Step> = Schedule::new(3, &points).take(100).collect();
        assert_eq!(steps, Schedule::new(3, &points).take(100).collect::<Vec<_>>());
        assert_ne!(steps, Schedule::new(4, &points).take(100).collect::<Vec<_>>());

        let used: BTreeSet<&str> = steps
            .iter()
            .filter_map(|step| match &step.fault {
                Fault::Point { trap } => Some(trap.point),
                Fault::Timed { .. } => None,
            })
            .collect();
        assert_eq!(used, BTreeSet::from(points));
        assert!(
            Schedule::new(3, &[]).take(50).all(|step| matches!(step.fault, Fault::Timed { .. }))
        );
    }
}
