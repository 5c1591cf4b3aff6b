//! Fault injection. Each seed chooses its own mix of faults.

use mezzo_replicated_log::MembershipChange;

use super::disk::Disks;
use super::world::{SimEvent, World};
use crate::rng::Rng;
use crate::world::MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Dies,
    /// The process crashes just as its raft node emits an output, such as a message to another
    /// master.
    DiesSending,
    /// The process, or its whole machine, dies during one of the next writes.
    DiesWriting,
    LosesPower,
    /// All machines lose power at the same time.
    AllLosePower,
    DiskFails,
    /// The disk is full. Writes block until there is space again, which stalls the replicated log's
    /// thread.
    DiskFull,
    /// The master is blocked for a while, as if its disk or machine were busy.
    Stalls,
    CutOff,
    /// Cuts links in one direction only.
    HalfCut,
    Partition,
    /// A member loses its connection to the leader, although the leader is healthy.
    LosesLeader,
    /// Changes the network's loss rate, duplication rate and delay.
    NetworkQuality,
    HandsOver,
    MasterJoins,
    MasterPromoted,
    MasterLeaves,
}

/// Each kind of fault, its relative frequency, and whether it can be injected on real disks. Each
/// run enables only a subset of the kinds, chosen from its seed.
const KINDS: [(Kind, u64, bool); 17] = [
    (Kind::Dies, 10, true),
    (Kind::DiesSending, 6, true),
    (Kind::DiesWriting, 12, false),
    (Kind::LosesPower, 10, false),
    (Kind::AllLosePower, 2, false),
    (Kind::DiskFails, 2, false),
    (Kind::DiskFull, 2, false),
    (Kind::Stalls, 8, true),
    (Kind::CutOff, 10, true),
    (Kind::HalfCut, 8, true),
    (Kind::Partition, 6, true),
    (Kind::LosesLeader, 4, true),
    (Kind::NetworkQuality, 3, true),
    (Kind::HandsOver, 4, true),
    (Kind::MasterJoins, 3, true),
    (Kind::MasterPromoted, 8, true),
    (Kind::MasterLeaves, 3, true),
];

/// Maximum number of masters in a run, including dead and removed masters.
const MEMBERS_MAX: u64 = 7;

/// The fault generator of one run.
pub(crate) struct Faults {
    rng: Rng,
    weights: Vec<u64>,
    remaining: u64,
    /// Upper bound of the pause between two bursts of faults.
    pause_max_ns: u64,
}

impl Faults {
    pub(crate) fn new(mut rng: Rng, steps: u64, disks: Disks) -> Self {
        let mut weight = |(_, weight, works_on_real_disks): &(Kind, u64, bool)| {
            let is_enabled = rng.chance(60);
            if is_enabled && (*works_on_real_disks || disks == Disks::Faulty) { *weight } else { 0 }
        };
        let weights = KINDS.iter().map(&mut weight).collect();
        let pause_max_ns = rng.skewed(500 * MS, 8_000 * MS);
        Self { rng, weights, remaining: steps, pause_max_ns }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.remaining == 0
    }
}

impl World {
    pub(crate) fn inject_fault(&mut self) {
        let Some(remaining) = self.faults.remaining.checked_sub(1) else { return };
        self.faults.remaining = remaining;

        let rng = &mut self.faults.rng;
        // Inject faults in bursts, with time for an election in between.
        let calm_max_ns = if rng.chance(25) { self.faults.pause_max_ns } else { 0 };
        let pause = rng.skewed(5 * MS, 200 * MS) + rng.below(calm_max_ns);
        self.queue.push(self.now_ns + pause, SimEvent::Fault);

        let Some(kind) = rng.weighted(&self.faults.weights).map(|index| KINDS[index].0) else {
            return;
        };
        self.apply_fault(kind);
    }

