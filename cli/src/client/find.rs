//! Looks up tasks, agents and frameworks by id, partial id, name or host.

mod machines;
mod owners;

use mezzo_sdk::v1::master::response::{GetFrameworks, GetTasks, get_agents, get_frameworks};
use mezzo_sdk::v1::{self, Task};
use mezzo_sdk::{Master, is_terminal};
use mezzo_types::Uuid16;
use tokio::task::JoinSet;

pub(crate) use self::machines::{agent_on, gone_agents_on, host, known_agents};
pub(crate) use self::owners::{check_one_owner, rival, visible_tasks};
use crate::app::instance_of;
use crate::output::failure::{Failure, note};
use crate::output::machines::Machines;
use crate::output::task_names::TaskNames;

/// Number of agents queried concurrently for a task that the master has forgotten.
const CONCURRENT_QUERIES: usize = 32;
/// Maximum cluster size, in agents, for asking the agents about a task that the master has
/// forgotten.
pub(crate) const QUERIED_AGENTS_MAX: usize = 2000;
/// Maximum number of matches that an error lists.
const LISTED_MAX: usize = 8;

/// Returns whether an operator has drained or deactivated an agent.
pub(crate) fn is_inactive(agent: &get_agents::Agent) -> bool {
    agent.deactivated() || agent.drain_info.is_some()
}

/// Finds a task by id, name or id prefix. Prefers an active task, then the most recently ended
/// task. Ids are unique only within a framework, so two active tasks may have the same id. Fails if
/// the tasks of [several owners](check_one_owner) match.
pub(crate) fn task<'t>(
    tasks: &'t GetTasks,
    wanted: &str,
    framework: Option<&str>,
) -> Result<&'t Task, Failure> {
    task_and_matches(tasks, wanted, framework).map(|(task, _)| task)
}

/// Like [`task`], but also returns the number of tasks that match.
fn task_and_matches<'t>(
    tasks: &'t GetTasks,
    wanted: &str,
    framework: Option<&str>,
) -> Result<(&'t Task, usize), Failure> {
    check_one_owner(tasks, &[wanted], framework)?;

    let (ended, active): (Vec<&Task>, Vec<&Task>) =
        listed_tasks(tasks, framework).partition(|task| is_terminal(task.state()));
    let is_id = |task: &&&Task| task.task_id.value == wanted;
    let is_name = |task: &&&Task| has_name(task, wanted);
    let is_prefix = |task: &&&Task| {
        let id = &task.task_id.value;
        // While the app `db` has no task, its name must not select the app `db-prod`.
        has_id_prefix(id, wanted)
            && instance_of(id).is_none_or(|(app, _)| wanted.len() >= app.len())
    };

    let matchers: [&dyn Fn(&&&Task) -> bool; 3] = [&is_id, &is_name, &is_prefix];
    for matcher in matchers {
        let active: Vec<&Task> = active.iter().filter(matcher).copied().collect();
        let matches = active.len() + ended.iter().filter(matcher).count();
        match active.as_slice() {
            [task] => return Ok((*task, matches)),
            [] => {}
            several => return Err(ambiguous(wanted, several)),
        }

        let ended = ended.iter().filter(matcher).copied();
        if let Some(task) = ended.max_by(|a, b| last_status_time(a).total_cmp(&last_status_time(b)))
        {
            return Ok((task, matches));
        }
    }

    let framework_suffix = framework.map_or(String::new(), |id| format!(" of the framework {id}"));
    let failure = Failure::new(format!("task {wanted:?}{framework_suffix} was not found"));
    // The tasks of the app `/shop/web` are named `web.shop`. Only suggest them, so that `kill`
    // never guesses.
    Err(match active.iter().find(|task| task.name.split('.').next() == Some(wanted)) {
        Some(similar) => {
            let instance = TaskNames::of(similar).map(|names| names.instance());
            failure.hint(format!("did you mean {:?}?", instance.as_ref().unwrap_or(&similar.name)))
        }
        None => failure
            .hint("`mezzo ps --all` lists all tasks, including ended tasks")
            .with_unknown_name(wanted),
    })
}

/// Returns whether `word` is the task's name, or a name that tables print instead of its id.
fn has_name(task: &Task, word: &str) -> bool {
    task.name == word || TaskNames::of(task).is_some_and(|names| names.contains(word))
}

