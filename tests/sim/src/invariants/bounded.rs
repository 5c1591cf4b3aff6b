//! `bounded`: no queue, map, history or log file grows without limit.
//!
//! The simulation checks three things. A master must not pile up messages while it waits for its
//! log to commit. The number of events per virtual second must stay below a limit. Maps must have
//! no leftover entries at the end of a run.

use super::Invariant;
use crate::fact::Fact;
use crate::world::World;

/// Maximum events per virtual second: hundreds of times what a busy cluster of four agents needs.
const EVENTS_PER_SECOND_MAX: u64 = 50_000;
/// Maximum number of outgoing messages that a master may hold back until its log commits. The limit
/// leaves room for the heartbeats, pings and replies that pile up with four frameworks if the log
/// stalls for several seconds.
const WAITING_MAX: usize = 5_000;

#[derive(Default)]
pub(super) struct Bounded {
    second: u64,
    events: u64,
}

impl Invariant for Bounded {
    fn name(&self) -> &'static str {
        "bounded"
    }

    fn observe(&mut self, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::Step { now_ns, queued_events } => {
                let second = now_ns / 1_000_000_000;
                if second != self.second {
                    self.second = second;
                    self.events = 0;
                }

                self.events += 1;
                if self.events > EVENTS_PER_SECOND_MAX
                    || *queued_events > EVENTS_PER_SECOND_MAX as usize
                {
                    return Err(format!(
                        "too many events: {} within one virtual second",
                        self.events
                    ));
                }
            }
            Fact::OutboxSize { count } if *count > WAITING_MAX => {
                return Err(format!(
                    "too many messages are waiting for the log to commit: {count}"
                ));
            }
            _ => {}
        }
        Ok(())
    }

    fn check_converged(&self, world: &World) -> Result<(), String> {
        let master = world.leader.and_then(|leader| world.masters.get(&leader));
        let statistics = master.ok_or("there is no leader")?.core.statistics();

        let tasks = statistics.tasks_now.iter().sum::<i64>();
        let placements = world.log.registry.placements.len() as i64;
        if tasks != placements {
            return Err(format!(
                "the master counts {tasks} tasks, but the log has {placements} placements"
            ));
        }

        let connected = world.frameworks.iter().filter(|framework| framework.subscribed).count();
        if statistics.frameworks_connected != connected as i64 {
            let counted = statistics.frameworks_connected;
            return Err(format!(
                "the master counts {counted} streams, but {connected} are connected"
            ));
        }
        Ok(())
    }
}
