//! `/v2/events`, `/mezzo/v1/endpoints` and `/mezzo/v1/changes`.

use std::collections::BTreeSet;

use axum::response::IntoResponse;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use mezzo_apps_model::PathId;
use mezzo_authorization::Action;
use mezzo_router_protocol::{CertificateSet, CertificateUpdate, Update};

use super::response::EVENT_STREAM;
use super::{Call, Permissions, Reply};
use crate::endpoints;
use crate::leader::{State, Topic};
use crate::routers::Fleet;
use crate::view::{Audience, Notification};

/// Maximum number of `event_type` parameters that count. Marathon has 29 types.
const EVENT_TYPES_MAX: usize = 64;

pub(super) fn events(state: &mut State, call: &Call) -> Reply {
    let kinds = call.parameters("event_type").drain(..).take(EVENT_TYPES_MAX).collect();
    let response = open(state, call, Topic::Events(kinds), Vec::new())?;
    state.events.push(Notification::StreamAttached { remote_address: call.ip });
    Ok(response)
}

pub(super) fn endpoints(state: &mut State, call: &Call) -> Reply {
    if call.flag("router") {
        return for_router(state, call);
    }
    let core = &state.core;
    let visible = all_apps(state).into_iter().filter(|id| call.caller.may_view(id));
    let mut snapshot = Vec::from_iter(visible.map(|id| endpoints::update(core, &id)));
    if call.caller.belongs_to(&Audience::AllApps) {
        add_recovery(state, &mut snapshot);
    }
    snapshot.push(Update::Synced);
    open(state, call, Topic::Endpoints, snapshot)
}

fn for_router(state: &mut State, call: &Call) -> Reply {
    call.check_router(&state.node)?;

    let apps = all_apps(state);
    let mut snapshot = Vec::from_iter(apps.iter().map(|id| state.update_for_routers(id)));
    add_recovery(state, &mut snapshot);

    let is_confidential = call.is_confidential;
    let certificates = state.certificates.published();
    if is_confidential {
        snapshot = with_certificates(snapshot, certificates);
    } else if !certificates.hosts.is_empty() {
        tracing::warn!(
            ip = ?call.ip,
            "a router gets no certificates, because its connection is unencrypted or indirect"
        );
    }

    snapshot.push(Update::Synced);
    snapshot.push(Update::Checkpoint(state.node.routers.read(Fleet::checkpoint)));
    subscribe(state, call, Topic::Router { is_confidential }, snapshot)
}

/// Adds the new certificates before `routes`, and removes the obsolete certificates afterwards. A
/// router serves while it reads its snapshot, and must not redirect without a certificate.
fn with_certificates(routes: Vec<Update>, certificates: &CertificateSet) -> Vec<Update> {
    let additions = CertificateSet { is_partial: true, ..certificates.clone() };
    let additions = additions.updates_since(&CertificateSet::default());
    let end = CertificateUpdate::Synced { partial: certificates.is_partial };

    let mut updates = Vec::from_iter(additions.into_iter().map(|update| Update::Tls { update }));
    updates.extend(routes);
    updates.push(Update::Tls { update: end });
    updates
}

/// Includes the held apps that have no definition.
fn all_apps(state: &State) -> BTreeSet<PathId> {
    let defined = state.core.catalog().apps(&PathId::root()).map(|app| app.id.clone());
    defined.chain(state.core.held().map(|held| held.id)).collect()
}

fn add_recovery(state: &State, snapshot: &mut Vec<Update>) {
    if state.is_recovering {
        snapshot.insert(0, Update::Recovering);
        snapshot.push(Update::Verified { hosts: state.verified_hosts.clone() });
    }
}

pub(super) fn changes(state: &mut State, call: &Call) -> Reply {
    open(state, call, Topic::Changes, Vec::new())
}

fn open(state: &mut State, call: &Call, topic: Topic, snapshot: Vec<Update>) -> Reply {
    call.caller.acls().check_each(call.caller.name(), Action::ViewApps, [])?;
    subscribe(state, call, topic, snapshot)
}

fn subscribe(state: &mut State, call: &Call, topic: Topic, snapshot: Vec<Update>) -> Reply {
    let body = state.subscribers.add(&call.caller, call.ip, topic, snapshot)?;
    Ok(([(CONTENT_TYPE, EVENT_STREAM), (CACHE_CONTROL, "no-cache")], body).into_response())
}

#[cfg(test)]
mod tests {
    use mezzo_router_protocol::CertificateFeed;

    use super::*;

    #[test]
    fn router_has_old_and_new_certificates_while_its_routes_change() {
        let [mut served, new] = ["old", "new"].map(|host| CertificateSet {
            certificates: [(host.to_owned(), String::new().into())].into(),
            hosts: [(host.to_owned(), host.to_owned())].into(),
            ..CertificateSet::default()
        });

        let mut feed = CertificateFeed::default();
        for update in with_certificates(vec![Update::Removed { id: "/web".into() }], &new) {
            match update {
                Update::Tls { update } => served = feed.apply(update, &served).unwrap_or(served),
                _ => assert_eq!(Vec::from_iter(served.hosts.keys()), ["new", "old"]),
            }
        }
        assert_eq!(served, new);
    }
}
