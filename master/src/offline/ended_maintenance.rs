//! Ends the drains and the maintenance that an earlier state of the cluster would bring back.
//!
//! An operator has probably finished that work since, so the machines run tasks again.
//! The restored master would kill those tasks as soon as their agents register.

use std::fmt;

use mezzo_proto::storage::v1::{AgentRecord, PutMaintenance};
use mezzo_proto::v1::machine_info::Mode;
use mezzo_proto::v1::{MachineId, MachineInfo};
use mezzo_store::FamilyContents;
use mezzo_types::Now;
use prost::Message;

use crate::registry::store::MAINTENANCE_KEY;

/// The machines whose drains or maintenance a restore or a recovery has ended, printable with
/// `Display`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EndedMaintenance {
    drained: Vec<String>,
    scheduled: Vec<String>,
}

impl EndedMaintenance {
    /// Removes the drains from the records of `agents`. The agents stay deactivated, because their
    /// machines may still be about to stop.
    pub(super) fn end_drains(&mut self, agents: &mut FamilyContents) {
        for value in agents.values_mut() {
            let Ok(mut agent) = AgentRecord::decode(value.as_slice()) else { continue };
            if agent.drain_info.take().is_some() {
                agent.drain_started_unix_ns = 0;
                *value = agent.encode_to_vec();
                self.drained.extend(agent.info.map(|info| info.hostname));
            }
        }
    }

    /// Removes the machines that are down, or whose windows have begun, from the schedule.
    pub(super) fn end_windows(&mut self, meta: &mut FamilyContents, now: Now) {
        let Some(value) = meta.get_mut(MAINTENANCE_KEY) else { return };
        let Ok(mut record) = PutMaintenance::decode(value.as_slice()) else { return };

        let has_begun = |machine: &mut MachineInfo| {
            let start_unix_ns = machine.unavailability.unwrap_or_default().start.nanoseconds;
            machine.mode() == Mode::Down || start_unix_ns <= now.unix_ns
        };
        let ended = record.machines.extract_if(.., has_begun);
        let ended: Vec<MachineId> = ended.map(|machine| machine.id).collect();

        if let Some(schedule) = &mut record.schedule {
            for window in &mut schedule.windows {
                window.machine_ids.retain(|id| !ended.contains(id));
            }
            schedule.windows.retain(|window| !window.machine_ids.is_empty());
        }

        *value = record.encode_to_vec();
        self.scheduled.extend(ended.into_iter().filter_map(|id| id.hostname.or(id.ip)));
    }
}

impl fmt::Display for EndedMaintenance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for agent in &self.drained {
            writeln!(
                f,
                "the drain of {agent} has ended, but that agent starts no tasks until \
                 `mezzo reactivate {agent}`"
            )?;
        }
        for machine in &self.scheduled {
            writeln!(
                f,
                "the maintenance of {machine} has ended; to continue it, run \
                 `mezzo maintenance schedule` again"
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use mezzo_proto::v1::maintenance::{Schedule, Window};
    use mezzo_proto::v1::{TimeInfo, Unavailability};

    use super::*;

    /// Returns records with a window for each machine, given by its name, mode and start.
    fn records(machines: &[(&str, Mode, i64)]) -> FamilyContents {
        let mut record = PutMaintenance::default();
        let mut windows = Vec::new();
        for &(name, mode, nanoseconds) in machines {
            let id = MachineId { hostname: Some(name.to_owned()), ip: None };
            let unavailability = Unavailability { start: TimeInfo { nanoseconds }, duration: None };
            windows.push(Window { machine_ids: vec![id.clone()], unavailability });
            record.machines.push(MachineInfo {
                id,
                mode: Some(mode as i32),
                unavailability: Some(unavailability),
            });
        }

        record.schedule = Some(Schedule { windows });
        FamilyContents::from([(MAINTENANCE_KEY.to_vec(), record.encode_to_vec())])
    }

    #[test]
    fn keeps_only_the_maintenance_that_has_not_begun() {
        let future = ("future", Mode::Draining, 20);
        let mut meta = records(&[("down", Mode::Down, 20), ("begun", Mode::Draining, 5), future]);
        let mut ended = EndedMaintenance::default();

        ended.end_windows(&mut meta, Now { unix_ns: 10, mono_ns: 0 });

        assert_eq!(meta, records(&[future]));
        assert_eq!(ended.scheduled, ["down", "begun"]);
    }
}
