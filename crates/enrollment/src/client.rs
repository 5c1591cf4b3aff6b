//! The calls of administrators and users.

use std::time::Duration;

use ipnet::IpNet;
use mezzo_access::Identity;
use mezzo_authorization::Grant;

use crate::api::{ADMIN_PATH, Call, LOGINS_PATH, LoginCall, WHOAMI_PATH};
use crate::transport::{Transport, Trust};
use crate::{Account, EnrollmentError, Login, Member, NewCiLogin, Purpose, Token, TokenInfo, User};

type Result<T> = std::result::Result<T, EnrollmentError>;

/// Manages tokens, users and machines. Each call finds the leader, and waits for an election.
#[derive(Debug)]
pub struct Client(Transport);

/// # Errors
/// All calls fail if no leader is reachable, and all but the calls about the caller's own account
/// and logins need an administrator.
impl Client {
    /// Creates a client. `master` has the format of `--master`.
    pub fn new(identity: Identity, master: &str) -> Result<Self> {
        Transport::new(Trust::Identity(identity), master).map(Self)
    }

    /// Creates a token that expires after `ttl`. The masters cannot show its secret again.
    /// `addresses` become [`TokenInfo::addresses`].
    pub async fn create_token(
        &self,
        purpose: Purpose,
        ttl: Duration,
        addresses: Vec<IpNet>,
    ) -> Result<(Token, TokenInfo)> {
        let call = Call::CreateToken { purpose, ttl_secs: ttl.as_secs(), addresses };
        self.0.call(ADMIN_PATH, &call).await
    }

    /// Returns the tokens that can still be used.
    pub async fn tokens(&self) -> Result<Vec<TokenInfo>> {
        self.0.call(ADMIN_PATH, &Call::ListTokens).await
    }

    /// Revokes a token. Machines and users that have used it stay in the cluster.
    pub async fn revoke_token(&self, id: &str) -> Result<()> {
        self.0.call(ADMIN_PATH, &Call::RevokeToken { id: id.to_owned() }).await
    }

    /// Adds a user, or replaces the permissions of an existing user.
    ///
    /// A change that takes rights from CI logins fails, unless `accepted_harm` repeats the
    /// [harm](crate::EnrollmentError::harm) of that failure.
    pub async fn put_user(
        &self,
        name: &str,
        grant: Grant,
        accepted_harm: Option<String>,
    ) -> Result<()> {
        self.0
            .call(ADMIN_PATH, &Call::PutUser { name: name.to_owned(), grant, accepted_harm })
            .await
    }

    pub async fn users(&self) -> Result<Vec<User>> {
        self.0.call(ADMIN_PATH, &Call::ListUsers).await
    }

    /// Revokes a user's keys, tokens and sessions, and closes the user's connections.
    /// `accepted_harm` is as in [`put_user`](Self::put_user).
    pub async fn remove_user(&self, name: &str, accepted_harm: Option<String>) -> Result<()> {
        self.0.call(ADMIN_PATH, &Call::RemoveUser { name: name.to_owned(), accepted_harm }).await
    }

    pub async fn whoami(&self) -> Result<Account> {
        self.0.call(WHOAMI_PATH, &()).await
    }

    /// Creates a CI login that belongs to the caller. The masters cannot show its secret again.
    pub async fn create_ci_login(&self, login: NewCiLogin) -> Result<(Token, Login)> {
        self.0.call(LOGINS_PATH, &LoginCall::CreateCiLogin(login)).await
    }

    /// Returns the caller's logins, or all logins for an administrator.
    pub async fn logins(&self) -> Result<Vec<Login>> {
        self.0.call(LOGINS_PATH, &LoginCall::ListLogins).await
    }

    /// Revokes a login, closes its connections, and returns that login.
    pub async fn revoke_login(&self, id: &str) -> Result<Login> {
        self.0.call(LOGINS_PATH, &LoginCall::RevokeLogin { id: id.to_owned() }).await
    }

    pub async fn machines(&self) -> Result<Vec<Member>> {
        self.0.call(ADMIN_PATH, &Call::ListMachines).await
    }

    /// Returns the ids of a machine's agents that are not gone.
    pub async fn agents_of(&self, machine: &str) -> Result<Vec<String>> {
        self.0.call(ADMIN_PATH, &Call::ListAgents { machine: machine.to_owned() }).await
    }

    /// Revokes the keys of the machine with this name or host, and closes its connections. A master
    /// first leaves the Raft group. The leader refuses to remove its own machine.
    pub async fn remove_machine(&self, name: &str) -> Result<Member> {
        self.0.call(ADMIN_PATH, &Call::RemoveMachine { name: name.to_owned() }).await
    }

    /// Gives access to the users of a restored backup, without the report of a surviving machine.
    pub async fn admit_users(&self) -> Result<()> {
        self.0.call(ADMIN_PATH, &Call::AdmitUsers).await
    }

    /// Refuses the certificates of a machine that is newer than a restored backup, and that
    /// [`machines`](Self::machines) therefore lacks. Fails if no such machine can exist.
    pub async fn lock_out_machine(&self, name: &str) -> Result<()> {
        self.0.call(ADMIN_PATH, &Call::LockOutMachine { name: name.to_owned() }).await
    }
}