/// Returns the tasks of `framework` or of all frameworks. Ended tasks come last.
pub(crate) fn listed_tasks<'t>(
    tasks: &'t GetTasks,
    framework: Option<&str>,
) -> impl Iterator<Item = &'t Task> {
    let all = tasks.tasks.iter().chain(&tasks.unreachable_tasks).chain(&tasks.completed_tasks);
    all.filter(move |task| framework.is_none_or(|id| task.framework_id.value == id))
}

/// Returns whether `id` begins with `part` without splitting a number: `web.1` does not match
/// `web.10`, which is another task.
fn has_id_prefix(id: &str, part: &str) -> bool {
    if part.is_empty() {
        return false;
    }
    let Some(rest) = id.strip_prefix(part) else { return false };

    // Check whether the prefix cuts a number in two, as `S1` does in `S10`. `before` is the
    // prefix's last word without its leading letters (`1`), and `after` is the rest of that word in
    // the id (`0`).
    let is_separator = |c: char| !c.is_ascii_alphanumeric();
    let before = part.rsplit(is_separator).next().unwrap_or_default();
    let before = before.trim_start_matches(|c: char| c.is_ascii_alphabetic());
    let after = rest.split(is_separator).next().unwrap_or_default();
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    !(is_number(before) && is_number(after))
}

/// Returns whether a task has exactly this id or name.
pub(crate) fn has_exact_match(tasks: &GetTasks, wanted: &str) -> bool {
    listed_tasks(tasks, None).any(|task| task.task_id.value == wanted || has_name(task, wanted))
}

fn ambiguous(wanted: &str, matching_tasks: &[&Task]) -> Failure {
    let ids: Vec<String> = matching_tasks
        .iter()
        .take(LISTED_MAX)
        .map(|task| format!("{} (framework {})", task.task_id.value, task.framework_id.value))
        .collect();
    let failure = Failure::new(format!(
        "{} active tasks match {wanted:?}: {}{}",
        matching_tasks.len(),
        ids.join(", "),
        if matching_tasks.len() > ids.len() { ", …" } else { "" }
    ));
    failure.hint("use the full id of one of these tasks")
}

/// Returns the note that says which task was chosen, if several tasks match.
fn choice_note(wanted: &str, chosen: &Task, matches: usize) -> Option<String> {
    if matches <= 1 {
        return None;
    }

    let rule = if is_terminal(chosen.state()) { "most recently ended" } else { "active" };
    Some(format!(
        "{matches} tasks match {wanted:?}; using the {rule} task, {} (framework {})\n\
         to select another task, give its full id and --framework ID",
        chosen.task_id.value, chosen.framework_id.value
    ))
}

/// Returns the time of the newest status, in seconds since 1970.
pub(crate) fn last_status_time(task: &Task) -> f64 {
    task.statuses.iter().filter_map(|status| status.timestamp).fold(0.0, f64::max)
}

/// Finds a task as [`task`] does, and asks the agents if the master does not know the task. Agents
/// remember ended tasks that the master's history has dropped. If an agent knew the task, that
/// agent is returned too. If several tasks match, prints a note that names the chosen task.
pub(crate) async fn task_in_list_or_agents(
    master: &Master,
    tasks: &GetTasks,
    wanted: &str,
    framework: Option<&str>,
) -> Result<(Task, Option<get_agents::Agent>), Failure> {
    let mut reported = GetTasks::default();
    let mut agents = Vec::new();
    if !listed_tasks(tasks, framework).any(|task| owners::matches(task, wanted)) {
        (reported.tasks, agents) =
            search_agents(master, wanted, framework).await.into_iter().unzip();
    }

    let tasks = if agents.is_empty() { tasks } else { &reported };
    let (task, matches) = task_and_matches(tasks, wanted, framework)?;
    if let Some(text) = choice_note(wanted, task, matches) {
        note(&text);
    }

    let origin = reported.tasks.iter().zip(agents).find(|(listed, _)| *listed == task);
    Ok((task.clone(), origin.map(|(_, agent)| agent)))
}

