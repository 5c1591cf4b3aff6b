//! Scheduled maintenance of machines.
//!
//! A machine outside the schedule is up. A scheduled machine is *draining*: offers of its agents
//! include the unavailability, and frameworks receive inverse offers, but nothing is enforced. From
//! START_MAINTENANCE to STOP_MAINTENANCE it is *down*: its agents are removed and cannot register.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::storage::v1::PutMaintenance;
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::v1;
use mezzo_proto::v1::machine_info::Mode;
use mezzo_proto::v1::maintenance::cluster_status::DrainingMachine;
use mezzo_proto::v1::maintenance::{ClusterStatus, Schedule};
use mezzo_types::{AgentId, Now, Position};

use crate::agents::{Agent, machine_down_message};
use crate::effect::ViewChange;
use crate::input::LinkId;
use crate::master::Master;
use crate::operator::Outcome;
use crate::refusal::{Refusal, invalid};
use crate::registry::Registry;
use crate::validation::{self, MachineKey};

/// The maintenance schedule, and the machines that are draining or down.
#[derive(Debug, Default)]
pub(crate) struct Maintenance {
    schedule: Schedule,
    machines: BTreeMap<MachineKey, Machine>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct Machine {
    down: bool,
    unavailability: v1::Unavailability,
}

impl Maintenance {
    /// Returns whether no machine is in the schedule.
    pub(crate) fn is_empty(&self) -> bool {
        self.schedule.windows.is_empty()
    }

    /// Finds a machine's entry by hostname and IP address, or by either alone. The machine's own
    /// name need not be unique, so it counts only together with the address that the agent has as
    /// its hostname.
    fn find(&self, info: &v1::AgentInfo, ip: &str) -> Option<(&MachineKey, &Machine)> {
        if self.machines.is_empty() {
            return None;
        }

        let hostname = info.hostname.to_lowercase();
        let names = [
            (hostname.as_str(), ip),
            (hostname.as_str(), ""),
            ("", ip),
            (info.machine_name(), hostname.as_str()),
        ];
        names.into_iter().filter(|names| *names != ("", "")).find_map(|(hostname, ip)| {
            let key = MachineKey { hostname: hostname.to_owned(), ip: ip.to_owned() };
            self.machines.get_key_value(&key)
        })
    }

    pub(crate) fn machine_of(&self, agent: &Agent) -> Option<MachineKey> {
        self.find(agent.info(), agent.ip()).map(|(key, _)| key.clone())
    }

    pub(crate) fn unavailability(&self, agent: &Agent) -> Option<v1::Unavailability> {
        self.find(agent.info(), agent.ip()).map(|(_, machine)| machine.unavailability)
    }

    fn is_down(&self, info: &v1::AgentInfo, ip: &str) -> bool {
        self.find(info, ip).is_some_and(|(_, machine)| machine.down)
    }

    fn to_record(&self) -> PutMaintenance {
        let info = |(key, machine): (&MachineKey, &Machine)| v1::MachineInfo {
            id: key.to_proto(),
            mode: Some(if machine.down { Mode::Down } else { Mode::Draining } as i32),
            unavailability: Some(machine.unavailability),
        };
        PutMaintenance {
            schedule: Some(self.schedule.clone()),
            machines: self.machines.iter().map(info).collect(),
        }
    }

    fn from_record(record: &PutMaintenance) -> Self {
        let machines = record.machines.iter().map(|info| {
            let down = info.mode() == Mode::Down;
            let unavailability = info.unavailability.unwrap_or_default();
            (MachineKey::from(&info.id), Machine { down, unavailability })
        });
        Self { schedule: record.schedule.clone().unwrap_or_default(), machines: machines.collect() }
    }
}

impl Master {
    /// Handles UPDATE_MAINTENANCE_SCHEDULE. Added machines start draining and removed machines are
    /// up. A machine that is down cannot be removed.
    pub(crate) fn update_schedule(&mut self, now: Now, schedule: Schedule) -> Outcome {
        let schedule = validation::schedule(schedule)?;
        let mut machines = BTreeMap::new();
        for window in &schedule.windows {
            for id in &window.machine_ids {
                let key = MachineKey::from(id);
                let down = self.maintenance.machines.get(&key).is_some_and(|machine| machine.down);
                machines.insert(key, Machine { down, unavailability: window.unavailability });
            }
        }

        let mut current = self.maintenance.machines.iter();
        if let Some((key, _)) = current.find(|(key, m)| m.down && !machines.contains_key(*key)) {
            return Err(invalid!(
                "machine '{key}' is down and cannot be removed from the schedule: bring it up \
                 first with `mezzo maintenance stop` (STOP_MAINTENANCE)"
            ));
        }

        let before = std::mem::replace(&mut self.maintenance, Maintenance { schedule, machines });
        let position = self.put_maintenance();
        self.schedule_changed(now, &before);
        Ok(position)
    }

