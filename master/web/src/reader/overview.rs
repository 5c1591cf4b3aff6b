//! The overview: the cluster's health, its problems, its size and the latest events.

use std::collections::BTreeMap;
use std::sync::Arc;

use mezzo_authorization::Action;
use mezzo_types::format_silence;
use serde::Serialize;

use super::Reader;
use crate::cluster::{Agent, AgentState, FrameworkState, Masters, Totals};
use crate::content::Amounts;
use crate::events::{Event, Events, Notice, Severity, Target};
use crate::query::Table;
use crate::source::unix_time;

const EVENTS_SHOWN: usize = 30;
/// Allocated percentage of CPUs or memory from which new tasks are likely to wait.
const FULL_PERCENT: f64 = 95.0;
/// Maximum number of suspect agents that each get their own line. More agents are only counted.
const SUSPECTS_NAMED_MAX: usize = 3;
/// Maximum number of lines for the problems that agents report, because an agent chooses the names
/// of its networks.
const PROBLEM_KINDS_MAX: usize = 5;

type AgentCounts = BTreeMap<AgentState, usize>;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct Overview<'a> {
    /// The value of `--cluster`.
    cluster: Option<String>,
    version: &'static str,
    /// The cluster's health in one sentence.
    summary: String,
    /// Most severe first. A failed task is only an event, because its framework may have recovered.
    problems: Vec<Notice>,
    /// Newest first.
    events: Vec<&'a Event>,
    agents: AgentCounts,
    /// Number of frameworks that have not ended.
    frameworks: usize,
    /// Number of tasks that hold resources.
    tasks: usize,
    /// True if the amounts leave out the roles that the viewer may not see.
    partial: bool,
    total: Amounts,
    allocated: Amounts,
    offered: Amounts,
}

pub(super) fn read<'a>(reader: &Reader<'_>, events: &'a Events) -> Overview<'a> {
    let all_agents = reader.cluster.agents();
    let registered = all_agents.iter().filter(|agent| agent.is_registered()).count();
    let mut agents = AgentCounts::new();
    for agent in &all_agents {
        *agents.entry(agent.state()).or_default() += 1;
    }
    let totals = reader.totals();
    let tasks = reader.task_count();
    let events = events.seen_by(reader.viewer);

    let mut problems = master_problems((reader.source.masters)());
    problems.extend(agent_problems(&agents));
    problems.extend(suspects(&all_agents));
    problems.extend(held_spares(&all_agents));
    problems.extend(machine_problems(&all_agents));
    problems.extend(framework_problems(reader));
    problems.extend(shortages(totals));
    problems.sort_by_key(|problem| problem.severity);

    Overview {
        cluster: reader.source.name.clone(),
        version: env!("CARGO_PKG_VERSION"),
        summary: summary(&problems, tasks, registered),
        problems,
        events: events.into_iter().take(EVENTS_SHOWN).collect(),
        agents,
        frameworks: reader.frameworks().filter(|found| found.ended_at().is_none()).count(),
        tasks,
        partial: !reader.viewer.passes(|caller| caller.may_all(Action::ViewRoles)),
        total: Amounts(totals.total.clone()),
        allocated: Amounts(totals.allocated.clone()),
        offered: Amounts(totals.offered.clone()),
    }
}

fn summary(problems: &[Notice], tasks: usize, agents: usize) -> String {
    let load = format!("runs {} on {}", counted(tasks, "task"), counted(agents, "agent"));
    match problems.iter().filter(|problem| problem.severity != Severity::Info).count() {
        0 => format!("The cluster is healthy and {load}."),
        count => format!("The cluster {load} and has {}.", counted(count, "problem")),
    }
}

fn master_problems(masters: Masters) -> Vec<Notice> {
    let silent = masters.masters.iter().filter(|master| !master.active);
    let silent = silent.map(|master| format!("Master {} does not respond", master.address));
    let disk = masters.disk_problem.map(|problem| format!("Leading master: {problem}"));
    let notice =
        |message| Notice { severity: Severity::Critical, message, target: Target::Masters };
    disk.into_iter().chain(silent).map(notice).collect()
}

