//! `mezzo maintenance`.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use mezzo_apps_model::Timestamp;
use mezzo_harms::Action;
use mezzo_sdk::v1;
use mezzo_sdk::v1::allocator::inverse_offer_status::Status;
use mezzo_sdk::v1::maintenance::{Schedule, Window};
use mezzo_sdk::v1::master::response::get_agents::Agent;
use mezzo_sdk::v1::master::{Call, call};
use serde::Serialize;

use super::{call_of, invoke};
use crate::arguments::Global;
use crate::arguments::values::positive_duration;
use crate::client::find;
use crate::client::impact::Schedulers;
use crate::output::failure::{Failure, note};
use crate::output::quantity;
use crate::output::{self, Row};

#[derive(Debug, Subcommand)]
pub(crate) enum MaintenanceCommand {
    /// Show the maintenance schedule, or add machines to it.
    Schedule(ScheduleArguments),
    /// Show the machines that are draining or down, and which frameworks agreed to leave them.
    Status,
    /// Take scheduled machines down. Their agents kill their tasks, are removed, and cannot
    /// register until `stop`.
    Start {
        #[arg(value_name = "MACHINE", required = true, value_parser = parse_machine)]
        machines: Vec<v1::MachineId>,
    },
    /// End the maintenance of machines, so that their agents can register again.
    Stop {
        #[arg(value_name = "MACHINE", required = true, value_parser = parse_machine)]
        machines: Vec<v1::MachineId>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ScheduleArguments {
    /// Machines to schedule: HOST, HOST/IP or IP, as reported by their agents. Omit to show the
    /// schedule.
    #[arg(value_name = "MACHINE", value_parser = parse_machine)]
    machines: Vec<v1::MachineId>,

    /// Time until the maintenance window starts [default: now]
    #[arg(long = "in", value_name = "TIME", value_parser = positive_duration)]
    start_in: Option<Duration>,

    /// Length of the maintenance window [default: unlimited]
    #[arg(long = "for", value_name = "TIME", value_parser = positive_duration)]
    lasts: Option<Duration>,

    /// Remove the machines from the schedule.
    #[arg(long, requires = "machines", conflicts_with_all = ["start_in", "lasts"])]
    remove: bool,
}

pub(crate) async fn maintenance(
    global: &Global,
    command: MaintenanceCommand,
) -> Result<(), Failure> {
    match command {
        MaintenanceCommand::Schedule(arguments) => schedule(global, arguments).await,
        MaintenanceCommand::Status => status(global).await,
        MaintenanceCommand::Start { machines } => {
            let machines = resolve(global, &current_schedule(global).await?, machines).await?;
            confirm_start(global, &machines).await?;
            let start = Some(call::StartMaintenance { machines });
            let call = Call { start_maintenance: start, ..call_of(call::Type::StartMaintenance) };
            invoke(global, call).await?;
            note("maintenance started");
            Ok(())
        }
        MaintenanceCommand::Stop { machines } => {
            let machines = resolve(global, &current_schedule(global).await?, machines).await?;
            let stop = Some(call::StopMaintenance { machines });
            let call = Call { stop_maintenance: stop, ..call_of(call::Type::StopMaintenance) };
            invoke(global, call).await?;
            note("maintenance stopped");
            Ok(())
        }
    }
}

async fn confirm_start(global: &Global, machines: &[v1::MachineId]) -> Result<(), Failure> {
    let master = global.connect().await?;
    let mut agents = master.agents().await?.agents;
    agents.retain(|agent| machines.iter().any(|machine| runs_on(agent, machine)));
    let ids =
        Vec::from_iter(agents.into_iter().flat_map(|agent| agent.agent_info.id).map(|id| id.value));

    for agent_id in ids.clone() {
        let action = Action::Drain { agent_id, moves_volumes: false, together_with: ids.clone() };
        Schedulers::new(global, &master).confirm(&action, false).await?;
    }
    Ok(())
}

fn runs_on(agent: &Agent, machine: &v1::MachineId) -> bool {
    let info = &agent.agent_info;
    let has_name = |name: &String| {
        [info.hostname.as_str(), info.machine_name()]
            .iter()
            .any(|own| own.eq_ignore_ascii_case(name))
    };
    let has_address =
        |ip: &String| info.hostname == *ip || agent.pid().contains(&format!("@{ip}:"));
    machine.hostname.as_ref().is_none_or(has_name) && machine.ip.as_ref().is_none_or(has_address)
}

async fn current_schedule(global: &Global) -> Result<Schedule, Failure> {
    let response = invoke(global, call_of(call::Type::GetMaintenanceSchedule)).await?;
    Ok(response.get_maintenance_schedule.unwrap_or_default().schedule)
}

/// Adds the address to each machine that is given only by its own host name. The schedule comes
/// first, because a machine that is down has no agent.
async fn resolve(
    global: &Global,
    schedule: &Schedule,
    mut machines: Vec<v1::MachineId>,
) -> Result<Vec<v1::MachineId>, Failure> {
    let agents = global.connect().await?.agents().await?;
    for machine in machines.iter_mut().filter(|machine| machine.ip.is_none()) {
        let name = machine.hostname().to_lowercase();
        let scheduled = schedule.windows.iter().flat_map(|window| &window.machine_ids);
        let named = scheduled
            .filter(|id| id.hostname() == name || id.hostname().split('.').next() == Some(&name));
        if find::known_agents(&agents).any(|info| info.hostname == name) {
            continue;
        }

        if let [id] = Vec::from_iter(named)[..] {
            *machine = id.clone();
        } else if let Some(info) = find::agent_on(&agents, &name)? {
            let host = Some(info.hostname.clone());
            *machine = match info.hostname.parse::<std::net::IpAddr>() {
                Ok(_) => v1::MachineId { hostname: info.machine_name.clone(), ip: host },
                Err(_) => v1::MachineId { hostname: host, ip: None },
            };
        }
    }
    Ok(machines)
}

async fn schedule(global: &Global, arguments: ScheduleArguments) -> Result<(), Failure> {
    let current = current_schedule(global).await?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    if arguments.machines.is_empty() {
        return output::print(global.output, &schedule_rows(&current, now.as_secs_f64()));
    }

    let window = (!arguments.remove).then(|| v1::Unavailability {
        start: v1::TimeInfo {
            nanoseconds: nanoseconds(now + arguments.start_in.unwrap_or_default()),
        },
        duration: arguments.lasts.map(|lasts| v1::DurationInfo { nanoseconds: nanoseconds(lasts) }),
    });
    let machines = resolve(global, &current, arguments.machines).await?;
    let schedule = reschedule(current, machines, window);

    let update = Some(call::UpdateMaintenanceSchedule { schedule });
    let base_call = call_of(call::Type::UpdateMaintenanceSchedule);
    invoke(global, Call { update_maintenance_schedule: update, ..base_call }).await?;
    note("maintenance schedule updated");
    Ok(())
}

/// Returns `schedule` with `machines` moved to the new maintenance window `window`, or removed if
/// `window` is `None`. Windows that are left without machines are dropped.
fn reschedule(
    mut schedule: Schedule,
    machines: Vec<v1::MachineId>,
    window: Option<v1::Unavailability>,
) -> Schedule {
    for window in &mut schedule.windows {
        window.machine_ids.retain(|scheduled| {
            !machines.iter().any(|machine| machine_name(machine) == machine_name(scheduled))
        });
    }
    schedule.windows.retain(|window| !window.machine_ids.is_empty());
    schedule
        .windows
        .extend(window.map(|unavailability| Window { machine_ids: machines, unavailability }));
    schedule
}

async fn status(global: &Global) -> Result<(), Failure> {
    let response = invoke(global, call_of(call::Type::GetMaintenanceStatus)).await?;
    let status = response.get_maintenance_status.unwrap_or_default().status;

    let draining = status.draining_machines.iter().map(|machine| {
        let frameworks_with_status = |wanted| {
            let matching = machine.statuses.iter().filter(move |s| s.status() == wanted);
            matching.map(|s| s.framework_id.value.clone()).collect()
        };
        StatusRow {
            machine: machine_name(&machine.id),
            mode: "draining",
            accepted: frameworks_with_status(Status::Accept),
            declined: frameworks_with_status(Status::Decline),
        }
    });
    let down = status.down_machines.iter().map(|id| StatusRow {
        machine: machine_name(id),
        mode: "down",
        accepted: Vec::new(),
        declined: Vec::new(),
    });

    output::print(global.output, &draining.chain(down).collect::<Vec<_>>())
}

fn schedule_rows(schedule: &Schedule, now: f64) -> Vec<ScheduleRow> {
    let mut rows = BTreeMap::new();
    for window in &schedule.windows {
        for id in &window.machine_ids {
            let start = window.unavailability.start.nanoseconds as f64 / 1e9;
            let duration = window.unavailability.duration.map(|d| d.nanoseconds as f64 / 1e9);
            let row = ScheduleRow {
                machine: machine_name(id),
                starts_at: output::json::time(start),
                start,
                duration_seconds: duration,
                now,
            };
            rows.insert(machine_name(id), row);
        }
    }
    rows.into_values().collect()
}

/// The JSON form of a machine in the maintenance schedule.
#[derive(Debug, Serialize)]
struct ScheduleRow {
    machine: String,
    starts_at: Timestamp,
    /// Seconds since 1970.
    #[serde(skip)]
    start: f64,
    /// Length of the window; null means unlimited.
    duration_seconds: Option<f64>,

    #[serde(skip)]
    now: f64,
}

impl Row for ScheduleRow {
    const HEADINGS: &'static [&'static str] = &["MACHINE", "UNAVAILABLE", "FOR"];

    fn cells(&self) -> Vec<String> {
        let start = match self.start - self.now {
            ahead if ahead > 0.0 => format!("in {}", quantity::age(ahead)),
            past => format!("since {}", quantity::age(-past)),
        };
        let duration = self.duration_seconds.map_or_else(|| "ever".to_owned(), quantity::age);
        vec![self.machine.clone(), start, duration]
    }
}

/// The JSON form of a machine that is draining or down.
#[derive(Debug, Serialize)]
struct StatusRow {
    machine: String,
    /// `draining` or `down`.
    mode: &'static str,
    /// Ids of the frameworks that agreed to leave.
    accepted: Vec<String>,
    declined: Vec<String>,
}

impl Row for StatusRow {
    const HEADINGS: &'static [&'static str] = &["MACHINE", "MODE", "ACCEPTED", "DECLINED"];

