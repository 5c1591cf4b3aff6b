//! The records in memory, without I/O.
//!
//! A method that decides a request changes nothing. It returns [`Change`]s, which the caller
//! commits and then passes to [`Records::apply`]. The argument `now` is the time since 1970.

mod ci_login;
mod departures;
mod joins;
mod logins;
mod removals;
mod restore;
#[cfg(test)]
mod tests;
mod tokens;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use mezzo_access::{Cutoff, Fingerprint, Roster};
use mezzo_authorization::Grant;
use mezzo_enrollment::{Holder, Machine, Member, Subject, User, check_user_name};
use serde::{Deserialize, Serialize};

pub(crate) use self::ci_login::CiLogin;
pub(crate) use self::logins::Logins;
pub(crate) use self::restore::Restore;
use self::tokens::TokenRecord;
use crate::error::{AuthorityError, Result, below};
use crate::{AgentClaim, Evidence};

/// Maximum number of users. Every daemon has a copy of their permissions.
const USERS_MAX: usize = 10_000;

/// The new value of a record; `None` deletes it. The JSON is on disk, so later versions must be
/// able to read it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Change {
    Token(String, Option<TokenRecord>),
    Machine(String, Option<Member>),
    User(String, Option<User>),
    CiLogin(Fingerprint, Option<CiLogin>),
    RevokedKey(Fingerprint, Option<u64>),
    Cutoff(String, Option<Cutoff>),
    Restore(Restore),
}

