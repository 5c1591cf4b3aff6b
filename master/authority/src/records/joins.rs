//! Admits machines and users. The caller has proved that it holds all keys of a request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_access::Fingerprint;
use mezzo_enrollment::{Holder, Machine, Member, Origin, Purpose, Secret, TokenKind};

use super::removals::own_principals;
use super::{Change, Records};
use crate::Evidence;
use crate::error::{AuthorityError, Result, below};

/// Maximum number of machines, which limits the records that a stolen agent token can create. With
/// very long names, fewer machines fill the 256 MiB for all records, so a leaked token must be
/// revoked at once.
const MACHINES_MAX: usize = 100_000;
/// Maximum number of a user's keys. Removing the user adds each key to every daemon's roster. Each
/// computer has a key, and `mezzo logins revoke` makes room.
const LOGINS_MAX: usize = 100;

type Keys = BTreeMap<Holder, Fingerprint>;

impl Records {
    /// Adds a machine, or adds keys and hosts to the caller's machine. A request that adds nothing
    /// also works with a token that is no longer valid.
    pub(crate) fn join(
        &self,
        now: Duration,
        secret: &Secret,
        machine: &Machine,
        keys: &Keys,
        evidence: &Evidence,
    ) -> Result<Vec<Change>> {
        let machine = machine.normalized()?;
        let own = self.own_member(&machine.name, keys)?;

        // Check a repeated join too: a signing request can be replayed, and a master's response
        // contains the CA's key.
        let token = self.token(secret)?;
        let kind = token.info.purpose.kind();
        // An agent's key identifies its machine when a router is added, and the other way round.
        let identifies_machine =
            |holder| own.is_some_and(|own| !own.is_master() && own.keys.contains_key(holder));
        let is_admitted =
            keys.keys().all(|holder| kind.admits(*holder) || identifies_machine(holder));
        if kind == TokenKind::User || !is_admitted {
            return Err(AuthorityError::TokenKind(kind));
        }

        let used = token.redeem(now, self, &Vec::from_iter(keys.values().copied()));
        let mut member = Member::new(machine, keys.clone(), now);
        if let Some(own) = own {
            // Keep the earlier hosts reserved, because certificates that contain them are still
            // valid.
            member.machine.hosts.extend(own.machine.hosts.clone());
            member.keys.extend(&own.keys);
            member =
                Member { machine: member.machine.normalized()?, keys: member.keys, ..own.clone() };
            if member == *own {
                return Ok(used.into_iter().flatten().collect());
            }
        } else {
            member.alias = self.alias_for(&member.machine.name);
        }

        let used = used?;
        // A master gets the CA's key, with which it could certify any host.
        if kind != TokenKind::Master {
            let certified = own.map(agent_hosts).unwrap_or_default();
            for host in agent_hosts(&member).iter().filter(|host| !certified.contains(host)) {
                evidence.check_new_host(host, &token.info.addresses)?;
            }
        }

        self.check_names_free(&member.machine, own)?;
        below(MACHINES_MAX, "machines", self.machines.len())?;
        Ok(used.into_iter().chain(self.put_machine(now, member)).collect())
    }

    /// Adds a key to the user that the token names.
    pub(crate) fn log_in(
        &self,
        now: Duration,
        secret: &Secret,
        keys: &Keys,
        evidence: &Evidence,
    ) -> Result<Vec<Change>> {
        let token = self.token(secret)?;
        let (Purpose::User(name), Some(&key), 1) =
            (&token.info.purpose, keys.get(&Holder::User), keys.len())
        else {
            return Err(AuthorityError::TokenKind(token.info.purpose.kind()));
        };

        let used = token.redeem(now, self, &[key]);
        if self.user(name).is_ok_and(|user| user.keys.contains(&key)) {
            // The caller is already logged in. Use up a fresh token anyway, because its owner takes
            // it for used.
            return Ok(used.into_iter().flatten().collect());
        }

        let used = used?;
        let mut user = self.user(name)?.clone();
        self.check_not_revoked(key)?;
        if self.subjects.contains_key(&key) {
            return Err(AuthorityError::KeyOfOtherUser);
        }
        below(LOGINS_MAX, "logins of one user", user.keys.len())?;

        user.keys.insert(key);
        user.origins.insert(key, Origin { time: now.as_secs(), address: evidence.source() });
        Ok(used.into_iter().chain([Change::User(name.clone(), Some(user))]).collect())
    }

    /// Records the leader's own machine, which is missing after `mezzo cluster init` and may be
    /// missing after a restore.
    pub(crate) fn adopt(&self, now: Duration, member: &Member) -> Vec<Change> {
        let is_new = matches!(self.own_member(&member.machine.name, &member.keys), Ok(None))
            && self.check_names_free(&member.machine, None).is_ok();
        if is_new { self.put_machine(now, member.clone()) } else { Vec::new() }
    }

    /// Returns another name for the principals of a new machine, if a machine that has moved away
    /// from the address `name` still has these principals.
    fn alias_for(&self, name: &str) -> Option<String> {
        self.machine_of_principal(name)?;
        let mut aliases = (2..=MACHINES_MAX).map(|number| format!("{name}@{number}"));
        aliases.find(|alias| self.machine_of_principal(alias).is_none())
    }

    /// Stores a machine. If a machine with that name was removed, allows new sessions of its
    /// principals.
    fn put_machine(&self, now: Duration, member: Member) -> Vec<Change> {
        let mut changes = Vec::from_iter(own_principals(&member).filter_map(|principal| {
            let mut cutoff = *self.roster.cutoffs.get(&principal)?;
            cutoff.added_again_ms.get_or_insert(now.as_millis() as u64);
            Some(Change::Cutoff(principal, Some(cutoff)))
        }));
        changes.push(Change::Machine(member.machine.name.clone(), Some(member)));
        changes
    }

    /// Returns the record with this name, if the caller holds any of its keys.
    fn own_member(&self, name: &str, keys: &Keys) -> Result<Option<&Member>> {
        if keys.is_empty() || BTreeSet::from_iter(keys.values()).len() < keys.len() {
            return Err(AuthorityError::InvalidKeys);
        }
        for key in keys.values() {
            self.check_not_revoked(*key)?;
        }

        let mut own = None;
        for (holder, key) in keys {
            if let Some(subject) = self.subjects.get(key) {
                own = self.machines.get(name).filter(|member| member.keys.get(holder) == Some(key));
                let owner = self.principal_owners.get(&subject.name).unwrap_or(&subject.name);
                own.ok_or_else(|| AuthorityError::KeyTaken(owner.clone()))?;
            }
        }

        // A caller with a different key for the same daemon counts as another machine.
        let replaces_key = |own: &Member| {
            keys.iter().any(|(holder, key)| own.keys.get(holder).is_some_and(|old| old != key))
        };
        Ok(own.filter(|own| !replaces_key(own)))
    }

    fn check_names_free(&self, machine: &Machine, own: Option<&Member>) -> Result<()> {
        for name in machine.all_names() {
            if let Some(owner) = self.name_owners.get(name)
                && own.is_none_or(|own| own.machine.name != *owner)
            {
                return Err(AuthorityError::NameTaken { name: name.clone(), owner: owner.clone() });
            }
        }
        Ok(())
    }
}

/// Returns the hosts in the certificate of a machine's agent. A router's certificate has no hosts.
fn agent_hosts(member: &Member) -> &[String] {
    if member.keys.contains_key(&Holder::Agent) { &member.machine.hosts } else { &[] }
}
