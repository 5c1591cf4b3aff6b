//! `/v1/impact`. Any caller may ask, and learns only the names that it may view.

use axum::extract::Request;
use mezzo_access::Caller;
use mezzo_authorization::Action as Permission;
use mezzo_harms::{Action, Harm, Impact};
use mezzo_http_server::read_body;
use mezzo_scheduler_shell::Handle;

use super::{Reply, check, json};
use crate::leader::State;
use crate::server::Daemon;

/// Maximum size of an action, which consists of a few names.
const BODY_BYTES_MAX: usize = 16 << 10;

const HIDDEN_SERVICE: &str = "a service that you may not view";

pub(super) async fn answer(
    daemon: &Daemon,
    leader: &Handle<State>,
    caller: Caller,
    request: Request,
) -> Reply {
    let (head, body) = request.into_parts();
    let replica = &daemon.replica;
    let text =
        read_body(&head.headers, body, BODY_BYTES_MAX, &replica.limits, &replica.budget).await?;
    let action: Action = serde_json::from_slice(&text.bytes)?;

    // The answers would otherwise reveal the names of a foreign role's secrets.
    if let Action::RemoveSecret { role, .. } | Action::RemoveBackupStorage { role } = &action {
        caller.check(Permission::ManageSecrets, Some(role))?;
    }
    json(&leader.read(move |state| forecast(state, &caller, &action)).await?)
}

fn forecast(state: &State, caller: &Caller, action: &Action) -> Impact {
    let mut all = Impact::default();
    for service in state.core.services() {
        let mut impact = state.core.impact(service, action);
        if check(caller, Permission::ViewServices, service).is_err() {
            hide_names(&mut impact);
        }

        for harm in impact.harms {
            if !all.harms.contains(&harm) {
                all.harms.push(harm);
            }
        }
        all.stopped.extend(impact.stopped);
        all.volumes.extend(impact.volumes);
        all.refusal = all.refusal.or(impact.refusal);
    }
    all
}

fn hide_names(impact: &mut Impact) {
    impact.stopped.clear();
    impact.volumes.clear();
    if let Some(refusal) = &mut impact.refusal {
        *refusal = format!("the volume belongs to {HIDDEN_SERVICE}");
    }
    for harm in &mut impact.harms {
        let hidden = Harm::new(harm.kind, "services", format!("this harms {HIDDEN_SERVICE}"));
        *harm = Harm { implied_by: harm.implied_by, ..hidden };
    }
}
