//! The masters' API: `POST` with JSON. A refusal has a plain-text reason. Times are in seconds
//! since 1970.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use ipnet::IpNet;
use mezzo_access::{Fingerprint, Roster};
use mezzo_authorization::Grant;
use serde::{Deserialize, Serialize};

use crate::{Holder, Machine, Secret, Subject, TokenKind};

/// The accepted lifetimes of tokens and of logins for CI, in seconds.
pub const TTL_SECS: RangeInclusive<u64> = 1..=365 * 24 * 3600;

/// The prefix of all paths.
pub const PREFIX: &str = "/cluster/v1";
/// Answers a [`JoinRequest`] with a [`JoinResponse`], or with 410 (Gone) if the caller must
/// generate new keys.
pub const JOIN_PATH: &str = "/cluster/v1/join";
/// Answers a [`SigningRequest`] of an enrolled key with a [`Renewal`]. The caller needs no valid
/// certificate.
pub const RENEW_PATH: &str = "/cluster/v1/renew";
/// Executes a [`LeaveRequest`], or answers 410 (Gone) if the machine is no member. The caller needs
/// no valid certificate.
pub const LEAVE_PATH: &str = "/cluster/v1/leave";
/// Answers a [`MoveRequest`] with a [`JoinResponse`], with 410 (Gone) if the machine is no member,
/// or with 423 (Locked) while another machine has the address. The caller needs no valid
/// certificate.
pub const MOVE_PATH: &str = "/cluster/v1/move";
/// Streams a line with the [`Roster`] to a daemon, at once and after each change. The request is
/// the version of the daemon's roster, or null. A restored master that needs that roster answers
/// 428 (Precondition Required).
pub const ROSTER_PATH: &str = "/cluster/v1/roster";
/// Takes a daemon's [`Roster`], so that a restored master repeats the removals that its backup
/// lacks.
pub const REPORT_PATH: &str = "/cluster/v1/roster/report";
/// Executes an administrator's [`Call`].
pub const ADMIN_PATH: &str = "/cluster/v1/admin";
/// Executes a [`LoginCall`].
pub const LOGINS_PATH: &str = "/cluster/v1/logins";
/// Answers a [`CiRequest`] with a [`CiResponse`]. The caller needs no certificate.
pub const CI_PATH: &str = "/cluster/v1/ci";
/// Returns the caller's [`Account`], also in a cluster that does not manage its certificates.
pub const WHOAMI_PATH: &str = "/cluster/v1/whoami";

/// Interval of the empty lines in the roster's stream, without which a daemon would not notice a
/// frozen leader.
pub const HEARTBEAT: Duration = Duration::from_secs(5);

/// Interval at which a machine repeats a [`MoveRequest`] for the address of another machine.
pub const MOVE_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// A certificate signing request (PKCS #10) in PEM format. Its signature proves that the sender has
/// the private key.
#[derive(Clone, Serialize, Deserialize)]
pub struct SigningRequest(pub String);

#[derive(Serialize, Deserialize)]
pub struct JoinRequest {
    pub secret: Secret,
    /// `None` for a user's login.
    pub machine: Option<Machine>,
    pub requests: BTreeMap<Holder, SigningRequest>,
    #[serde(flatten)]
    pub checks: Checks,
}

/// The parts of a machine's network that the leader checks, so that the machine can serve.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Checks {
    /// The destinations of the machine's routes, which must not overlap the cluster network.
    pub routes: Vec<String>,
    /// The address of the machine's agent and tasks, which the leader must reach.
    pub agent_ip: Option<IpAddr>,
}

/// Certificates and keys are in PEM format.
#[derive(Serialize, Deserialize)]
pub struct JoinResponse {
    pub ca: String,
    /// Only for a master.
    pub ca_key: Option<String>,
    pub certificates: BTreeMap<Holder, (Subject, String)>,
    pub lifetime_secs: u64,
    /// A user gets only the masters.
    pub roster: Roster,
    /// Only for a machine.
    pub member: Option<Member>,
    /// The content of the leader's ACL file; only for a machine.
    pub acls: Option<String>,
    /// Only for a user.
    pub user: Option<User>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Renewal {
    pub certificate: String,
    pub masters: Vec<String>,
}

/// A machine's request to replace its addresses.
#[derive(Serialize, Deserialize)]
pub struct MoveRequest {
    /// The names after the move.
    pub machine: Machine,
    /// Includes the key of the [machine's main daemon](Member::main_holder).
    pub proofs: BTreeMap<Holder, SigningRequest>,
    /// A token that vouches for the addresses from which the machine does not connect.
    pub secret: Option<Secret>,
    pub checks: Checks,
}

/// A machine's request to remove itself.
#[derive(Serialize, Deserialize)]
pub struct LeaveRequest {
    /// Signed with the key of the [machine's main daemon](Member::main_holder).
    pub proof: SigningRequest,
    pub step: LeaveStep,
}

/// A step of leaving the cluster. Each step includes the earlier steps, and can be repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LeaveStep {
    /// Checks that the other masters have a quorum without this machine.
    Check,
    /// Removes the machine's master from the Raft group, which may need that master's vote.
    RemoveMaster,
    /// Marks the machine's stopped agent gone, and revokes the machine's keys.
    RemoveMachine,
}

/// An administrator's request. The methods of [`Client`](crate::Client) describe the calls and
/// their responses.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Call {
    CreateToken {
        purpose: Purpose,
        ttl_secs: u64,
        #[serde(default)]
        addresses: Vec<IpNet>,
    },
    ListTokens,
    RevokeToken {
        id: String,
    },
    PutUser {
        name: String,
        grant: Grant,
        #[serde(default)]
        accepted_harm: Option<String>,
    },
    ListUsers,
    /// A leader of 0.3 must not know this call's name, because it would ignore the harm.
    #[serde(rename = "delete_user", alias = "remove_user")]
    RemoveUser {
        name: String,
        #[serde(default)]
        accepted_harm: Option<String>,
    },
    AdmitUsers,
    ListMachines,
    ListAgents {
        machine: String,
    },
    RemoveMachine {
        name: String,
    },
    LockOutMachine {
        name: String,
    },
}

