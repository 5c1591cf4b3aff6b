//! Decides which local users may act as a master where callers show neither credentials nor certificates.
//!
//! A task on a master's machine reaches its port as well. With a backup it could start an impostor of the master, and as
//! another master it would get the same data and could take the lead. So on this machine only root and the master's own
//! user may do that. A caller on another machine may join the cluster if the network is trusted (`--insecure`), but not
//! take a backup.

use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use mezzo_access::{Ends, Owner, Principal, TrustedUsers, is_grpc};
use tonic::Status;

/// What a request asks for, as far as its caller's user matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Demand {
    /// All that the masters know.
    Backup,
    /// To become a master, or to change which masters there are.
    Membership,
    /// To speak as another master.
    Messages,
}

impl Demand {
    fn of(path: &str) -> Option<Self> {
        match path.trim_start_matches('/').split_once('/')? {
            ("mezzo.v1.master.Masters", "Backup") => Some(Demand::Backup),
            ("mezzo.v1.master.Masters", "List") => None,
            ("mezzo.v1.master.Masters", _) => Some(Demand::Membership),
            ("mezzo.replicated_log.v1.ReplicatedLog", _) => Some(Demand::Messages),
            _ => None,
        }
    }

    /// Refuses callers that are not known to be trusted.
    fn check(self, caller: Owner, trusted: TrustedUsers) -> Result<(), String> {
        let caller = match caller {
            Owner::User(user) if trusted.contains(user) => return Ok(()),
            Owner::Remote if self != Demand::Backup => return Ok(()),
            Owner::User(user) => format!("the caller is user {user}"),
            Owner::Remote => "the caller is on another machine".to_owned(),
            Owner::Nobody => "the caller has closed its connection".to_owned(),
        };
        let refused = match self {
            Demand::Backup => "take a backup",
            Demand::Membership => "change the masters of this cluster",
            Demand::Messages => {
                return Err(format!(
                    "without credentials all masters on one machine must run as the same user, and {caller}: start them as one \
                     user, or with certificates"
                ));
            }
        };
        Err(format!(
            "without credentials only root and the master's own user may {refused}, on the machine of the leading master; \
             {caller}: use sudo there, or start the masters with --credentials or --tls-ca"
        ))
    }
}

/// Puts the check before everything that `router` answers, for callers that have not proven who they are.
pub(crate) fn guard(router: Router) -> Router {
    let trusted = TrustedUsers::new(None);
    router.layer(from_fn(move |request, next| pass(trusted, request, next)))
}

async fn pass(trusted: TrustedUsers, request: Request, next: Next) -> Response {
    let is_proven = request.extensions().get::<Principal>().is_some();
    let Some(demand) = Demand::of(request.uri().path()).filter(|_| !is_proven) else {
        return next.run(request).await;
    };
    let caller = match request.extensions().get::<Ends>() {
        Some(ends) => ends.peer_owner(Duration::ZERO).await,
        None => Ok(Owner::Nobody),
    };
    let checked = match caller {
        Ok(caller) => demand.check(caller, trusted),
        Err(error) => Err(format!("could not find out which user calls: {error}")),
    };
    match checked {
        Ok(()) => next.run(request).await,
        Err(reason) => {
            tracing::warn!(target: "mezzo::audit", path = request.uri().path(), reason, "refused");
            match is_grpc(request.headers()) {
                true => Status::permission_denied(reason).into_http(),
                false => (StatusCode::FORBIDDEN, format!("{reason}\n")).into_response(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_to_the_masters_data_is_guarded() {
        for (path, expected) in [
            ("/mezzo.v1.master.Masters/Backup", Some(Demand::Backup)),
            ("/mezzo.v1.master.Masters/Add", Some(Demand::Membership)),
            ("/mezzo.v1.master.Masters/Remove", Some(Demand::Membership)),
            ("/mezzo.v1.master.Masters/HandOver", Some(Demand::Membership)),
            ("/mezzo.replicated_log.v1.ReplicatedLog/Messages", Some(Demand::Messages)),
            ("/mezzo.replicated_log.v1.ReplicatedLog/State", Some(Demand::Messages)),
            ("/mezzo.v1.master.Masters/List", None),
            ("/state", None),
            ("/", None),
        ] {
            assert_eq!(Demand::of(path), expected, "{path}");
        }
    }

    #[test]
    fn only_trusted_users_take_a_backup() {
        let trusted = TrustedUsers::new(None);
        let may = |demand: Demand, caller| demand.check(caller, trusted).is_ok();
        for demand in [Demand::Backup, Demand::Membership, Demand::Messages] {
            assert!(may(demand, Owner::User(0)), "{demand:?}");
            assert!(!may(demand, Owner::User(4_000_000)), "{demand:?}");
            assert!(!may(demand, Owner::Nobody), "{demand:?}");
        }
        assert!(!may(Demand::Backup, Owner::Remote));
        assert!(may(Demand::Membership, Owner::Remote) && may(Demand::Messages, Owner::Remote));
        let refused = Demand::Backup.check(Owner::User(4_000_000), trusted).expect_err("refused");
        assert!(
            refused.contains("only root and the master's own user may take a backup"),
            "{refused}"
        );
        let refused = Demand::Messages.check(Owner::User(4_000_000), trusted).expect_err("refused");
        assert!(refused.contains("must run as the same user"), "{refused}");
    }
}
