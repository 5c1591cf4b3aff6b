//! Authorization of operator calls. Actions on frameworks, tasks and resources are not checked here
//! but in the core, which knows their owners. Calls that return lists are never denied; their
//! responses omit the items that the caller may not see.

use mezzo_authorization::{AccessDenied, Action};
use mezzo_proto::v1::master::Call;
use mezzo_proto::v1::master::call::Type;
use mezzo_types::UNRESERVED_ROLE;

use mezzo_access::Caller;

/// Checks that the caller may make the call. A missing call body is rejected later, by the handler.
#[expect(deprecated, reason = "old clients use the deprecated quota calls")]
pub(super) fn check(caller: &Caller, call: &Call) -> Result<(), AccessDenied> {
    let check_all = |action| caller.check(action, None);
    let check_object = |action, role: &str| caller.check(action, Some(role));

    match call.r#type() {
        Type::UpdateWeights => {
            let roles = call.update_weights.iter().flat_map(|update| &update.weight_infos);
            let roles = roles.map(|info| info.role.as_deref().unwrap_or(UNRESERVED_ROLE));
            // The core strips surrounding whitespace from role names before it sets their weights,
            // so authorize the stripped names.
            caller.acls().check_each(caller.name(), Action::UpdateWeights, roles.map(str::trim))
        }
        Type::UpdateQuota => {
            let quotas = call.update_quota.iter().flat_map(|update| &update.quota_configs);
            let roles = quotas.map(|quota| quota.role.as_str());
            caller.acls().check_each(caller.name(), Action::UpdateQuotas, roles)
        }
        Type::SetQuota => {
            let Some(set) = &call.set_quota else { return Ok(()) };
            let role = set.quota_request.role.as_deref().unwrap_or(UNRESERVED_ROLE);
            check_object(Action::UpdateQuotas, role)
        }
        Type::RemoveQuota => {
            let Some(remove) = &call.remove_quota else { return Ok(()) };
            check_object(Action::UpdateQuotas, &remove.role)
        }
        Type::UpdateMaintenanceSchedule => check_all(Action::UpdateMaintenanceSchedules),
        Type::StartMaintenance => check_all(Action::StartMaintenances),
        Type::StopMaintenance => check_all(Action::StopMaintenances),
        Type::DrainAgent => {
            check_all(Action::DrainAgents)?;
            let marks_gone = call.drain_agent.as_ref().is_some_and(|drain| drain.mark_gone());
            if marks_gone { check_all(Action::MarkAgentsGone) } else { Ok(()) }
        }
        Type::DeactivateAgent => check_all(Action::DeactivateAgents),
        Type::ReactivateAgent => check_all(Action::ReactivateAgents),
        Type::MarkAgentGone => check_all(Action::MarkAgentsGone),
        Type::SetLoggingLevel => check_all(Action::SetLogLevel),
        Type::GetFlags => check_all(Action::ViewFlags),
        Type::GetMetrics => check_object(Action::GetEndpoints, "/metrics/snapshot"),
        // The core authorizes these calls, because it knows the owners of the affected objects.
        Type::Teardown
        | Type::ReserveResources
        | Type::UnreserveResources
        | Type::CreateVolumes
        | Type::DestroyVolumes
        | Type::GrowVolume
        | Type::ShrinkVolume => Ok(()),
        // The response is filtered by the caller's permissions.
        Type::GetState
        | Type::GetAgents
        | Type::GetFrameworks
        | Type::GetExecutors
        | Type::GetOperations
        | Type::GetTasks
        | Type::GetRoles
        | Type::GetWeights
        | Type::GetQuota
        | Type::GetMaintenanceStatus
        | Type::GetMaintenanceSchedule
        | Type::Subscribe => Ok(()),
        // Open to every authenticated caller.
        Type::GetHealth | Type::GetVersion | Type::GetMaster | Type::GetLoggingLevel => Ok(()),
        // These calls need no permission, because the handler always rejects them.
        Type::ListFiles | Type::ReadFile | Type::Unknown => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use mezzo_proto::json;

    use super::*;
    use crate::access::callers::caller_with_acls;

    fn denied_action(acls: &str, call: &str) -> Option<Action> {
        let call: Call = json::from_slice(call.as_bytes()).expect("a call");
        check(&caller_with_acls("ann", acls), &call).err().map(|denied| denied.decision.action)
    }

    #[test]
    fn checks_every_role_in_call() {
        let acls = r#"{"permissive": false,
            "update_quotas": [{"principals": {"values": ["ann"]}, "roles": {"values": ["dev"]}}]}"#;
        let quotas = |roles: &[&str]| {
            let configs = roles.iter().map(|role| format!(r#"{{"role":"{role}"}}"#));
            let configs = Vec::from_iter(configs).join(",");
            format!(r#"{{"type":"UPDATE_QUOTA","update_quota":{{"quota_configs":[{configs}]}}}}"#)
        };
        assert_eq!(denied_action(acls, &quotas(&["dev"])), None);
        assert_eq!(denied_action(acls, &quotas(&["dev", "ops"])), Some(Action::UpdateQuotas));
        let remove_quota = r#"{"type":"REMOVE_QUOTA","remove_quota":{"role":"ops"}}"#;
        assert_eq!(denied_action(acls, remove_quota), Some(Action::UpdateQuotas));
    }

    /// The attack: each empty update writes an entry to the replicated log and a line to the audit
    /// log.
    #[test]
    fn denies_empty_update_without_permission() {
        for (action, call) in [
            (Action::UpdateWeights, r#"{"type":"UPDATE_WEIGHTS","update_weights":{}}"#),
            (Action::UpdateQuotas, r#"{"type":"UPDATE_QUOTA","update_quota":{"force":true}}"#),
        ] {
            assert_eq!(denied_action(r#"{"permissive": false}"#, call), Some(action));
            let rule = r#"{"principals": {"values": ["ann"]}, "roles": {"values": ["dev"]}}"#;
            let acls = format!(r#"{{"permissive": false, "{action}": [{rule}]}}"#);
            assert_eq!(denied_action(&acls, call), None);
        }
    }

    #[test]
    fn denies_weight_of_role_padded_with_spaces() {
        let acls = r#"{"update_weights": [{"principals": {"type": "NONE"}, "roles": {"values": ["ops"]}}]}"#;
        let call = r#"{"type":"UPDATE_WEIGHTS","update_weights":{"weight_infos":[{"role":" ops","weight":2}]}}"#;
        assert_eq!(denied_action(acls, call), Some(Action::UpdateWeights));
    }

    /// Catches new API calls that lack a permission check.
    #[test]
    fn denies_every_command_without_permission() {
        let is_checked_by_core = |name: &str| {
            ["TEARDOWN", "RESERVE_", "UNRESERVE_", "CREATE_", "DESTROY_", "GROW_", "SHRINK_"]
                .iter()
                .any(|prefix| name.starts_with(prefix))
        };
        let is_read = |name: &str| {
            ["GET_", "LIST_", "READ_", "SUBSCRIBE", "UNKNOWN"]
                .iter()
                .any(|prefix| name.starts_with(prefix))
        };

        let kinds: Vec<Type> = (0..1000).filter_map(|kind| Type::try_from(kind).ok()).collect();
        assert!(kinds.len() >= 40, "{kinds:?}");
        for kind in kinds {
            let name = kind.as_str_name();
            if is_read(name) || is_checked_by_core(name) {
                continue;
            }

            let role = r#"{"role":"ops"}"#;
            let call = format!(
                r#"{{"type":"{name}","update_weights":{{"weight_infos":[{{"role":"ops","weight":1}}]}},
                    "update_quota":{{"quota_configs":[{role}]}},"set_quota":{{"quota_request":{role}}},"remove_quota":{role}}}"#
            );
            assert!(
                denied_action(r#"{"permissive": false}"#, &call).is_some(),
                "{name} needs no permission"
            );
        }
    }

    #[test]
    fn drain_with_mark_gone_needs_both_permissions() {
        let acls = r#"{"mark_agents_gone": [{"principals": {"values": ["ann"]}, "agents": {"type": "NONE"}}]}"#;
        let drain = |gone| {
            format!(
                r#"{{"type":"DRAIN_AGENT","drain_agent":{{"agent_id":{{"value":"a"}},"mark_gone":{gone}}}}}"#
            )
        };
        assert_eq!(denied_action(acls, &drain(false)), None);
        assert_eq!(denied_action(acls, &drain(true)), Some(Action::MarkAgentsGone));
    }
}
