//! Changes of a machine's addresses, without I/O. The argument `now` is the time since 1970.
//!
//! A machine gives up an address only by its own request. A move to the address of another machine
//! therefore waits until that machine moves too, and machines that swap addresses move together.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ipnet::IpNet;
use mezzo_access::Fingerprint;
use mezzo_enrollment::api::MOVE_RETRY_INTERVAL;
use mezzo_enrollment::{Holder, Machine, Member};
use mezzo_proto::v1::master::MasterStatus;

use crate::error::{AuthorityError, Result, below};
use crate::records::{Change, Records};
use crate::{Agents, Evidence, Presence};

/// Time after which a waiting move lapses, because its command has stopped repeating it.
const WAIT_TIMEOUT: Duration = MOVE_RETRY_INTERVAL.saturating_mul(5);
/// Maximum number of waiting moves, so that their changes fit into one commit.
const WAITING_MAX: usize = 256;

/// A machine with new addresses that it has proved.
#[derive(Debug, Clone)]
pub(crate) struct Move {
    pub(crate) from: Member,
    pub(crate) to: Machine,
}

impl Move {
    /// Checks the request of the holder of `keys`. `vouched` are the networks of its token.
    pub(crate) fn verify(
        records: &Records,
        keys: &BTreeMap<Holder, Fingerprint>,
        wanted: &Machine,
        evidence: &Evidence,
        vouched: &[IpNet],
    ) -> Result<Self> {
        let from = owner_of(records, keys)?.clone();
        let is_name = |host: &&String| host.parse::<IpAddr>().is_err();

        // Names stay reserved, because certificates that contain them are still valid.
        let mut to = wanted.clone();
        to.hosts.push(to.name.clone());
        to.hosts.extend(from.machine.hosts.iter().filter(is_name).cloned());
        let to = to.normalized()?;

        for host in to.hosts.iter().filter(|host| !from.machine.hosts.contains(host)) {
            // A name that does not resolve needs no proof, so only a token may claim a name.
            if is_name(&host) {
                return Err(AuthorityError::NewName(host.clone()));
            }
            // A master has the CA's key, with which it could certify any host.
            if !from.is_master() {
                evidence.check_new_host(host, vouched)?;
            }
        }
        Ok(Self { from, to })
    }

    pub(crate) fn is_done(&self) -> bool {
        self.from.machine == self.to
    }

    /// Refuses a machine that still runs at its old address. The caller may be a copy of its disk.
    pub(crate) fn check_vacated(&self, agents: &Agents, masters: &[MasterStatus]) -> Result<()> {
        let old = &self.from.machine;
        let has_agent =
            agents.of(&self.from).iter().any(|(_, presence)| *presence == Presence::Connected);

        // The only master must already run at its new address, to answer this request.
        let is_only_master = matches!(masters, [only] if self.to.has_address(&only.address));
        let has_master = self.from.is_master()
            && !is_only_master
            && masters.iter().any(|master| master.active && old.has_address(&master.address));

        if has_agent || has_master {
            return Err(AuthorityError::StillRunning(old.name.clone()));
        }
        Ok(())
    }

    /// Returns the new `host:port` of a master, if this move changes it.
    pub(crate) fn new_address_of(&self, master: &MasterStatus) -> Option<String> {
        if !self.from.is_master() || !self.from.machine.has_address(&master.address) {
            return None;
        }
        let old: SocketAddr = master.address.parse().ok()?;
        Some(SocketAddr::new(self.to.name.parse().ok()?, old.port()).to_string())
    }

    /// Returns the changes that make all `moves` at once.
    pub(crate) fn changes(now: Duration, moves: &[Self]) -> Vec<Change> {
        // The deletions come first, because a record may take the name of another record.
        let mut changes = Vec::new();
        for Self { from, .. } in moves {
            changes.push(Change::Machine(from.machine.name.clone(), None));
        }

        for Self { from, to } in moves {
            let member = Member {
                machine: to.clone(),
                alias: Some(from.principal_name().to_owned()),
                moved_ms: Some(now.as_millis() as u64),
                is_gone: false,
                ..from.clone()
            };
            changes.push(Change::Machine(to.name.clone(), Some(member)));
        }
        changes
    }
}

/// Returns the machine that has all `keys`, if they include the key of its main daemon.
fn owner_of<'a>(records: &'a Records, keys: &BTreeMap<Holder, Fingerprint>) -> Result<&'a Member> {
    let first = keys.values().next().ok_or(AuthorityError::InvalidKeys)?;
    if let Some(member) = records.machine_of_principal(&records.subject(*first)?.name)
        && keys.iter().all(|(holder, key)| member.keys.get(holder) == Some(key))
        && member.main_holder().is_some_and(|holder| keys.contains_key(&holder))
    {
        return Ok(member);
    }
    Err(AuthorityError::Denied("the holder of a machine's keys may change its address"))
}

/// The moves that wait for the address of another machine.
#[derive(Debug, Default)]
pub(crate) struct WaitingMoves {
    /// Each move with the time of its last request, by the machine's current name.
    by_name: HashMap<String, (Move, Duration)>,
}

impl WaitingMoves {
    /// Returns the waiting move of `member`, unless its record has changed since.
    pub(crate) fn of(&self, now: Duration, member: &Member) -> Option<&Move> {
        let (waiting, asked) = self.by_name.get(&member.machine.name)?;
        (waiting.from == *member && now.abs_diff(*asked) < WAIT_TIMEOUT).then_some(waiting)
    }

    /// Returns `wanted` with the waiting moves that free its addresses. If an address stays taken,
    /// fails and lets `wanted` wait.
    pub(crate) fn submit(
        &mut self,
        now: Duration,
        records: &Records,
        wanted: Move,
    ) -> Result<Vec<Move>> {
        let name = wanted.from.machine.name.clone();
        self.by_name.retain(|_, (_, asked)| now.abs_diff(*asked) < WAIT_TIMEOUT);
        self.by_name.remove(&name);

        let group = self.group_of(now, records, &wanted);
        if group.is_err() {
            below(WAITING_MAX, "machines that wait for an address", self.by_name.len())?;
            self.by_name.insert(name, (wanted, now));
        }
        group
    }

    fn group_of(&self, now: Duration, records: &Records, first: &Move) -> Result<Vec<Move>> {
        let mut group = Vec::new();
        let mut pending = vec![first];
        let mut included = BTreeSet::from([&first.from.machine.name]);
        let mut claimed = BTreeMap::new();

        while let Some(next) = pending.pop() {
            for host in &next.to.hosts {
                let taken = |owner: &Member| AuthorityError::AddressTaken {
                    address: host.clone(),
                    owner: owner.machine.name.clone(),
                };
                if let Some(rival) = claimed.insert(host, &next.from) {
                    return Err(taken(rival));
                }
                if let Ok(owner) = records.machine(host)
                    && included.insert(&owner.machine.name)
                {
                    pending.push(self.of(now, owner).ok_or_else(|| taken(owner))?);
                }
            }
            group.push(next.clone());
        }
        Ok(group)
    }
}