    /// Draws the targets and the durations of a fault, and causes it.
    fn apply_fault(&mut self, kind: Kind) {
        let all = Vec::from_iter(self.members.keys().copied());
        let alive = self.alive();
        let leaders = self.leaders();
        let rng = &mut self.faults.rng;
        // Prefer leaders, where faults have the most effect.
        let candidates = if rng.chance(40) && !leaders.is_empty() { &leaders } else { &alive };
        let Some(target) = rng.pick(candidates).copied() else { return };
        let leader = rng.pick(&leaders).copied().unwrap_or(target);
        let other = rng.pick(&all).copied().unwrap_or(target);

        let short_ns = rng.skewed(MS, 2_000 * MS);
        let long_ns = rng.skewed(100 * MS, 10_000 * MS);
        let small_number = rng.below(8) as u32;
        let loses_power = rng.chance(60);
        let other_ids = Vec::from_iter(all.iter().copied().filter(|other| *other != target));

        self.note(format_args!("fault: {kind:?}"));
        match kind {
            Kind::Dies | Kind::LosesPower => {
                self.kill(target, kind == Kind::LosesPower);
                self.restart_later(target);
            }
            Kind::AllLosePower => {
                for id in all {
                    self.kill(id, true);
                    self.restart_later(id);
                }
            }
            Kind::DiesSending | Kind::DiesWriting => {
                self.prepare_crash(target, kind, small_number, loses_power);
            }
            Kind::DiskFails => {
                if let Some(disk) = self.members[&target].disk.simulated() {
                    disk.fail();
                }
            }
            Kind::DiskFull => self.stall(target, kind, long_ns),
            Kind::Stalls => self.stall(target, kind, short_ns),
            Kind::CutOff => {
                let cuts = other_ids.iter().flat_map(|other| [(target, *other), (*other, target)]);
                self.cut_for(cuts.collect(), long_ns);
            }
            Kind::HalfCut => {
                let cuts = match small_number {
                    0 | 1 => vec![(target, other)],
                    2..5 => other_ids.iter().map(|other| (target, *other)).collect(),
                    _ => other_ids.iter().map(|other| (*other, target)).collect(),
                };
                self.cut_for(cuts, long_ns);
            }
            Kind::Partition => self.partition_randomly(all, long_ns),
            Kind::LosesLeader => {
                self.queue
                    .push(self.now_ns, SimEvent::ConnectionLost { member: target, peer: leader });
            }
            Kind::NetworkQuality => {
                let mut percent = || [0, 1, 5, 30][self.faults.rng.below(4) as usize];
                self.network.lost_percent = percent();
                self.network.duplicated_percent = percent();
                self.network.delay_max_ns = short_ns;
            }
            Kind::HandsOver => self.act(leader, |node, _| {
                // Ignore the error: raft refuses the leadership transfer if the target cannot
                // become leader.
                let _ = node.transfer_leader(other);
                Ok(())
            }),
            Kind::MasterJoins => self.add_learner(leader, other),
            Kind::MasterPromoted => {
                for id in all {
                    self.propose_change(leader, MembershipChange::Promote(id));
                }
            }
            Kind::MasterLeaves => self.propose_change(leader, MembershipChange::Remove(other)),
        }
    }

    /// Makes `target` die after `countdown` more effects or writes, depending on `kind`.
    fn prepare_crash(&mut self, target: u64, kind: Kind, countdown: u32, loses_power: bool) {
        let Some(member) = self.members.get_mut(&target) else { return };
        let disk = member.disk.simulated();
        member.crash_loses_power = loses_power && self.disks == Disks::Faulty;

        if kind == Kind::DiesSending {
            if let Some(process) = &mut member.process {
                process.dies_at_effect = Some(countdown);
            }
        } else if let Some(disk) = disk {
            disk.die_after(Some(countdown));
        }
    }

    /// Stalls `target`. With [`Kind::DiskFull`], its disk is full meanwhile.
    fn stall(&mut self, target: u64, kind: Kind, duration_ns: u64) {
        let until = self.now_ns + duration_ns;
        let Some(member) = self.members.get_mut(&target) else { return };
        member.stalled_until = until;

        if let Some(disk) = member.disk.simulated()
            && kind == Kind::DiskFull
        {
            disk.set_full(true);
            self.queue.push(until, SimEvent::DiskSpaceFreed { member: target });
        }
    }

    fn partition_randomly(&mut self, members: Vec<u64>, duration_ns: u64) {
        let (left_side, right_side): (Vec<u64>, Vec<u64>) =
            members.into_iter().partition(|_| self.faults.rng.chance(50));
        let cuts =
            left_side.iter().flat_map(|from| right_side.iter().map(move |other| (*from, *other)));
        let cuts = cuts.flat_map(|(from, other)| [(from, other), (other, from)]);
        self.cut_for(cuts.collect(), duration_ns);
    }

    /// Proposes a new master as a learner, or the master `existing` if no more masters fit.
    fn add_learner(&mut self, leader: u64, existing: u64) {
        let new_id = self.members.len() as u64 + 1;
        if new_id <= MEMBERS_MAX {
            self.add(new_id, &[]);
            self.propose_change(leader, MembershipChange::AddLearner(new_id));
        } else {
            self.propose_change(leader, MembershipChange::AddLearner(existing));
        }
    }

    fn cut_for(&mut self, cuts: Vec<(u64, u64)>, time_ns: u64) {
        self.network.cut(&cuts);
        self.queue.push(self.now_ns + time_ns, SimEvent::Heal { cuts });
    }
}
