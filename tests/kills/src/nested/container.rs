//! The containers of the nested load, and the outcomes that the agent may report for them.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::Ledger;

const SIGKILL: u64 = 9;

/// The way in which a container is meant to end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Plan {
    /// Runs until its client kills it, or its parent ends.
    #[default]
    IsKilled,
    Exits {
        after_ms: u64,
        code: u64,
    },
}

#[derive(Debug, Default)]
pub(super) struct Container {
    /// The last level of the id, which is also the `MESOS_TASK_ID` of the container's init.
    pub(super) name: String,
    /// The id of the parent; `None` for a standalone container.
    pub(super) parent: Option<Value>,
    pub(super) plan: Plan,
    /// The file to which each start of the command appends a line.
    pub(super) witness: PathBuf,
    /// True if the agent has answered that the command runs.
    pub(super) is_confirmed: bool,
    /// True if the launcher was killed during the launch. The agent then removes a container whose
    /// command may have run. If that answer gets lost, the repeated call starts the command again.
    pub(super) may_start_again: bool,
    /// Number of kills of the agent until the launch was answered.
    pub(super) agent_kills: u32,
}

impl Container {
    pub(super) fn id(&self) -> Value {
        match &self.parent {
            Some(parent) => json!({ "value": self.name, "parent": parent }),
            None => json!({ "value": self.name }),
        }
    }

    /// Returns the fields of the calls that wait for, kill and remove the container.
    pub(super) fn target(&self) -> Value {
        json!({ "container_id": self.id() })
    }

    /// Returns the fields of LAUNCH_CONTAINER.
    pub(super) fn launch(&self) -> Value {
        let rest = match self.plan {
            Plan::IsKilled => "exec sleep 100000".to_owned(),
            Plan::Exits { after_ms, code } => {
                format!("sleep {}; exit {code}", after_ms as f64 / 1000.0)
            }
        };
        let script = format!("echo >> {}; {rest}", self.witness.display());

        let mut fields = self.target();
        fields["command"] = json!({ "value": script, "user": "root" });
        if self.parent.is_none() {
            fields["resources"] = json!([
                { "name": "cpus", "type": "SCALAR", "scalar": { "value": 1 } },
                { "name": "mem", "type": "SCALAR", "scalar": { "value": 128 } },
            ]);
        }
        fields
    }

    /// Checks the answer to WAIT_CONTAINER against the plan and the number of starts. Returns false
    /// if the container has not ended as planned, but a kill explains that.
    pub(super) fn check(&self, end: &Value, starts: usize, ledger: &Ledger) -> Result<bool> {
        let init_killed = ledger.killed_inits.contains(&self.name);
        ensure!(
            starts <= 1 || self.may_start_again || init_killed,
            "the command ran {starts} times"
        );

        if end["reason"] == "REASON_CONTAINER_LAUNCH_FAILED" {
            ensure!(!self.is_confirmed, "the agent had confirmed the launch");
            return Ok(false);
        }
        if init_killed && end["exit_status"] == SIGKILL {
            return Ok(false);
        }

        let (state, status) = match self.plan {
            Plan::IsKilled => ("TASK_KILLED", SIGKILL),
            Plan::Exits { code: 0, .. } => ("TASK_FINISHED", 0),
            Plan::Exits { code, .. } => ("TASK_FAILED", code << 8),
        };
        ensure!(
            end["state"] == state && end["exit_status"] == status,
            "expected {state} with the status {status}"
        );
        ensure!(starts > 0 || self.plan == Plan::IsKilled, "the command never ran");
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_outcomes_that_the_plan_or_a_kill_explains() {
        let plan = Plan::Exits { after_ms: 0, code: 3 };
        let mut container = Container { plan, is_confirmed: true, ..Container::default() };
        let mut ledger = Ledger::default();
        let exited = json!({ "state": "TASK_FAILED", "exit_status": 768 });
        let killed = json!({ "state": "TASK_FAILED", "exit_status": 9 });
        let failed = json!({ "state": "TASK_FAILED", "reason": "REASON_CONTAINER_LAUNCH_FAILED" });

        assert!(container.check(&exited, 1, &ledger).unwrap());
        for (end, starts) in [(&exited, 0), (&exited, 2), (&killed, 1), (&failed, 1)] {
            assert!(container.check(end, starts, &ledger).is_err(), "{end} after {starts} starts");
        }

        container.is_confirmed = false;
        assert!(!container.check(&failed, 0, &ledger).unwrap());

        ledger.killed_inits.insert(container.name.clone());
        assert!(!container.check(&killed, 1, &ledger).unwrap());
    }
}
