//! Restricts backups and membership changes by unauthenticated callers to trusted local users.
//!
//! Tasks on a master's machine can reach the master's port. With a backup, a task could impersonate
//! the master. By joining as a master, a task would get the same data and could become the leader.
//! Among local users, therefore, only root and the master's own user may take a backup or join. A
//! remote caller may join the cluster if the network is trusted (`--insecure`), but may not take a
//! backup.

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use mezzo_access::{Principal, SocketAddresses, SocketOwner, TrustedUsers, is_grpc};
use mezzo_master_core::Refusal;
use tonic::Status;

/// Kind of request that requires a trusted user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    /// Reads the whole registry.
    Backup,
    /// Adds or removes a master, or transfers the leadership.
    Membership,
    /// Sends raft messages as a peer.
    Messages,
}

impl RequestKind {
    fn from_path(path: &str) -> Option<Self> {
        match path.trim_start_matches('/').split_once('/')? {
            ("mezzo.v1.master.Masters", "Backup") => Some(RequestKind::Backup),
            ("mezzo.v1.master.Masters", "List") => None,
            ("mezzo.v1.master.Masters", _) => Some(RequestKind::Membership),
            ("mezzo.replicated_log.v1.ReplicatedLog", _) => Some(RequestKind::Messages),
            _ => None,
        }
    }

    /// Accepts a trusted local user. Also accepts a caller on another machine, unless it asks for a
    /// backup. Refuses all other callers.
    fn check(self, caller: SocketOwner, trusted: TrustedUsers) -> Result<(), Refusal> {
        let caller_description = match caller {
            SocketOwner::User(user) if trusted.contains(user) => return Ok(()),
            SocketOwner::Remote if self != RequestKind::Backup => return Ok(()),
            SocketOwner::User(user) => format!("the caller is user {user}"),
            SocketOwner::Remote => "the caller is on another machine".to_owned(),
            SocketOwner::Unowned => "the caller has closed its connection".to_owned(),
        };

        let action = match self {
            RequestKind::Backup => "take a backup",
            RequestKind::Membership => "change the masters of this cluster",
            RequestKind::Messages => {
                return Err(Refusal::denied(format!(
                    "without authentication, all masters on one machine must run as the same \
                     user, but {caller_description}; start the masters as the same user, or give \
                     them TLS certificates"
                )));
            }
        };
        Err(Refusal::denied(format!(
            "without credentials, only root and the master's own user may {action}, and only on \
             the machine of the leading master, but {caller_description}; use sudo on that \
             machine, or start the masters with --credentials or --tls-ca"
        )))
    }
}

/// Adds the check for trusted local users to all routes. The check applies only to unauthenticated
/// callers.
pub(crate) fn guard(router: Router) -> Router {
    let trusted = TrustedUsers::new(None);
    router.layer(from_fn(move |request, next| check_request(trusted, request, next)))
}

async fn check_request(trusted: TrustedUsers, request: Request, next: Next) -> Response {
    let is_authenticated = request.extensions().get::<Principal>().is_some();
    let kind = match RequestKind::from_path(request.uri().path()) {
        Some(kind) if !is_authenticated => kind,
        _ => return next.run(request).await,
    };

    let peer = request.extensions().get::<SocketAddresses>().copied();
    let path = request.uri().path().to_owned();
    match check_peer(kind, peer, trusted, &path).await {
        Ok(()) => next.run(request).await,
        Err(refusal) if is_grpc(request.headers()) => {
            Status::permission_denied(refusal.message).into_http()
        }
        Err(refusal) => (StatusCode::FORBIDDEN, format!("{refusal}\n")).into_response(),
    }
}

/// Checks that an unauthenticated user of the web interface may transfer the leadership.
pub(crate) async fn check_hand_over(peer: Option<SocketAddresses>) -> Result<(), Refusal> {
    check_peer(
        RequestKind::Membership,
        peer,
        TrustedUsers::new(None),
        mezzo_master_web::SOCKET_PATH,
    )
    .await
}

/// Identifies and checks the user at the other end of a connection. Writes a refusal to the audit
/// log.
async fn check_peer(
    kind: RequestKind,
    peer: Option<SocketAddresses>,
    trusted: TrustedUsers,
    path: &str,
) -> Result<(), Refusal> {
    let caller = match peer {
        Some(addresses) => addresses.client_owner().await,
        None => Ok(SocketOwner::Unowned),
    };
    let result = match caller {
        Ok(caller) => kind.check(caller, trusted),
        Err(error) => Err(Refusal::denied(format!("could not identify the calling user: {error}"))),
    };

    if let Err(Refusal { message: reason, .. }) = &result
        && mezzo_access::may_log_refusal(None, path.len() + reason.len())
    {
        tracing::warn!(target: "mezzo::audit", path, reason, "request refused");
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guards_all_paths_to_replicated_data() {
        for (path, expected) in [
            ("/mezzo.v1.master.Masters/Backup", Some(RequestKind::Backup)),
            ("/mezzo.v1.master.Masters/Add", Some(RequestKind::Membership)),
            ("/mezzo.v1.master.Masters/Remove", Some(RequestKind::Membership)),
            ("/mezzo.v1.master.Masters/HandOver", Some(RequestKind::Membership)),
            ("/mezzo.replicated_log.v1.ReplicatedLog/Messages", Some(RequestKind::Messages)),
            ("/mezzo.replicated_log.v1.ReplicatedLog/State", Some(RequestKind::Messages)),
            ("/mezzo.v1.master.Masters/List", None),
            ("/state", None),
            ("/", None),
        ] {
            assert_eq!(RequestKind::from_path(path), expected, "{path}");
        }
    }

    #[test]
    fn only_trusted_users_take_a_backup() {
        let trusted = TrustedUsers::new(None);
        let is_allowed = |kind: RequestKind, caller| kind.check(caller, trusted).is_ok();
        for kind in [RequestKind::Backup, RequestKind::Membership, RequestKind::Messages] {
            assert!(is_allowed(kind, SocketOwner::User(0)), "{kind:?}");
            assert!(!is_allowed(kind, SocketOwner::User(4_000_000)), "{kind:?}");
            assert!(!is_allowed(kind, SocketOwner::Unowned), "{kind:?}");
        }
        assert!(!is_allowed(RequestKind::Backup, SocketOwner::Remote));
        assert!(
            is_allowed(RequestKind::Membership, SocketOwner::Remote)
                && is_allowed(RequestKind::Messages, SocketOwner::Remote)
        );

        let refused =
            RequestKind::Backup.check(SocketOwner::User(4_000_000), trusted).expect_err("refused");
        assert!(
            refused.message.contains("only root and the master's own user may take a backup"),
            "{refused}"
        );
        let refused = RequestKind::Messages
            .check(SocketOwner::User(4_000_000), trusted)
            .expect_err("refused");
        assert!(refused.message.contains("must run as the same user"), "{refused}");
    }
}
