//! Operator calls that change the cluster. The core executes them; the response follows the commit.

use mezzo_access::Caller;
use mezzo_master_core::{Answer, OperatorCommand, Refusal};
use mezzo_proto::v1;
use mezzo_proto::v1::master::Call;
use mezzo_proto::v1::master::call::{DrainAgent, Type};
use mezzo_types::{AgentId, FrameworkId};

use super::unsupported;
use crate::leader::handle::{Handle, LeaderGone};

/// Executes a call that changes the cluster.
pub(super) async fn execute(
    handle: &Handle,
    caller: &Caller,
    kind: Type,
    call: Call,
) -> Result<(), Refusal> {
    match kind {
        Type::Teardown => {
            let teardown = call.teardown.ok_or_else(|| Refusal::missing("teardown"))?;
            let framework = FrameworkId::from(&teardown.framework_id);
            into_call_result(handle.teardown(caller.principal(), framework).await)
        }
        Type::MarkAgentGone => {
            let mark = call.mark_agent_gone.ok_or_else(|| Refusal::missing("mark_agent_gone"))?;
            into_call_result(handle.mark_agent_gone(AgentId::from(&mark.agent_id)).await)
        }
        other => into_call_result(handle.execute(parse_command(other, call)?).await),
    }
}

/// Converts a call to a command for the core.
pub(crate) fn parse_command(kind: Type, call: Call) -> Result<OperatorCommand, Refusal> {
    Ok(match kind {
        Type::UpdateWeights => {
            let update = call.update_weights.ok_or_else(|| Refusal::missing("update_weights"))?;
            OperatorCommand::UpdateWeights(update.weight_infos)
        }
        Type::UpdateQuota => {
            let update = call.update_quota.ok_or_else(|| Refusal::missing("update_quota"))?;
            let force = update.force.unwrap_or(false);
            OperatorCommand::UpdateQuotas { quotas: update.quota_configs, force }
        }
        #[expect(deprecated, reason = "old clients use the deprecated quota calls")]
        Type::SetQuota => {
            let set = call.set_quota.ok_or_else(|| Refusal::missing("set_quota"))?;
            OperatorCommand::SetQuota(set.quota_request)
        }
        #[expect(deprecated, reason = "old clients use the deprecated quota calls")]
        Type::RemoveQuota => {
            let remove = call.remove_quota.ok_or_else(|| Refusal::missing("remove_quota"))?;
            OperatorCommand::RemoveQuota { role: remove.role }
        }
        Type::UpdateMaintenanceSchedule => {
            let update = call.update_maintenance_schedule;
            let update = update.ok_or_else(|| Refusal::missing("update_maintenance_schedule"))?;
            OperatorCommand::UpdateSchedule(update.schedule)
        }
        Type::StartMaintenance => {
            let start =
                call.start_maintenance.ok_or_else(|| Refusal::missing("start_maintenance"))?;
            OperatorCommand::StartMaintenance(start.machines)
        }
        Type::StopMaintenance => {
            let stop = call.stop_maintenance.ok_or_else(|| Refusal::missing("stop_maintenance"))?;
            OperatorCommand::StopMaintenance(stop.machines)
        }
        Type::DrainAgent => {
            let drain = call.drain_agent.ok_or_else(|| Refusal::missing("drain_agent"))?;
            let config = drain_config(&drain);
            OperatorCommand::Drain { agent: AgentId::from(&drain.agent_id), config }
        }
        Type::DeactivateAgent => {
            let deactivate =
                call.deactivate_agent.ok_or_else(|| Refusal::missing("deactivate_agent"))?;
            OperatorCommand::Deactivate(AgentId::from(&deactivate.agent_id))
        }
        Type::ReactivateAgent => {
            let reactivate =
                call.reactivate_agent.ok_or_else(|| Refusal::missing("reactivate_agent"))?;
            OperatorCommand::Reactivate(AgentId::from(&reactivate.agent_id))
        }
        other => return Err(unsupported(other)),
    })
}

fn drain_config(drain: &DrainAgent) -> v1::DrainConfig {
    let [max_grace_period, move_timeout] =
        [drain.max_grace_period, drain.move_timeout].map(|time| {
            let time = time?;
            let seconds = time.seconds.saturating_mul(1_000_000_000);
            Some(v1::DurationInfo { nanoseconds: seconds.saturating_add(i64::from(time.nanos)) })
        });
    v1::DrainConfig { max_grace_period, mark_gone: Some(drain.mark_gone()), move_timeout }
}

/// Converts the leader loop's reply to a command into success, or into a refusal. Use this function
/// for commands whose response has no body.
pub(super) fn into_call_result(
    result: Result<Result<Answer, Refusal>, LeaderGone>,
) -> Result<(), Refusal> {
    result.map_err(Refusal::unavailable)?.map(drop)
}
