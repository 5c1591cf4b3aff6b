//! The size limit of a command in the replicated log, and its check for operator commands.

use prost::Message;

use crate::operator::OperatorCommand;
use crate::refusal::{Refusal, too_large};

/// Maximum size of a command in the replicated log, in bytes. Each kind of registry record has a
/// lower limit of its own, so a single record always fits. The limit also bounds the placements of
/// one COMMIT, and one update of weights, quotas or the maintenance schedule. It suffices for a
/// schedule with 45,000 machines.
pub const COMMAND_BYTES_MAX: usize = 8 << 20;

/// Checks that an operator command is small enough for the replicated log.
pub(crate) fn operator_command(command: &OperatorCommand) -> Result<(), Refusal> {
    let bytes = log_bytes(command);
    if bytes <= COMMAND_BYTES_MAX {
        return Ok(());
    }
    Err(too_large!(
        "the request would take {bytes} bytes in the replicated log: the limit is \
         {COMMAND_BYTES_MAX}; send fewer entries at a time"
    ))
}

/// Returns an upper bound on the size of the command's log record. Every new operator command needs
/// a case here.
fn log_bytes(command: &OperatorCommand) -> usize {
    /// Upper bound on the protobuf tags and lengths around a list element, in bytes.
    const FRAME: usize = 16;
    fn total<M: Message>(messages: &[M]) -> usize {
        messages.iter().map(|message| message.encoded_len() + FRAME).sum()
    }

    match command {
        OperatorCommand::UpdateWeights(weights) => total(weights),
        OperatorCommand::UpdateQuotas { quotas, .. } => total(quotas),
        // SET_QUOTA stores the amounts twice: as the guarantee and as the limit.
        OperatorCommand::SetQuota(request) => 2 * request.encoded_len(),
        OperatorCommand::RemoveQuota { role } => role.len() + FRAME,
        OperatorCommand::UpdateSchedule(schedule) => {
            // The record stores each machine twice: in its maintenance window, and in the list of
            // machines.
            let machines = schedule.windows.iter().map(|window| {
                let per_machine = window.unavailability.encoded_len() + FRAME;
                total(&window.machine_ids) + per_machine * window.machine_ids.len()
            });
            // Both copies of a hostname are converted to lowercase, which can make a non-ASCII name
            // up to 50% longer.
            let ids = schedule.windows.iter().flat_map(|window| &window.machine_ids);
            let growth = ids.map(|id| id.hostname()).filter(|name| !name.is_ascii()).map(str::len);
            schedule.encoded_len() + machines.sum::<usize>() + growth.sum::<usize>()
        }
        OperatorCommand::StartMaintenance(machines)
        | OperatorCommand::StopMaintenance(machines) => total(machines),
        OperatorCommand::AddMaster(master) => master.encoded_len() + FRAME,
        OperatorCommand::RecordMasterVersions(masters) => total(masters),
        OperatorCommand::Drain { .. }
        | OperatorCommand::Deactivate(_)
        | OperatorCommand::Reactivate(_)
        | OperatorCommand::RemoveMaster(_) => FRAME,
        OperatorCommand::MoveMaster { address, .. } => FRAME + address.len(),
    }
}
