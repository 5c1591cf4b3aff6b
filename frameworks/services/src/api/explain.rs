//! `/v1/services/NAME/explain`. Only the master knows which frameworks hold the offers that a
//! service waits for.

use mezzo_access::Caller;
use mezzo_authorization::Action;
use mezzo_scheduler_shell::{Handle, describe_offer_holders};
use mezzo_sdk::v1::master::explain_request::Subject;
use mezzo_services_core::Error;

use super::reads::visible_status;
use super::{ApiError, Reply, json};
use crate::leader::State;

/// Returns the status of a service, with the master's knowledge among its reasons.
pub(super) async fn answer(leader: &Handle<State>, caller: Caller, name: String) -> Reply {
    let may_name_frameworks = caller.may_all(Action::ViewFrameworks);
    let reading = leader.read(move |state| {
        let core = &state.core;
        let asks_master = core.is_subscribed() && core.waits_for_offers(&name);
        let framework =
            if asks_master { core.framework_id().map(ToString::to_string) } else { None };
        let status = visible_status(state, &caller, &name).ok_or(Error::UnknownService(name))?;
        Ok::<_, ApiError>((status, framework))
    });
    let (mut status, framework) = reading.await??;

    // The masters' ACLs may deny the question; the core's reasons are then all there is.
    if let Some(framework) = framework
        && let Ok(answer) = leader.master.explain(Subject::Role(status.role.clone())).await
    {
        let mut claims = answer.claims.iter().filter(|claim| claim.framework_id == framework);
        if let Some(claim) = claims.find(|claim| claim.role == status.role) {
            status.reasons.extend(describe_offer_holders(claim, may_name_frameworks));
        }
    }
    json(&status)
}
