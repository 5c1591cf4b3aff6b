//! Stateless validation of scheduler calls.

use mezzo_proto::v1::FrameworkId;
use mezzo_proto::v1::scheduler::Call;
use mezzo_proto::v1::scheduler::call::Type;

use crate::refusal::{Refusal, invalid};

/// Checks that a call has a type, the body for that type, and a suitable `framework_id`.
///
/// # Errors
/// Returns the first missing or invalid field.
pub fn scheduler_call(call: &Call) -> Result<(), Refusal> {
    check_fields(call).map_err(|refusal| refusal.context("Failed to validate scheduler::Call"))
}

fn check_fields(call: &Call) -> Result<(), Refusal> {
    let Some(number) = call.r#type else {
        return Err(Refusal::missing("type"));
    };
    let Ok(kind) = Type::try_from(number) else { return Ok(()) };

    let body = match kind {
        Type::Subscribe => Some(("subscribe", call.subscribe.is_some())),
        Type::Accept => Some(("accept", call.accept.is_some())),
        Type::Decline => Some(("decline", call.decline.is_some())),
        Type::AcceptInverseOffers => {
            Some(("accept_inverse_offers", call.accept_inverse_offers.is_some()))
        }
        Type::DeclineInverseOffers => {
            Some(("decline_inverse_offers", call.decline_inverse_offers.is_some()))
        }
        Type::Kill => Some(("kill", call.kill.is_some())),
        Type::Shutdown => Some(("shutdown", call.shutdown.is_some())),
        Type::Acknowledge => Some(("acknowledge", call.acknowledge.is_some())),
        Type::AcknowledgeOperationStatus => {
            Some(("acknowledge_operation_status", call.acknowledge_operation_status.is_some()))
        }
        Type::Reconcile => Some(("reconcile", call.reconcile.is_some())),
        Type::ReconcileOperations => {
            Some(("reconcile_operations", call.reconcile_operations.is_some()))
        }
        Type::Message => Some(("message", call.message.is_some())),
        Type::Request => Some(("request", call.request.is_some())),
        Type::UpdateFramework => Some(("update_framework", call.update_framework.is_some())),
        Type::Commit => Some(("commit", call.commit.is_some())),
        Type::Resize => Some(("resize", call.resize.is_some())),
        Type::Demand => Some(("demand", call.demand.is_some())),
        // These call types need no body.
        Type::Teardown | Type::Revive | Type::Suppress | Type::Unknown => None,
    };
    if let Some((name, false)) = body {
        return Err(Refusal::missing(name));
    }

    if let (Type::Subscribe, Some(subscribe)) = (kind, &call.subscribe) {
        // An empty id counts as unset, as in Mesos.
        if id_value(subscribe.framework_info.id.as_ref()) != id_value(call.framework_id.as_ref()) {
            return Err(invalid!(
                "'framework_id' differs from 'subscribe.framework_info.id': both must name the \
                 same framework, or both be unset"
            ));
        }
    } else if call.framework_id.is_none() {
        return Err(Refusal::missing("framework_id"));
    }
    if let (Type::UpdateFramework, Some(update)) = (kind, &call.update_framework)
        && update.framework_info.id != call.framework_id
    {
        return Err(invalid!(
            "'framework_id' is '{}' but 'update_framework.framework_info.id' is '{}': both must name \
             the same framework",
            id_value(call.framework_id.as_ref()),
            id_value(update.framework_info.id.as_ref()),
        ));
    }

    if let (Type::Acknowledge, Some(acknowledge)) = (kind, &call.acknowledge) {
        check_uuid("acknowledge.uuid", &acknowledge.uuid)?;
        for acknowledge in &call.more_acknowledgements {
            check_uuid("more_acknowledgements.uuid", &acknowledge.uuid)?;
        }
    }
    if let (Type::AcknowledgeOperationStatus, Some(acknowledge)) =
        (kind, &call.acknowledge_operation_status)
    {
        check_uuid("acknowledge_operation_status.uuid", &acknowledge.uuid)?;
        if acknowledge.agent_id.is_none() {
            return Err(Refusal::missing("acknowledge_operation_status.agent_id"));
        }
    }
    Ok(())
}

fn id_value(id: Option<&FrameworkId>) -> &str {
    id.map_or("", |id| id.value.as_str())
}

