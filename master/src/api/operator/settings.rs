//! Calls that read weights, quotas, maintenance and the master's flags.

use mezzo_access::Caller;
use mezzo_master_core::Refusal;
use mezzo_proto::v1::master::Response;
use mezzo_proto::v1::master::call::Type;
use mezzo_proto::v1::master::response::{
    GetFlags, GetMaintenanceSchedule, GetMaintenanceStatus, GetQuota, GetWeights,
};

use super::unsupported;
use crate::api::Context;

/// Answers a call that reads weights, quotas, maintenance or flags. Responds after a quorum has
/// confirmed that this master still leads (a linearizable read).
pub(super) async fn answer(
    context: &Context,
    caller: &Caller,
    kind: Type,
) -> Result<Response, Refusal> {
    let settings = &context.settings;
    let mut response = Response::default();
    match kind {
        Type::GetWeights => {
            response.get_weights = Some(GetWeights { weight_infos: settings.weights(caller) });
        }
        Type::GetQuota => response.get_quota = Some(GetQuota { status: settings.quotas(caller) }),
        Type::GetMaintenanceSchedule => {
            let schedule = settings.schedule(caller);
            response.get_maintenance_schedule = Some(GetMaintenanceSchedule { schedule });
        }
        Type::GetMaintenanceStatus => {
            let status = settings.maintenance_status(caller);
            response.get_maintenance_status = Some(GetMaintenanceStatus { status });
        }
        Type::GetFlags => {
            let mut flags = (*context.flags).clone();
            // Report the ACLs in effect, which may come from a file or an authorizer.
            if let Some(acls) = flags.iter_mut().find(|flag| flag.name == "acls") {
                acls.value = Some(caller.acls().effective_json());
            }
            response.get_flags = Some(GetFlags { flags });
        }
        other => return Err(unsupported(other)),
    }

    context.handle.confirm().await.map_err(Refusal::unavailable)?;
    Ok(response)
}
