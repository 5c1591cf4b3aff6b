//! One run: a phase with faults, then a fault-free phase in which the group must converge.

use std::panic::{AssertUnwindSafe, catch_unwind};

use mezzo_replicated_log::{Role, Status};

use super::disk::Disks;
use super::member::Member;
use super::process::Process;
use super::world::{SimEvent, World};
use crate::run::{Outcome, Tier, panic_text};
use crate::world::MS;

/// Time for which clients continue after the last fault, so that they observe the final state.
const CLIENTS_CONTINUE_NS: u64 = 3_000 * MS;

/// Virtual time within which the masters must converge after the clients have stopped. It must
/// exceed the longest delay in the replicated log: a leader may wait 16 election timeouts before it
/// retries a failed snapshot transfer.
const CONVERGENCE_TIMEOUT_NS: u64 = 120_000 * MS;

/// Interval between convergence checks.
const CHECK_INTERVAL_NS: u64 = 200 * MS;

/// Runs `seed` with `steps` faults.
pub fn run(seed: u64, steps: u64, keep_trace: bool, disks: Disks) -> Outcome {
    let mut world = World::new(seed, steps, keep_trace, disks);
    let result = catch_unwind(AssertUnwindSafe(|| {
        while !world.faults.is_done() && world.step() {}
        if world.monitor.failure().is_none() {
            world.heal();
            settle(&mut world);
        }
    }));
    if let Err(panic) = result {
        world.monitor.fail("no-panic", panic_text(&*panic));
    }

    // Check that the clients' reads and writes are linearizable, even if another invariant has
    // already failed.
    if let Err(violation) = world.clients.check_linearizable() {
        world.monitor.fail("linearizable", violation.to_string());
    }

    Outcome {
        tier: Tier::Masters,
        seed,
        steps,
        failure: world.monitor.failure().cloned(),
        virtual_ms: world.now_ns / MS,
        work: world.clients.writes + world.clients.reads,
        trace: world.trace,
    }
}

/// Returns a member's process and status if the member is leader and still a voter.
fn leader_state(member: &Member) -> Option<(&Process, Status)> {
    let process = member.process.as_ref()?;
    let status = process.node.status();
    let is_leader = status.leading.is_some() && status.voters.contains(&member.id);
    is_leader.then_some((process, status))
}

/// Runs until the group has converged.
pub(crate) fn settle(world: &mut World) {
    let deadline = world.clients_until_ns + CONVERGENCE_TIMEOUT_NS;
    let mut next_check_ns = world.clients_until_ns + CHECK_INTERVAL_NS;
    while world.step() {
        if world.now_ns < next_check_ns {
            continue;
        }

        next_check_ns = world.now_ns + CHECK_INTERVAL_NS;
        match world.check_converged() {
            Ok(()) => return,
            Err(detail) if world.now_ns >= deadline => {
                world.monitor.fail("converges", detail);
                return;
            }
            Err(_) => {}
        }
    }
}

impl World {
    /// Ends all faults and restarts dead members.
    pub(crate) fn heal(&mut self) {
        self.network.heal_all();
        for (id, member) in &mut self.members {
            member.stalled_until = 0;
            member.tick_ns = Member::TICK_NS;
            if let Some(process) = &mut member.process {
                process.dies_at_effect = None;
            }
            if let Some(disk) = member.disk.simulated() {
                disk.clear_faults();
            }
            self.queue.push(self.now_ns, SimEvent::Start { member: *id });
        }

        self.clients_until_ns = self.now_ns + CLIENTS_CONTINUE_NS;
        self.note(format_args!("fault injection has ended"));
    }

    /// Checks that there is one leader, and that all members of its group have the same state as
    /// the leader.
    ///
    /// # Errors
    /// Describes the first difference.
    fn check_converged(&self) -> Result<(), String> {
        if let Some(pending) = self.clients.unanswered() {
            return Err(pending);
        }
        let leaders = Vec::from_iter(self.members.values().filter_map(leader_state));
        let [(leader, status)] = &leaders[..] else {
            let leaders = leaders.len();
            return Err(format!("expected one leader, found {leaders}"));
        };

        for id in status.voters.iter().chain(&status.learners) {
            let process = self.members.get(id).and_then(|member| member.process.as_ref());
            let process = process.ok_or_else(|| format!("member {id} is not running"))?;
            let member_status = process.node.status();
            if (member_status.commit_index, member_status.last_index)
                != (status.last_index, status.last_index)
            {
                return Err(format!(
                    "the log of member {id} differs from the leader's: {member_status:?}, {status:?}"
                ));
            }
            if process.is_behind() || process.registry() != leader.registry() {
                return Err(format!("the registry of member {id} differs from the leader's"));
            }
            if (&member_status.voters, &member_status.learners)
                != (&status.voters, &status.learners)
            {
                return Err(format!(
                    "the membership of member {id} differs from the leader's: {member_status:?}"
                ));
            }
            if member_status.group.is_none() || member_status.group != status.group {
                return Err(format!(
                    "the group id of member {id} differs from the leader's: {member_status:?}"
                ));
            }
            process.node.check_invariants();
        }

        let processes = self.members.values().filter_map(|member| member.process.as_ref());
        let is_unnotified = |process: &&Process| {
            process.node.status().role == Role::Removed && !process.is_removed()
        };
        if let Some(process) = processes.into_iter().find(is_unnotified) {
            return Err(format!(
                "a removed master was not notified of its removal: {:?}",
                process.node.status()
            ));
        }

        let last = self.monitor.log.last_index();
        let applied = Process::applied(leader);
        if last != applied {
            return Err(format!(
                "entry {last} was committed, and the leader has applied only {applied}"
            ));
        }
        Ok(())
    }
}