impl Change {
    /// Returns the record's key in the store, and whether the record exists after the change.
    pub(crate) fn target(&self) -> (String, bool) {
        match self {
            Self::Token(id, value) => (format!("token/{id}"), value.is_some()),
            Self::Machine(name, value) => (format!("machine/{name}"), value.is_some()),
            Self::User(name, value) => (format!("user/{name}"), value.is_some()),
            Self::CiLogin(digest, value) => (format!("ci/{digest}"), value.is_some()),
            Self::RevokedKey(key, value) => (format!("revoked/{key}"), value.is_some()),
            Self::Cutoff(name, value) => (format!("cutoff/{name}"), value.is_some()),
            Self::Restore(_) => ("restore".to_owned(), true),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Records {
    certificate_lifetime: Duration,
    tokens: BTreeMap<String, TokenRecord>,
    machines: BTreeMap<String, Member>,
    users: BTreeMap<String, User>,
    /// The CI logins, by the digest of their secret.
    ci_logins: BTreeMap<Fingerprint, CiLogin>,
    /// The stored part of [`Logins::roster`].
    roster: Roster,
    /// The last restore of the masters.
    restore: Option<Restore>,
    /// The version of the last write in the key-value store.
    version: u64,
    /// The owner of each key of `machines` and `users`.
    subjects: HashMap<Fingerprint, Subject>,
    /// The name of the machine that has each name or host.
    name_owners: HashMap<String, String>,
    /// The name of each machine, by the name in its principals.
    principal_owners: HashMap<String, String>,
}

impl Records {
    pub(crate) fn new(certificate_lifetime: Duration) -> Self {
        Self { certificate_lifetime, ..Self::default() }
    }

    pub(crate) fn roster(&self) -> &Roster {
        &self.roster
    }

    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Notes that the records include the write with this `version`.
    pub(crate) fn advance_to(&mut self, version: u64) {
        self.version = self.version.max(version);
    }

    pub(crate) fn restore(&self) -> Option<&Restore> {
        self.restore.as_ref()
    }

    /// Returns the id of the last restore, or 0. A token works only while this id is
    /// unchanged.
    fn restore_id(&self) -> u64 {
        self.restore.as_ref().map_or(0, Restore::id)
    }

    pub(crate) fn set_masters(&mut self, masters: Vec<String>) {
        self.roster.masters = masters;
    }

    pub(crate) fn machines(&self) -> Vec<&Member> {
        self.machines.values().collect()
    }

    pub(crate) fn users(&self) -> Vec<&User> {
        self.users.values().collect()
    }

    /// Finds a machine by its name or any of its hosts.
    pub(crate) fn machine(&self, name: &str) -> Result<&Member> {
        let owner = self.name_owners.get(&Machine::canonical_host(name)?);
        let member = owner.and_then(|owner| self.machines.get(owner));
        member.ok_or_else(|| not_found("machine", name, "cluster"))
    }

    /// Finds a machine by the `name` in its principals.
    pub(crate) fn machine_of_principal(&self, name: &str) -> Option<&Member> {
        self.machines.get(self.principal_owners.get(name)?)
    }

    pub(crate) fn user(&self, name: &str) -> Result<&User> {
        self.users.get(name).ok_or_else(|| not_found("user", name, "users"))
    }

    /// Returns the grant of a principal that may own CI logins: a user, or root on a master.
    fn grant_of_owner(&self, principal: &str) -> Option<Grant> {
        let Some((_, machine)) = principal.split_once('/') else {
            return self.users.get(principal).map(|user| user.grant.clone());
        };
        let has_admin = self.machine_of_principal(machine)?.keys.contains_key(&Holder::Admin);
        (has_admin && principal == Holder::Admin.principal(machine)).then(Grant::admin)
    }

    /// Returns the owner of a key that may get a certificate.
    pub(crate) fn subject(&self, key: Fingerprint) -> Result<&Subject> {
        self.check_not_revoked(key)?;
        self.subjects.get(&key).ok_or(AuthorityError::KeyUnknown)
    }

    /// Checks the host name and the address of an agent. Returns the address that must replace the
    /// claimed address, if any.
    pub(crate) fn check_agent(
        &self,
        principal: Option<&str>,
        claim: AgentClaim<'_>,
        evidence: &Evidence,
    ) -> Result<Option<IpAddr>> {
        let check = |host: &str| self.check_agent_host(principal, host, evidence);
        check(claim.hostname)?;
        let Err(error) = check(claim.ip) else { return Ok(None) };

        // A returning agent may have stored any address, and a refusal would cost it its tasks.
        // The source is the second choice, because it may be a NAT gateway.
        let replacement: IpAddr = claim.hostname.parse().unwrap_or(evidence.source());
        if claim.is_returning && check(&replacement.to_string()).is_ok() {
            return Ok(Some(replacement));
        }
        Err(error)
    }

    fn check_agent_host(
        &self,
        principal: Option<&str>,
        host: &str,
        evidence: &Evidence,
    ) -> Result<()> {
        let is_own =
            |member: &&Member| principal == Some(&Holder::Agent.principal(member.principal_name()));
        if let Ok(other) = self.machine(host)
            && !is_own(&other)
        {
            let owner = other.machine.name.clone();
            return Err(AuthorityError::NameTaken { name: host.to_owned(), owner });
        }

        // An agent has no record if its machine is newer than a restored backup, or if an operator
        // has issued its credential. A token leads to neither case.
        let own = principal
            .and_then(|name| self.machine_of_principal(name.split_once('/')?.1))
            .filter(is_own);
        let canonical = Machine::canonical_host(host).unwrap_or_default();
        let is_certified = own.is_none_or(|own| own.machine.hosts.contains(&canonical));

        // Two copies of a disk would otherwise take the agent's id from each other for ever.
        if let Some(own) = own
            && own.moved_ms.is_some()
            && !is_certified
        {
            return Err(AuthorityError::Moved(own.machine.name.clone()));
        }

        let is_accepted = match canonical.parse() {
            Ok(address) => evidence.allows(address) && (is_certified || evidence.proves(address)),
            Err(_) => is_certified,
        };
        if !is_accepted {
            let peer = evidence.source();
            return Err(AuthorityError::NotCertified { host: host.to_owned(), peer });
        }
        Ok(())
    }

    pub(crate) fn put_user(
        &self,
        now: Duration,
        name: String,
        grant: Grant,
    ) -> Result<Vec<Change>> {
        check_user_name(&name)?;
        if let Some(user) = self.users.get(&name) {
            // A request for another token repeats the grant, which may be outdated after a restore.
            let grant_version = if grant == user.grant { user.grant_version } else { self.version };
            let user = User { grant, grant_version, ..user.clone() };
            return Ok(vec![Change::User(name, Some(user))]);
        }
        below(USERS_MAX, "users", self.users.len())?;
        let added_again_ms = Some(now.as_millis() as u64);
        let cutoff =
            self.roster.cutoffs.get(&name).map(|cutoff| Cutoff { added_again_ms, ..*cutoff });
        let user = User {
            name: name.clone(),
            grant,
            keys: BTreeSet::new(),
            added: now.as_secs(),
            origins: BTreeMap::new(),
            grant_version: self.version,
        };
        Ok(vec![Change::User(name.clone(), Some(user)), Change::Cutoff(name, cutoff)])
    }

    pub(crate) fn apply(&mut self, change: Change) {
        match change {
            Change::Token(id, token) => set(&mut self.tokens, id, token),
            Change::Machine(name, member) => self.set_machine(name, member),
            Change::User(name, user) => self.set_user(name, user),
            Change::CiLogin(digest, login) => set(&mut self.ci_logins, digest, login),
            Change::RevokedKey(key, until) => set(&mut self.roster.revoked_keys, key, until),
            Change::Cutoff(name, cutoff) => set(&mut self.roster.cutoffs, name, cutoff),
            Change::Restore(restore) => self.restore = Some(restore),
        }
    }

    fn set_machine(&mut self, name: String, member: Option<Member>) {
        if let Some(old) = self.machines.get(&name) {
            self.principal_owners.remove(old.principal_name());
            for key in old.keys.values() {
                self.subjects.remove(key);
            }
            for name in old.machine.all_names() {
                self.name_owners.remove(name);
            }
        }

        if let Some(new) = &member {
            let Member { machine, keys, .. } = new;
            self.principal_owners.insert(new.principal_name().to_owned(), name.clone());
            self.subjects.extend(keys.iter().map(|(holder, key)| (*key, new.subject(*holder))));
            self.name_owners.extend(machine.all_names().map(|host| (host.clone(), name.clone())));
        }
        set(&mut self.machines, name, member);
    }

    fn set_user(&mut self, name: String, user: Option<User>) {
        if let Some(old) = self.users.get(&name) {
            for key in &old.keys {
                self.subjects.remove(key);
            }
        }

        if let Some(user) = &user {
            let subject = Subject { holder: Holder::User, name: name.clone(), hosts: Vec::new() };
            self.subjects.extend(user.keys.iter().map(|key| (*key, subject.clone())));
        }
        set(&mut self.roster.users, name.clone(), user.as_ref().map(|user| user.grant.clone()));
        set(&mut self.users, name, user);
    }

    fn check_not_revoked(&self, key: Fingerprint) -> Result<()> {
        if self.roster.revoked_keys.contains_key(&key) {
            return Err(AuthorityError::KeyRevoked);
        }
        Ok(())
    }
}

fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

fn not_found(kind: &'static str, name: &str, command: &'static str) -> AuthorityError {
    AuthorityError::NotFound { kind, name: name.to_owned(), command }
}