/// Asks all agents for the tasks that match, and returns each task with its agent. Asks no agent if
/// the cluster has more than `QUERIED_AGENTS_MAX` agents, because asking would take too long.
async fn search_agents(
    master: &Master,
    wanted: &str,
    framework: Option<&str>,
) -> Vec<(Task, get_agents::Agent)> {
    let agents = master.agents().await.unwrap_or_default().agents;
    if agents.len() > QUERIED_AGENTS_MAX {
        return Vec::new();
    }

    let mut waiting = agents.into_iter();
    let mut queries = JoinSet::new();
    let mut found = Vec::new();
    loop {
        for agent in waiting.by_ref().take(CONCURRENT_QUERIES - queries.len()) {
            let master = master.clone();
            queries.spawn(async move {
                let response = master.agent(&agent).await.ok()?.tasks().await.ok()?;
                let tasks = GetTasks {
                    tasks: response.launched_tasks,
                    completed_tasks: [response.completed_tasks, response.terminated_tasks].concat(),
                    ..GetTasks::default()
                };
                Some((tasks, agent))
            });
        }

        let Some(joined) = queries.join_next().await else { return found };
        let Ok(Some((tasks, agent))) = joined else { continue };
        for task in listed_tasks(&tasks, framework).filter(|task| owners::matches(task, wanted)) {
            found.push((task.clone(), agent.clone()));
        }
    }
}

/// Finds an agent among those that are connected to the master.
pub(crate) async fn agent(
    master: &Master,
    agent_id: &v1::AgentId,
) -> Result<get_agents::Agent, Failure> {
    let all = master.agents().await?;
    let found = all.agents.iter().find(|agent| agent.agent_info.id.as_ref() == Some(agent_id));
    found.cloned().ok_or_else(|| {
        let machines = Machines::new(&all);
        let name = machines.of_agent(&agent_id.value);
        Failure::new(format!("the task's agent {name} is not connected to the master")).hint(
            format!(
                "the task's files are on that agent's machine, in slaves/{} of its work directory; \
                 `mezzo agents` shows the agent's state, unless it was removed",
                agent_id.value
            ),
        )
    })
}

/// Finds an agent by id, host, id prefix or id suffix. A host name can also match agents that ran
/// on that host earlier, so registered agents take precedence over recovered and unreachable
/// agents.
pub(crate) async fn agent_id(master: &Master, wanted: &str) -> Result<v1::AgentId, Failure> {
    let (registered, unregistered) = agents(master, wanted).await?;
    Ok(v1::AgentId { value: choose_from("agent", wanted, &[registered, unregistered])? })
}

/// Like [`agent_id`], but fails if several agents match, even if only one of them is registered.
/// Irreversible commands use this function, so that they never pick the wrong agent of a host.
pub(crate) async fn only_agent_id(master: &Master, wanted: &str) -> Result<v1::AgentId, Failure> {
    let (mut all, unregistered) = agents(master, wanted).await?;
    all.extend(unregistered);
    Ok(v1::AgentId { value: choose_from("agent", wanted, &[all])? })
}

/// Returns the registered agents, and the recovered or unreachable agents. The agents on the
/// machine with the host name `wanted` get that name too.
async fn agents(
    master: &Master,
    wanted: &str,
) -> Result<(Vec<MatchCandidate>, Vec<MatchCandidate>), Failure> {
    let all = master.agents().await?;
    let machine = agent_on(&all, wanted)?;
    let to_candidate = |info: &v1::AgentInfo| {
        let mut names = vec![info.hostname.clone(), format!("{}:{}", info.hostname, info.port())];
        if machine.is_some_and(|named| named.hostname == info.hostname) {
            names.push(wanted.to_owned());
        }
        Some(MatchCandidate { id: info.id.as_ref()?.value.clone(), names })
    };

    let registered = all.agents.iter().map(|agent| &agent.agent_info);
    let unreachable = all.unreachable_agents.iter().map(|agent| &agent.agent_info);
    let unregistered = all.recovered_agents.iter().chain(unreachable);
    Ok((
        registered.filter_map(to_candidate).collect(),
        unregistered.filter_map(to_candidate).collect(),
    ))
}

/// Finds a framework by id, name, id prefix or id suffix.
pub(crate) async fn framework_id(master: &Master, wanted: &str) -> Result<String, Failure> {
    framework_id_in(&master.frameworks().await?, wanted)
}

