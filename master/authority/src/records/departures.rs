//! Removals that need no administrator: a machine leaves, or a new machine replaces a machine that
//! is gone.

use std::time::Duration;

use mezzo_access::Fingerprint;
use mezzo_enrollment::{Machine, Member};

use super::{Change, Records};
use crate::Agents;
use crate::error::{AuthorityError, Result, below};

/// Number of revocations above which only administrators can add more. Every daemon has a copy, and
/// a stolen agent token can join and leave endlessly.
const REVOCATIONS_MAX: usize = 100_000;
/// Maximum number of machines that [`Records::note_gone`] changes, so that the changes fit into one
/// commit.
const NOTES_MAX: usize = 1000;

impl Records {
    /// Returns the machine that the holder of `key` may remove.
    pub(crate) fn leaving_machine(&self, key: Fingerprint) -> Result<&Member> {
        let subject = self.subject(key)?;
        let member = self.machine_of_principal(&subject.name);
        let member = member.filter(|member| member.main_holder() == Some(subject.holder));
        member.ok_or(AuthorityError::Denied(
            "a machine's master, or else its agent, or else its router, may remove that machine",
        ))
    }

    /// Removes `members`, and deletes obsolete revocations.
    pub(crate) fn depart(&self, now: Duration, members: &[&Member]) -> Result<Vec<Change>> {
        let current = self.roster.revoked_keys.values().filter(|until| **until >= now.as_secs());
        below(REVOCATIONS_MAX, "revoked keys", current.count())?;
        let mut changes = self.prune(now);
        changes.extend(members.iter().flat_map(|member| self.remove_machine(now, member)));
        Ok(changes)
    }

    /// Returns the machines that have a name of `machine`. Fails unless all these machines are
    /// gone.
    pub(crate) fn gone_owners(&self, machine: &Machine, agents: &Agents) -> Result<Vec<&Member>> {
        let mut owners = Vec::new();
        for name in machine.all_names() {
            let Ok(owner) = self.machine(name) else { continue };
            if !agents.is_replaceable(owner) {
                let owner = owner.machine.name.clone();
                return Err(AuthorityError::NameTaken { name: name.clone(), owner });
            }
            if !owners.contains(&owner) {
                owners.push(owner);
            }
        }
        Ok(owners)
    }

    /// Records which machines are gone, because the registry forgets gone agents after some time.
    pub(crate) fn note_gone(&self, agents: &Agents) -> Vec<Change> {
        let members = self.machines.values();
        let changed = members.filter(|member| member.is_gone != agents.is_replaceable(member));
        changed.take(NOTES_MAX).map(|member| set_gone(member, !member.is_gone)).collect()
    }

    /// Records that an agent registers with `host`, so its machine is not gone.
    pub(crate) fn note_registration(&self, host: &str) -> Option<Change> {
        let member = self.machine(host).ok()?;
        member.is_gone.then(|| set_gone(member, false))
    }
}

fn set_gone(member: &Member, is_gone: bool) -> Change {
    Change::Machine(member.machine.name.clone(), Some(Member { is_gone, ..member.clone() }))
}