fn check_uuid(field: &str, bytes: &[u8]) -> Result<(), Refusal> {
    if bytes.len() == 16 {
        return Ok(());
    }
    Err(invalid!("'{field}' has {} bytes: a UUID must have 16 bytes", bytes.len()))
}

#[cfg(test)]
mod tests {
    use mezzo_proto::v1::scheduler::{Call, call};
    use mezzo_proto::v1::{FrameworkId, FrameworkInfo};

    use super::{Type, check_fields, scheduler_call};

    fn id(value: &str) -> FrameworkId {
        FrameworkId { value: value.to_owned() }
    }

    fn error(call: Call) -> String {
        check_fields(&call).expect_err("the call is invalid").message
    }

    fn call_of_type(kind: Type) -> Call {
        Call { r#type: Some(kind as i32), framework_id: Some(id("f")), ..Call::default() }
    }

    #[test]
    fn requires_body_that_matches_call_type() {
        assert_eq!(error(Call::default()), "Expecting 'type' to be present");
        for (kind, name) in [
            (Type::Subscribe, "subscribe"),
            (Type::Accept, "accept"),
            (Type::Decline, "decline"),
            (Type::Kill, "kill"),
            (Type::Shutdown, "shutdown"),
            (Type::Acknowledge, "acknowledge"),
            (Type::Reconcile, "reconcile"),
            (Type::Message, "message"),
            (Type::Request, "request"),
            (Type::UpdateFramework, "update_framework"),
            (Type::AcceptInverseOffers, "accept_inverse_offers"),
            (Type::DeclineInverseOffers, "decline_inverse_offers"),
        ] {
            assert_eq!(error(call_of_type(kind)), format!("Expecting '{name}' to be present"));
        }

        for kind in [Type::Teardown, Type::Revive, Type::Suppress] {
            assert_eq!(scheduler_call(&call_of_type(kind)), Ok(()));
        }
    }

    #[test]
    fn requires_consistent_framework_id() {
        let call = Call { framework_id: None, ..call_of_type(Type::Revive) };
        assert_eq!(error(call), "Expecting 'framework_id' to be present");

        let subscribe = |inner: Option<FrameworkId>, outer: Option<FrameworkId>| Call {
            subscribe: Some(Box::new(call::Subscribe {
                framework_info: FrameworkInfo { id: inner, ..FrameworkInfo::default() },
                ..call::Subscribe::default()
            })),
            framework_id: outer,
            ..call_of_type(Type::Subscribe)
        };
        assert_eq!(scheduler_call(&subscribe(None, None)), Ok(()));
        assert_eq!(
            scheduler_call(&subscribe(Some(id("")), None)),
            Ok(()),
            "an empty id counts as unset"
        );
        assert_eq!(scheduler_call(&subscribe(Some(id("f")), Some(id("f")))), Ok(()));

        for (inner, outer) in
            [(Some(id("f")), None), (None, Some(id("f"))), (Some(id("f")), Some(id("g")))]
        {
            assert!(error(subscribe(inner, outer)).contains("must name the same framework"));
        }
    }

    #[test]
    fn update_must_name_calling_framework() {
        let update = |inner: Option<FrameworkId>| Call {
            update_framework: Some(Box::new(call::UpdateFramework {
                framework_info: FrameworkInfo { id: inner, ..FrameworkInfo::default() },
                ..call::UpdateFramework::default()
            })),
            ..call_of_type(Type::UpdateFramework)
        };

        assert_eq!(scheduler_call(&update(Some(id("f")))), Ok(()));
        assert!(error(update(None)).contains("'framework_id' is 'f' but"));
        assert!(
            error(update(Some(id("g")))).contains("'update_framework.framework_info.id' is 'g'")
        );
    }

    #[test]
    fn acknowledgement_requires_16_byte_uuid() {
        let acknowledge = |uuid: &'static [u8]| Call {
            acknowledge: Some(call::Acknowledge { uuid: uuid.into(), ..Default::default() }),
            ..call_of_type(Type::Acknowledge)
        };
        assert_eq!(scheduler_call(&acknowledge(&[7; 16])), Ok(()));
        assert_eq!(
            error(acknowledge(&[7; 4])),
            "'acknowledge.uuid' has 4 bytes: a UUID must have 16 bytes"
        );
    }
}