/// Resolves `--framework` to a framework id, if the flag was given.
pub(crate) async fn given_framework(
    master: &Master,
    wanted: Option<&str>,
) -> Result<Option<String>, Failure> {
    match wanted {
        Some(wanted) => framework_id(master, wanted).await.map(Some),
        None => Ok(None),
    }
}

/// Like [`framework_id`], for a list that was already fetched.
pub(crate) fn framework_id_in(all: &GetFrameworks, wanted: &str) -> Result<String, Failure> {
    let candidates = |frameworks: &[get_frameworks::Framework]| {
        let infos = frameworks.iter().map(|framework| &framework.framework_info);
        Vec::from_iter(infos.filter_map(|info| {
            Some(MatchCandidate {
                id: info.id.as_ref()?.value.clone(),
                names: vec![info.name.clone()],
            })
        }))
    };
    let groups = [candidates(&all.frameworks), candidates(&all.completed_frameworks)];
    choose_from("framework", wanted, &groups)
}

struct MatchCandidate {
    id: String,
    names: Vec<String>,
}

/// Returns the id of the matching item from the first group that has a match.
fn choose_from(
    kind: &str,
    wanted: &str,
    groups: &[Vec<MatchCandidate>],
) -> Result<String, Failure> {
    for group in groups {
        if let Some(id) = choose(kind, wanted, group)? {
            return Ok(id);
        }
    }
    Err(Failure::new(format!("{kind} {wanted:?} was not found"))
        .hint(format!("`mezzo {kind}s` lists the {kind}s")))
}

/// Returns the id of the matching item, if any. Fails if several items match.
fn choose(kind: &str, wanted: &str, items: &[MatchCandidate]) -> Result<Option<String>, Failure> {
    let is_issued_id = |item: &&MatchCandidate| item.id == wanted && is_issued(wanted);
    // Agent and framework ids all begin with the cluster id, so a short prefix is ambiguous.
    // Therefore also accept the part after the last dash. A framework chooses its name and may
    // choose its id, so neither takes precedence.
    let is_word = |item: &&MatchCandidate| {
        item.id == wanted
            || item.names.iter().any(|name| name == wanted)
            || (!wanted.is_empty() && item.id.rsplit('-').next() == Some(wanted))
    };
    let is_prefix = |item: &&MatchCandidate| has_id_prefix(&item.id, wanted);

    let matchers: [&dyn Fn(&&MatchCandidate) -> bool; 3] = [&is_issued_id, &is_word, &is_prefix];
    for matcher in matchers {
        let ids: Vec<&str> = items.iter().filter(matcher).map(|item| item.id.as_str()).collect();
        match ids.as_slice() {
            [id] => return Ok(Some((*id).to_owned())),
            [] => {}
            several => {
                let listed_ids =
                    several.iter().take(LISTED_MAX).copied().collect::<Vec<_>>().join(", ");
                return Err(Failure::new(format!(
                    "{} {kind}s match {wanted:?}: {listed_ids}",
                    several.len()
                ))
                .hint(format!("use the full id of one of these {kind}s")));
            }
        }
    }
    Ok(None)
}

