//! Operator commands, which are validated, applied and persisted for future leaders.

use mezzo_proto::storage::v1::MasterRecord;
use mezzo_proto::v1;
use mezzo_proto::v1::maintenance::Schedule;
use mezzo_proto::v1::quota::{QuotaConfig, QuotaRequest};
use mezzo_types::{AgentId, Now, Position};

use crate::effect::Answer;
use crate::input::RequestId;
use crate::master::Master;
use crate::operator::Masters;
use crate::refusal::Refusal;
use crate::registry::Registry;
use crate::size;

/// A command from an operator. Unless noted otherwise, the reply is [`Answer::Done`] after the
/// commit.
///
/// # Add an operator call
/// `git grep -iE 'reactivate_?agent|Reactivate\b'` shows all places that handle a small example.
/// The agent's calls are in `proto/mezzo/v1/agent.proto` and `agent/src/api/operator.rs`.
///
/// 1. Add the type and the arguments to `Call` in `proto/mezzo/v1/master.proto`, with Mesos' names
///    and numbers. An addition of Mezzo gets a number from 10001, and a row in
///    `tests/conformance/schema/additions.tsv`.
/// 2. Handle the type in `master/src/api/operator.rs`, which serves HTTP and gRPC. Choose its
///    action in `permissions.rs` below that module, or define one in
///    `crates/authorization/src/action.rs`.
/// 3. Answer a call that reads in `reads.rs`, and omit the objects that the caller may not view.
/// 4. Convert a call that changes state in `commands.rs`, and handle it in this file. Validate all
///    of it before you change any state. Limit its fields in `master/core/src/size/commands.rs`.
///    New stored data needs a new registry format (`masters/format.rs`).
/// 5. Add a method in `sdk/src/operator/master`, and a subcommand in `cli/src/arguments.rs` that
///    prints what it did. List the subcommand in a group in `cli/src/arguments/help.rs`.
/// 6. In `master/core/src/tests`, test success, each refusal, and that the effect survives a change
///    of leader. Add the command to `random.rs` there.
/// 7. Add the call to `master/src/leader/tests/every_field.rs`, and run the suite `stress`. Add it
///    to `tests/e2e/security/endpoint_access.rs` and that test's table. Add a conformance vector
///    (`tests/conformance/README.md`).
/// 8. Describe the call in its proto comment, from which the reference of calls is generated.
#[derive(Debug, Clone, PartialEq)]
pub enum OperatorCommand {
    /// UPDATE_WEIGHTS: unlisted roles keep their weights.
    UpdateWeights(Vec<v1::WeightInfo>),
    /// UPDATE_QUOTA: applies all quotas atomically. `force` allows limits below the current
    /// consumption, and guarantees beyond the cluster's capacity.
    UpdateQuotas { quotas: Vec<QuotaConfig>, force: bool },
    /// SET_QUOTA (deprecated): sets both guarantee and limit for a role without a quota.
    SetQuota(QuotaRequest),
    /// REMOVE_QUOTA (deprecated).
    RemoveQuota { role: String },
    /// Replaces the whole maintenance schedule.
    UpdateSchedule(Schedule),
    /// Marks machines down. Their agents are removed, and rejected until the machines are up.
    StartMaintenance(Vec<v1::MachineId>),
    /// Marks machines up and removes them from the schedule.
    StopMaintenance(Vec<v1::MachineId>),
    /// Kills the agent's tasks and stops offering it.
    Drain { agent: AgentId, config: v1::DrainConfig },
    /// Stops offering the agent; its tasks keep running.
    Deactivate(AgentId),
    /// Resumes offering the agent.
    Reactivate(AgentId),
    /// Adds a master at `address` (`host:port`) and replies with [`Answer::Master`]. The new master
    /// replaces any master listed at that address, which must have lost its data or be gone. The
    /// given `node_id` is ignored, because the leader assigns a new id.
    AddMaster(MasterRecord),
    /// Permanently removes the master with this node id.
    RemoveMaster(u64),
    /// Changes the `host:port` of a master.
    MoveMaster { node_id: u64, address: String },
    /// Records the `release` and `format` that masters report, by `node_id`.
    RecordMasterVersions(Vec<MasterRecord>),
}

impl Master {
    pub(crate) fn operator_command(
        &mut self,
        now: Now,
        request: RequestId,
        command: OperatorCommand,
    ) {
        if let Err(refusal) = self.check_command(&command) {
            self.output.reply(request, Err(refusal));
            return;
        }

        let mut answer = Answer::Done;
        let outcome = match command {
            OperatorCommand::UpdateWeights(weights) => self.update_weights(now, weights),
            OperatorCommand::UpdateQuotas { quotas, force } => {
                self.update_quotas(now, quotas, force)
            }
            OperatorCommand::SetQuota(quota) => self.set_quota(now, quota),
            OperatorCommand::RemoveQuota { role } => self.remove_quota(now, &role),
            OperatorCommand::UpdateSchedule(schedule) => self.update_schedule(now, schedule),
            OperatorCommand::StartMaintenance(machines) => self.start_maintenance(now, &machines),
            OperatorCommand::StopMaintenance(machines) => self.stop_maintenance(&machines),
            OperatorCommand::Drain { agent, config } => self.drain_agent(now, &agent, config),
            OperatorCommand::Deactivate(agent) => self.deactivate_agent(now, &agent),
            OperatorCommand::Reactivate(agent) => self.reactivate_agent(now, &agent),
            OperatorCommand::RemoveMaster(node_id) => self.remove_master(node_id),
            OperatorCommand::MoveMaster { node_id, address } => self.move_master(node_id, address),
            OperatorCommand::RecordMasterVersions(versions) => {
                self.record_master_versions(versions)
            }
            OperatorCommand::AddMaster(record) => match self.add_master(record) {
                Ok((node_id, committed)) => {
                    answer = Answer::Master { node_id };
                    Ok(committed)
                }
                Err(refusal) => Err(refusal),
            },
        };

        match outcome {
            Ok(committed) => self.output.reply_after(request, Ok(answer), committed),
            Err(refusal) => self.output.reply(request, Err(refusal)),
        }
    }

    /// Rejects the command if the master's disk is full or the command is too large for the
    /// replicated log.
    fn check_command(&self, command: &OperatorCommand) -> Result<(), Refusal> {
        // The list of masters is small, and may still change. Adding a master with a free disk is a
        // way to recover.
        let changes_masters = matches!(
            command,
            OperatorCommand::AddMaster(_)
                | OperatorCommand::RemoveMaster(_)
                | OperatorCommand::MoveMaster { .. }
                | OperatorCommand::RecordMasterVersions(_)
        );
        if !changes_masters {
            self.check_disk_space()?;
        }
        size::operator_command(command)
    }

    /// Loads weights, the maintenance schedule and the list of masters from the registry when this
    /// master becomes the leader.
    pub(crate) fn recover_settings(&mut self, now: Now, registry: &Registry) {
        self.recover_weights(now, registry);
        self.recover_maintenance(registry);
        self.masters = Masters::recover(registry);
    }
}

/// The outcome of a command: the log position that its reply waits for.
pub(crate) type Outcome = Result<Position, Refusal>;
