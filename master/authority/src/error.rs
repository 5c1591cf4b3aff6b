//! The reasons for which a request is refused.

use std::net::IpAddr;

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use ipnet::IpNet;
use mezzo_enrollment::{EnrollmentError, NameError, TokenKind};
use mezzo_telemetry::chain;
use mezzo_types::ClusterRange;

/// Length of the longest DNS name. Errors cut off a longer claim.
const HOST_CHARS_MAX: usize = 253;
const WIREGUARD: &str = "connect them with WireGuard (docs/operate/network.md), and pass this \
    machine's WireGuard address as --ip";
const COPY: &str = "if this machine is a copy of that machine, move its /etc/mezzo and \
    /var/lib/mezzo away, and join with a token";
const NEW_TOKEN: &str = "an administrator can create a new token with `mezzo cluster token create` or `mezzo users add`";
const NEW_LOGIN: &str = "create a new login with `mezzo logins create`";

/// A refused request. The client shows the message to its user.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    #[error(
        "this cluster has no tokens, users or joined machines, because `mezzo cluster init` did not \
         create it; issue certificates with `mezzo certs` or your own CA"
    )]
    NotManaged,
    #[error("unknown endpoint")]
    UnknownEndpoint,
    #[error("invalid JSON")]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Enrollment(#[from] EnrollmentError),
    #[error(transparent)]
    Name(#[from] NameError),
    #[error("a join needs at least one signing request, and a different key in each request")]
    InvalidKeys,
    #[error("invalid token lifetime of {0} s: must be between 1 second and 365 days")]
    InvalidTtl(u64),
    #[error("permission denied: only {0}")]
    Denied(&'static str),
    #[error("the masters do not know this token; {NEW_TOKEN}")]
    TokenUnknown,
    #[error("the token has expired; {NEW_TOKEN}")]
    TokenExpired,
    #[error("the token was revoked; {NEW_TOKEN}")]
    TokenRevoked,
    #[error(
        "the token is from before a restore of the masters, which ends all tokens; {NEW_TOKEN}"
    )]
    TokenBeforeRestore,
    #[error("the token works only once and was already used; {NEW_TOKEN}")]
    TokenUsed,
    #[error("the token is only for {0}s; {NEW_TOKEN}")]
    TokenKind(TokenKind),
    #[error(
        "this machine, user or login was removed from the cluster; join or log in with a new token"
    )]
    KeyRevoked,
    #[error(
        "the masters do not know this machine or user, which was removed or is newer than a restored \
         backup; join or log in with a new token"
    )]
    KeyUnknown,
    #[error("invalid name {0:?} for a login: must also be a valid name for a user, such as deploy")]
    LoginName(String),
    #[error(
        "a CI login must be a developer or a viewer, and can have only the permissions, roles and \
         Unix users of its creator; `mezzo whoami` shows yours"
    )]
    LoginTooWide,
    #[error(
        "the masters do not know this login, which has ended or is newer than a restored backup; \
         {NEW_LOGIN}"
    )]
    LoginUnknown,
    #[error("the login has expired; {NEW_LOGIN}")]
    LoginExpired,
    #[error("the login was revoked, or its owner was removed; {NEW_LOGIN}")]
    LoginRevoked,
    #[error(
        "the login's owner '{0}' no longer has the login's roles or Unix users; give them back with \
         `mezzo users add`, or {NEW_LOGIN}"
    )]
    LoginSuspended(String),
    /// The caller may repeat its request with this text.
    #[error("{0}")]
    Harm(String),
    #[error("the key belongs to another user; generate a new key")]
    KeyOfOtherUser,
    #[error(
        "this machine has already joined as '{0}'; use that name, or run `mezzo cluster readdress` \
         if its address has changed; `mezzo cluster rm {0}` would end its tasks and give up its \
         persistent volumes"
    )]
    KeyTaken(String),
    #[error(
        "the name or address '{name}' belongs to the machine '{owner}'; if that machine has a new \
         address, run `mezzo cluster readdress` there first; otherwise use another name or address, \
         or run `mezzo cluster rm {owner}` if this machine replaces it, which ends the tasks of \
         '{owner}' and gives up its persistent volumes"
    )]
    NameTaken { name: String, owner: String },
    #[error(
        "the address {address} still belongs to the machine that the cluster knows as '{owner}'; \
         run `mezzo cluster readdress` on that machine too; only if it is lost for ever, run \
         `mezzo cluster rm {owner}`, which gives up its persistent volumes"
    )]
    AddressTaken { address: String, owner: String },
    #[error("a machine that has joined cannot get the new name '{0}'; omit --hostname")]
    NewName(String),
    #[error(
        "the machine with these keys still runs at {0}; if that is this machine, stop its daemons, \
         and try again; {COPY}"
    )]
    StillRunning(String),
    #[error(
        "the machine with this agent's key has moved to {0}; if that is this machine, run `mezzo \
         cluster readdress`; {COPY}"
    )]
    Moved(String),
    #[error(
        "other machines cannot reach an agent at '{host}', because {address} is a loopback, \
         link-local or other special address; pass another --ip or --hostname"
    )]
    NotRoutable { host: String, address: IpAddr },
    #[error(
        "the masters cannot verify that '{host}' belongs to this machine, which connects from \
         {peer}. If NAT separates the machines, {WIREGUARD}. Otherwise correct --ip or \
         --hostname, or join with a token from `mezzo cluster token create agent --addresses \
         {network}`"
    )]
    Unproven { host: String, network: IpNet, peer: IpAddr },
    #[error(
        "the masters cannot reach this machine at {ip}, where routers and other agents would \
         connect to its tasks; it connects from {peer}. If NAT separates the machines, \
         {WIREGUARD}. Otherwise open TCP port 5051 to the masters, or pass --skip-address-check \
         if routers and agents do reach {ip}"
    )]
    Unreachable { ip: IpAddr, peer: IpAddr },
    #[error(
        "the agent announces '{host:.HOST_CHARS_MAX$}', which is neither a routable host in its \
         certificate nor the source of its connection ({peer}); remove MEZZO_ADVERTISE_IP, and set \
         MEZZO_IP and MEZZO_HOSTNAME to the values with which the machine joined"
    )]
    NotCertified { host: String, peer: IpAddr },
    #[error(
        "the cluster network {range} overlaps this machine's route to {route}; remove the route, \
         choose another range with `mezzo cluster network set --range CIDR`, or pass \
         --ignore-routes if the machine needs no host in {range}"
    )]
    RouteOverlap { range: ClusterRange, route: String },
    #[error("no {kind} matches '{name}'; `mezzo {command} ls` lists them")]
    NotFound { kind: &'static str, name: String, command: &'static str },
    #[error("the limit of {max} {items} is reached")]
    Limit { items: &'static str, max: usize },
    #[error("'{0}' runs the leading master; run `mezzo master hand-over` first")]
    IsLeader(String),
    #[error("this machine runs the last voting master; add another master first")]
    LastMaster,
    #[error(
        "the cluster would lose its quorum, because only {live} of the other {remaining} masters \
         can vote now; start the masters that `mezzo masters` shows as silent, or remove their \
         machines permanently with `mezzo cluster rm`"
    )]
    NoQuorum { live: usize, remaining: usize },
    #[error(
        "agent {0} is still connected from the machine with these keys; stop that agent, or, {COPY}"
    )]
    AgentConnected(String),
    #[error("the master has not left the Raft group yet; check `mezzo masters`, and try again")]
    StillInGroup,
    #[error("the masters were restored, and need this daemon's roster first")]
    RosterNeeded,
    #[error("the roster has no valid seal of this cluster's masters")]
    RosterForged,
    #[error("this master is no longer the leader; try again")]
    NoLeader,
    #[error("could not access the masters' replicated state")]
    Store(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl IntoResponse for AuthorityError {
    fn into_response(self) -> Response {
        use AuthorityError::*;
        let status = match self {
            Json(_) | Enrollment(_) | Name(_) | LoginName(_) | InvalidKeys | InvalidTtl(_) => {
                StatusCode::BAD_REQUEST
            }
            TokenUnknown | TokenExpired | TokenRevoked | TokenUsed | TokenKind(_) | Denied(_) => {
                StatusCode::FORBIDDEN
            }
            TokenBeforeRestore => StatusCode::FORBIDDEN,
            RosterNeeded => StatusCode::PRECONDITION_REQUIRED,
            Harm(_) => StatusCode::PRECONDITION_FAILED,
            RosterForged => StatusCode::BAD_REQUEST,
            LoginTooWide | LoginUnknown | LoginExpired | LoginRevoked | LoginSuspended(_) => {
                StatusCode::FORBIDDEN
            }
            NotRoutable { .. } | Unproven { .. } | NotCertified { .. } => StatusCode::FORBIDDEN,
            NotManaged | UnknownEndpoint | NotFound { .. } => StatusCode::NOT_FOUND,
            AddressTaken { .. } => StatusCode::LOCKED,
            KeyTaken(_)
            | NewName(_)
            | Moved(_)
            | NameTaken { .. }
            | Unreachable { .. }
            | RouteOverlap { .. }
            | Limit { .. }
            | IsLeader(_)
            | LastMaster
            | NoQuorum { .. } => StatusCode::CONFLICT,
            KeyRevoked | KeyUnknown | KeyOfOtherUser => StatusCode::GONE,
            AgentConnected(_) | StillRunning(_) | StillInGroup | NoLeader | Store(_) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
        };
        (status, format!("{}\n", chain(&self))).into_response()
    }
}

pub(crate) type Result<T> = std::result::Result<T, AuthorityError>;

/// Checks that there is room for one more item.
pub(crate) fn below(max: usize, items: &'static str, count: usize) -> Result<()> {
    if count >= max {
        return Err(AuthorityError::Limit { items, max });
    }
    Ok(())
}