    /// Handles START_MAINTENANCE. The machines must be draining.
    pub(crate) fn start_maintenance(&mut self, now: Now, ids: &[v1::MachineId]) -> Outcome {
        let keys = self.scheduled_keys(ids)?;
        let is_down =
            |key: &&MachineKey| self.maintenance.machines.get(*key).is_some_and(|m| m.down);
        if let Some(key) = keys.iter().find(is_down) {
            return Err(invalid!(
                "machine '{key}' is not in DRAINING mode and cannot be brought down: it is down already"
            ));
        }

        for key in &keys {
            if let Some(machine) = self.maintenance.machines.get_mut(key) {
                machine.down = true;
            }
        }
        let mut position = self.put_maintenance();

        let down = |agent: &&Agent| self.maintenance.is_down(agent.info(), agent.ip());
        // Skip unreachable agents. They are removed when they try to reregister.
        let reachable = self.agents.iter().filter(|a| !a.is_unreachable());
        let agents: Vec<AgentId> = reachable.filter(down).map(|agent| agent.id().clone()).collect();
        for agent in agents {
            self.remove_for_maintenance(now, &agent);
            position = self.output.last_position();
        }

        self.view_maintenance();
        Ok(position)
    }

    /// Handles STOP_MAINTENANCE. The machines must be down.
    pub(crate) fn stop_maintenance(&mut self, ids: &[v1::MachineId]) -> Outcome {
        let keys = self.scheduled_keys(ids)?;
        let is_up = |key: &&MachineKey| self.maintenance.machines.get(*key).is_none_or(|m| !m.down);
        if let Some(key) = keys.iter().find(is_up) {
            return Err(invalid!(
                "machine '{key}' is not in DOWN mode and cannot be brought up: it is still draining; to cancel \
                 its maintenance, remove it from the schedule"
            ));
        }

        for key in &keys {
            self.maintenance.machines.remove(key);
        }
        let keys = BTreeSet::from_iter(keys);
        for window in &mut self.maintenance.schedule.windows {
            window.machine_ids.retain(|id| !keys.contains(&MachineKey::from(id)));
        }
        self.maintenance.schedule.windows.retain(|window| !window.machine_ids.is_empty());

        let position = self.put_maintenance();
        self.view_maintenance();
        Ok(position)
    }

    /// Validates the machine ids and checks that all are in the schedule.
    fn scheduled_keys(&self, ids: &[v1::MachineId]) -> Result<Vec<MachineKey>, Refusal> {
        let keys = validation::machines(ids)?;
        match keys.iter().find(|key| !self.maintenance.machines.contains_key(*key)) {
            None => Ok(keys),
            Some(key) => Err(invalid!(
                "machine '{key}' is not part of a maintenance schedule: add it with `mezzo maintenance schedule` \
                 (UPDATE_MAINTENANCE_SCHEDULE), using the same hostname and IP"
            )),
        }
    }

    fn put_maintenance(&mut self) -> Position {
        self.output.persist(CommandKind::PutMaintenance(self.maintenance.to_record()))
    }

    /// After a schedule change, rescinds the offers of agents whose maintenance window changed, and
    /// sends new inverse offers for them.
    fn schedule_changed(&mut self, now: Now, before: &Maintenance) {
        let changed: Vec<AgentId> = self
            .agents
            .iter()
            .filter(|agent| before.unavailability(agent) != self.maintenance.unavailability(agent))
            .map(|agent| agent.id().clone())
            .collect();

        for agent in changed {
            self.report_maintenance(&agent);
            self.rescind_offers_of_agent(now, &agent);
            self.rescind_inverse_offers_of_agent(&agent);
            self.inverse_offers.mark_changed(&agent);
        }
        self.view_maintenance();
    }

    /// Tells the allocator the agent's maintenance window, which demands may avoid.
    pub(crate) fn report_maintenance(&mut self, agent: &AgentId) {
        let window = self.unavailability_of(agent).map(|window| {
            let start = window.start.nanoseconds;
            start..window.duration.map_or(i64::MAX, |time| start.saturating_add(time.nanoseconds))
        });
        self.allocator.set_maintenance(agent, window);
    }

    /// Returns the agent's scheduled unavailability, if any.
    pub(crate) fn unavailability_of(&self, agent: &AgentId) -> Option<v1::Unavailability> {
        self.maintenance.unavailability(self.agents.get(agent)?)
    }

    /// Returns whether a registering agent's machine is down for maintenance. If so, removes the
    /// agent if it is known, and refuses its link.
    pub(crate) fn reject_if_machine_down(
        &mut self,
        now: Now,
        link: LinkId,
        info: &v1::AgentInfo,
        ip: &str,
        known_id: Option<&AgentId>,
    ) -> bool {
        if !self.maintenance.is_down(info, ip) {
            return false;
        }

        let Some(id) = known_id else {
            // A new agent has no tasks to kill, so it is not told to shut down. It keeps retrying
            // until the maintenance is over.
            let message = "the machine is down for maintenance: an agent may join once it is up \
                           (`mezzo maintenance stop`)";
            self.refuse_link_after(link, message, false, self.output.last_position());
            return true;
        };

        self.remove_for_maintenance(now, id);
        self.refuse_link_after(link, &machine_down_message(id), true, self.output.last_position());
        true
    }

    pub(crate) fn recover_maintenance(&mut self, registry: &Registry) {
        self.maintenance = Maintenance::from_record(&registry.maintenance);
        self.view_maintenance();
    }

    pub(crate) fn view_maintenance(&mut self) {
        let mut status = ClusterStatus::default();
        let mut answers = self.inverse_offers.answers_by_machine();
        for (key, machine) in &self.maintenance.machines {
            if machine.down {
                status.down_machines.push(key.to_proto());
                continue;
            }
            let statuses = answers.remove(key).unwrap_or_default();
            status.draining_machines.push(DrainingMachine { id: key.to_proto(), statuses });
        }

        let schedule = self.maintenance.schedule.clone();
        self.output.view(ViewChange::Maintenance { schedule, status });
    }
}