    fn cells(&self) -> Vec<String> {
        let list = |ids: &[String]| if ids.is_empty() { "-".to_owned() } else { ids.join(",") };
        let accepted = list(&self.accepted);
        let declined = list(&self.declined);
        vec![self.machine.clone(), self.mode.to_owned(), accepted, declined]
    }
}

/// Formats a machine as `HOST`, `IP` or `HOST/IP`.
fn machine_name(id: &v1::MachineId) -> String {
    let parts = [id.hostname.as_deref().map(str::to_lowercase), id.ip.clone()];
    let parts = parts.into_iter().flatten().filter(|part| !part.is_empty());
    parts.collect::<Vec<_>>().join("/")
}

fn parse_machine(text: &str) -> Result<v1::MachineId, String> {
    let is_ip = |text: &str| text.parse::<std::net::Ipv4Addr>().is_ok();
    let id = |hostname: &str, ip: &str| {
        let part = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        v1::MachineId { hostname: part(hostname), ip: part(ip) }
    };

    match text.split_once('/') {
        Some((host, address)) if !host.is_empty() && is_ip(address) => Ok(id(host, address)),
        Some(_) => {
            Err(format!("machine `{text}` is not of the form HOST/IP, such as node7/10.0.0.7"))
        }
        None if text.is_empty() => {
            Err("the machine name is empty; use HOST, HOST/IP or IP".to_owned())
        }
        None if is_ip(text) => Ok(id("", text)),
        None => Ok(id(text, "")),
    }
}