fn agent_problems(agents: &AgentCounts) -> impl Iterator<Item = Notice> {
    let no_capacity = (!agents.contains_key(&AgentState::Active)).then(|| Notice {
        severity: Severity::Critical,
        message: "No agent is active, so no task can start".to_owned(),
        target: Target::List { table: Table::Agents, state: "" },
    });

    no_capacity.into_iter().chain(agents.iter().filter_map(|(state, count)| {
        let severity = match state {
            AgentState::Active | AgentState::Gone => return None,
            // `suspects` reports these agents with their times.
            AgentState::Suspect => return None,
            AgentState::Deactivated | AgentState::Draining | AgentState::Drained => Severity::Info,
            AgentState::ShuttingDown | AgentState::Disconnected | AgentState::Recovering => {
                Severity::Warning
            }
            AgentState::Unreachable => Severity::Critical,
        };
        in_state(severity, *count, "agent", Table::Agents, state.name())
    }))
}

fn suspects(agents: &[Arc<dyn Agent>]) -> Vec<Notice> {
    let state = AgentState::Suspect;
    let suspects = Vec::from_iter(agents.iter().filter(|agent| agent.state() == state));
    if suspects.len() > SUSPECTS_NAMED_MAX {
        let notice =
            in_state(Severity::Warning, suspects.len(), "agent", Table::Agents, state.name());
        return Vec::from_iter(notice);
    }

    let notices = suspects.into_iter().map(|agent| {
        let hostname = &agent.info().hostname;
        let duration_s = (unix_time() - agent.since()).max(0.0) as u64;
        Notice {
            severity: Severity::Warning,
            message: format!("Agent {}", format_silence(hostname, duration_s)),
            target: Target::Agent { agent_id: agent.id().to_owned() },
        }
    });
    notices.collect()
}

fn held_spares(agents: &[Arc<dyn Agent>]) -> Option<Notice> {
    if !agents.iter().any(|agent| agent.has_spares_held()) {
        return None;
    }
    Some(Notice {
        severity: Severity::Warning,
        message: "Spares are held back, because too many agents fell silent together".to_owned(),
        target: Target::List { table: Table::Agents, state: AgentState::Suspect.name() },
    })
}

/// Returns a line for each kind of problem. The line leads to the first affected agent, whose page
/// has the remedy.
fn machine_problems(agents: &[Arc<dyn Agent>]) -> impl Iterator<Item = Notice> {
    let mut by_kind = BTreeMap::new();
    for agent in agents {
        for (kind, _) in agent.problems().iter() {
            let (_, count) = by_kind.entry(kind.clone()).or_insert((agent, 0));
            *count += 1;
        }
    }

    by_kind.into_iter().take(PROBLEM_KINDS_MAX).map(|(kind, (first, count))| {
        let hostname = &first.info().hostname;
        let message = match count - 1 {
            0 => format!("On {hostname}, {kind}"),
            others => format!("On {hostname} and {}, {kind}", counted(others, "other agent")),
        };
        let target = Target::Agent { agent_id: first.id().to_owned() };
        Notice { severity: Severity::Warning, message, target }
    })
}

fn framework_problems(reader: &Reader<'_>) -> impl Iterator<Item = Notice> {
    [FrameworkState::Disconnected, FrameworkState::Recovered].into_iter().filter_map(|state| {
        let expected = reader.frameworks().filter(|framework| !framework.is_detached());
        let count = expected.filter(|framework| framework.state() == state).count();
        in_state(Severity::Warning, count, "framework", Table::Frameworks, state.name())
    })
}

/// Reports that `count` rows of a table have a state.
fn in_state(
    severity: Severity,
    count: usize,
    noun: &str,
    table: Table,
    state: &'static str,
) -> Option<Notice> {
    let subject = counted(count, noun);
    let words = state.replace('_', " ");
    let message = match (state, count) {
        (_, 0) => return None,
        ("recovered" | "recovering", _) => {
            format!("{subject} did not reconnect to the new leader yet")
        }
        (_, 1) => format!("{subject} is {words}"),
        _ => format!("{subject} are {words}"),
    };
    Some(Notice { severity, message, target: Target::List { table, state } })
}

fn shortages(totals: &Totals) -> impl Iterator<Item = Notice> {
    [("cpus", "CPUs are"), ("mem", "memory is")].into_iter().filter_map(|(name, subject)| {
        let [allocated, total] =
            [&totals.allocated, &totals.total].map(|sum| sum.get(&name.into()).to_f64());
        let percent = 100.0 * allocated / total;
        (total > 0.0 && percent >= FULL_PERCENT).then(|| Notice {
            severity: Severity::Warning,
            message: format!("{:.0}% of the {subject} allocated", percent.min(100.0)),
            target: Target::List { table: Table::Agents, state: "" },
        })
    })
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