/// Returns whether `id` has the form of the ids that masters issue: a cluster id, a dash and a
/// counter.
fn is_issued(id: &str) -> bool {
    id.rsplit_once('-').is_some_and(|(cluster, _)| Uuid16::parse(cluster).is_some())
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1::{TaskState, TaskStatus};

    use super::*;

    fn test_task(id: &str, framework: &str, state: TaskState, timestamp: f64) -> Task {
        Task {
            task_id: v1::TaskId { value: id.to_owned() },
            framework_id: v1::FrameworkId { value: framework.to_owned() },
            state: state as i32,
            statuses: vec![TaskStatus { timestamp: Some(timestamp), ..Default::default() }],
            ..Default::default()
        }
    }

    fn cluster() -> GetTasks {
        GetTasks {
            tasks: vec![
                test_task("web", "f1", TaskState::TaskRunning, 5.0),
                test_task("twin", "f1", TaskState::TaskRunning, 5.0),
                test_task("twin", "f2", TaskState::TaskStaging, 6.0),
            ],
            completed_tasks: vec![
                test_task("web", "f0", TaskState::TaskFinished, 9.0),
                test_task("old", "f1", TaskState::TaskFailed, 1.0),
                test_task("old", "f2", TaskState::TaskFinished, 2.0),
            ],
            ..Default::default()
        }
    }

    fn check(id: &str, framework: Option<&str>, expect: Result<&str, &str>) {
        let tasks = cluster();
        match (task(&tasks, id, framework), expect) {
            (Ok(task), Ok(expected)) => assert_eq!(task.framework_id.value, expected),
            (Err(failure), Err(part)) => {
                let text = format!("{failure:?}");
                assert!(text.contains(part), "{text}");
            }
            (actual, _) => panic!("{id}: {actual:?}"),
        }
    }

    #[test]
    fn prefers_active_task_then_newest_completed() {
        check("web", None, Ok("f1"));
        check("web", Some("f0"), Ok("f0"));
        check("old", None, Ok("f2"));
    }

    #[test]
    fn names_chosen_task_only_if_several_match() {
        let tasks = cluster();
        let note_for = |wanted: &str, framework: Option<&str>| {
            let (task, matches) = task_and_matches(&tasks, wanted, framework).expect("a task");
            choice_note(wanted, task, matches).unwrap_or_default()
        };
        assert_eq!(
            note_for("web", None).lines().next(),
            Some("2 tasks match \"web\"; using the active task, web (framework f1)")
        );
        assert!(note_for("old", None).contains("the most recently ended task, old (framework f2)"));
        assert_eq!(note_for("web", Some("f0")), "");
    }

    /// `S1` must not match `S10`. Otherwise a command for a removed agent or task could affect
    /// another agent or task.
    #[test]
    fn prefix_does_not_split_number() {
        let candidate = |id: &str| MatchCandidate { id: id.to_owned(), names: Vec::new() };
        let agents = ["c1-S10", "c1-S11", "c1-S2"].map(candidate);
        let chosen = |wanted| choose("agent", wanted, &agents).ok().flatten();
        assert_eq!(chosen("S10").as_deref(), Some("c1-S10"));
        assert_eq!(chosen("c1-S2").as_deref(), Some("c1-S2"));
        for unknown in ["c1-S1", "S1", "c1-S", "c", ""] {
            assert_eq!(chosen(unknown), None, "{unknown}");
        }
        assert!(has_id_prefix("web.10", "web") && !has_id_prefix("web.10", "web.1"));
        assert!(has_id_prefix("app.3f19a-2", "app.3f1"), "no number");
    }

    #[test]
    fn chosen_id_or_name_does_not_shadow_another_framework() {
        let issued = "5a1d3c9e-0b7f-4c21-9d6e-2f8a7b4c1e03-0007";
        let framework = |id: &str, name: &str| MatchCandidate {
            id: id.to_owned(),
            names: vec![name.to_owned()],
        };
        let frameworks =
            [framework(issued, "marathon"), framework("marathon", issued), framework("x", "0007")];
        choose("framework", "marathon", &frameworks).unwrap_err();
        choose("framework", "0007", &frameworks).unwrap_err();
        assert_eq!(choose("framework", issued, &frameworks).unwrap().as_deref(), Some(issued));
    }

    #[test]
    fn prefix_does_not_split_name_of_app() {
        let mut tasks = cluster();
        tasks.tasks[0].task_id.value = "db-prod.instance-1f._app.1".to_owned();
        task(&tasks, "db", None).unwrap_err();
        task(&tasks, "db-prod", None).unwrap();
    }

    #[test]
    fn suggests_task_of_app_in_group() {
        let mut tasks = cluster();
        tasks.tasks[0].name = "api.shop".to_owned();
        let text = format!("{:?}", task(&tasks, "api", None).unwrap_err());
        assert!(text.contains("did you mean") && text.contains("api.shop"), "{text}");
    }

    #[test]
    fn reports_ambiguous_and_unknown_tasks() {
        check("twin", None, Err("twin (role -, framework f2)"));
        check("twin", Some("f2"), Ok("f2"));
        check("nobody", None, Err("was not found"));
        check("web", Some("f9"), Err("of the framework f9"));
    }
}