fn nanoseconds(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_names_round_trip() {
        for text in ["node7", "node7/10.0.0.7", "10.0.0.7"] {
            assert_eq!(machine_name(&parse_machine(text).expect(text)), text);
        }
        assert_eq!(parse_machine("10.0.0.7").expect("valid").hostname, None);
        for bad in ["", "/10.0.0.7", "node7/", "node7/x"] {
            assert!(parse_machine(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_machine_is_in_one_window_at_most() {
        let id = |text| parse_machine(text).expect("valid");
        let window_at = |nanoseconds| v1::Unavailability {
            start: v1::TimeInfo { nanoseconds },
            duration: None,
        };
        let both = vec![id("a"), id("b")];
        let schedule = Schedule {
            windows: vec![Window { machine_ids: both, unavailability: window_at(1_000_000_000) }],
        };

        let moved = reschedule(schedule, vec![id("A")], Some(window_at(5_000_000_000)));
        let rows = schedule_rows(&moved, 3.0);
        let cells: Vec<_> = rows.iter().map(|row| row.cells().join(" ")).collect();
        assert_eq!(cells, ["a in 2s ever", "b since 2s ever"]);

        let removed = reschedule(moved, vec![id("a"), id("b")], None);
        assert_eq!(removed.windows, []);
    }
}
