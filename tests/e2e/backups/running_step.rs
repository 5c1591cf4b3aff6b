//! The tasks that run restic, found among the processes of a machine.

use std::fs;

use anyhow::Result;
use mezzo_backups::{Action, Step};
use mezzo_tests_harness::{Machine, eventually};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The steps that read or write data.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum StepKind {
    Upload,
    Prefill,
    Snapshot,
    Commit,
    Restore,
}

/// A step in which restic runs.
pub(super) struct RunningStep<'a> {
    pub(super) agent: &'a Machine,
    pub(super) restic: Pid,
}

impl<'a> RunningStep<'a> {
    /// Waits for a step of this `kind`, and stops its restic until [`release`](Self::release). The
    /// step cannot slip by, because restic computes for half a second to get its key.
    pub(super) fn hold(kind: StepKind, agents: &'a [Machine]) -> Result<Self> {
        eventually(&format!("restic in the step {kind:?}"), || {
            let step = Self::find(kind, agents)?;
            kill(step.restic, Signal::SIGSTOP).ok()?;
            Some(step)
        })
    }

    pub(super) fn release(self) -> Result<()> {
        match kill(self.restic, Signal::SIGCONT) {
            // The fault may have ended the step.
            Err(Errno::ESRCH) => Ok(()),
            result => Ok(result?),
        }
    }

    fn find(kind: StepKind, agents: &'a [Machine]) -> Option<Self> {
        agents.iter().find_map(|agent| {
            let init = agent.inits().into_iter().find(|init| kind_of(init.pid) == Some(kind))?;
            Some(Self { agent, restic: find_restic(init.pid)? })
        })
    }
}

/// Returns the kind of the step that the container of `init` runs.
fn kind_of(init: i32) -> Option<StepKind> {
    let environment = fs::read_to_string(format!("/proc/{init}/environ")).ok()?;
    let mut variables = environment.split('\0').filter_map(|variable| variable.split_once('='));
    let (_, json) = variables.find(|(name, _)| *name == Step::VARIABLE)?;

    match serde_json::from_str::<Step>(json).ok()?.action {
        Action::Upload { .. } => Some(StepKind::Upload),
        Action::Prefill { .. } => Some(StepKind::Prefill),
        Action::Snapshot { .. } => Some(StepKind::Snapshot),
        Action::Commit { .. } => Some(StepKind::Commit),
        Action::Restore { .. } => Some(StepKind::Restore),
        _ => None,
    }
}

/// Searches the process `pid` and its descendants.
fn find_restic(pid: i32) -> Option<Pid> {
    if fs::read(format!("/proc/{pid}/comm")).ok()? == b"restic\n" {
        return Some(Pid::from_raw(pid));
    }

    fs::read_dir(format!("/proc/{pid}/task")).ok()?.flatten().find_map(|thread| {
        let children = fs::read_to_string(thread.path().join("children")).ok()?;
        children.split_whitespace().find_map(|child| find_restic(child.parse().ok()?))
    })
}