/// The members that a token admits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// Any number of agents.
    Agent,
    /// One master.
    Master,
    /// One router. A router can read the keys of all routes, so its token works only once.
    Router,
    /// One login of the user with this name.
    User(String),
}

impl Purpose {
    pub fn kind(&self) -> TokenKind {
        match self {
            Self::Agent => TokenKind::Agent,
            Self::Master => TokenKind::Master,
            Self::Router => TokenKind::Router,
            Self::User(_) => TokenKind::User,
        }
    }
}

/// A token without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenInfo {
    pub id: String,
    pub purpose: Purpose,
    pub expires: u64,
    /// The networks in which an agent may claim an address without connecting from that address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpNet>,
}

/// A machine that has joined.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub machine: Machine,
    pub keys: BTreeMap<Holder, Fingerprint>,
    pub joined: u64,
    /// The fraction of a second that `joined` omits.
    #[serde(default)]
    pub joined_subsec_ms: u32,
    /// True if the machine's agents were marked gone, and no agent has registered since.
    #[serde(default)]
    pub is_gone: bool,
    /// Overrides the machine's name in its principals, which must outlast a change of address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alias: Option<String>,
    /// Time of the last change of address, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_ms: Option<u64>,
}

impl Member {
    /// Creates the record of a machine that joins at `now`, the time since 1970.
    pub fn new(machine: Machine, keys: BTreeMap<Holder, Fingerprint>, now: Duration) -> Self {
        let joined = now.as_secs();
        let joined_subsec_ms = now.subsec_millis();
        Self {
            machine,
            keys,
            joined,
            joined_subsec_ms,
            is_gone: false,
            alias: None,
            moved_ms: None,
        }
    }

    /// Returns the name in the machine's principals, which never changes.
    pub fn principal_name(&self) -> &str {
        self.alias.as_ref().unwrap_or(&self.machine.name)
    }

    pub fn subject(&self, holder: Holder) -> Subject {
        Subject { name: self.principal_name().to_owned(), ..self.machine.subject(holder) }
    }

    /// Returns the time since 1970 at which the machine got its address, by its join or by a move.
    pub fn arrived_at(&self) -> Duration {
        if let Some(moved_ms) = self.moved_ms {
            return Duration::from_millis(moved_ms);
        }

        let fraction = Duration::from_millis(self.joined_subsec_ms.into());
        Duration::from_secs(self.joined).saturating_add(fraction)
    }

    pub fn is_master(&self) -> bool {
        self.keys.contains_key(&Holder::Master)
    }

    /// Returns the daemon that may remove the machine: its master, or else its agent, or else its
    /// router.
    pub fn main_holder(&self) -> Option<Holder> {
        let ranking = [Holder::Master, Holder::Agent, Holder::Router];
        ranking.into_iter().find(|holder| self.keys.contains_key(holder))
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct User {
    /// The user's principal.
    pub name: String,
    pub grant: Grant,
    /// One key for each login.
    pub keys: BTreeSet<Fingerprint>,
    pub added: u64,
    /// The origin of each key. Old records lack it.
    #[serde(default)]
    pub origins: BTreeMap<Fingerprint, Origin>,
    /// The version of the masters' records before the grant was set. After a restore, it shows
    /// whether a survivor's [`Roster`] is newer.
    #[serde(default)]
    pub grant_version: u64,
}

/// The creation of a login, by which people tell their logins apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    pub time: u64,
    /// The source of the request.
    pub address: IpAddr,
}

/// A request about the caller's own logins, or an administrator's request about any login. The
/// methods of [`Client`](crate::Client) describe the calls and their responses.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum LoginCall {
    CreateCiLogin(NewCiLogin),
    ListLogins,
    RevokeLogin { id: String },
}

/// The settings of a CI login.
#[derive(Debug, Serialize, Deserialize)]
pub struct NewCiLogin {
    /// Need not be unique, so that a login and its replacement can overlap.
    pub name: String,
    pub grant: Grant,
    pub ttl_secs: u64,
    /// True if a certificate lasts as long as the login, for a program that cannot renew it.
    #[serde(default)]
    pub long_lived: bool,
}

/// A CI login or the login of a user's computer, without its secret.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Login {
    pub id: String,
    /// The principal of the user.
    pub owner: String,
    /// Only for a CI login.
    pub name: Option<String>,
    /// The current rights; `None` while the owner lacks all rights of a CI login.
    pub grant: Option<Grant>,
    pub origin: Option<Origin>,
    /// Only for a CI login.
    pub expires: Option<u64>,
}

impl Login {
    pub fn is_for_ci(&self) -> bool {
        self.name.is_some()
    }
}

/// A CI login's request for the certificate of one command.
#[derive(Serialize, Deserialize)]
pub struct CiRequest {
    pub secret: Secret,
    pub request: SigningRequest,
}

/// Certificates are in PEM format.
#[derive(Serialize, Deserialize)]
pub struct CiResponse {
    pub ca: String,
    pub certificate: String,
    pub masters: Vec<String>,
    pub grant: Grant,
    pub expires: u64,
}

/// The caller, as the leading master sees it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Account {
    /// `None` for an anonymous caller.
    pub principal: Option<String>,
    /// `None` if only rules of the ACLs apply to the caller.
    pub grant: Option<Grant>,
}
