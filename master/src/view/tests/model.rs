//! Property test that compares the view with a simple model under random changes.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_master_core::TaskDelta;
use mezzo_proto::v1::master::response::{get_agents, get_frameworks};
use mezzo_types::{FrameworkId, OfferId, TaskId};
use proptest::prelude::*;

use super::*;
use crate::view::HistoryLimits;

const FRAMEWORKS: [&str; 3] = ["f0", "f1", "f2"];
const AGENTS: [&str; 3] = ["a0", "a1", "a2"];
const STATES: [TaskState; 6] = [
    TaskState::TaskStaging,
    TaskState::TaskRunning,
    TaskState::TaskUnreachable,
    TaskState::TaskFinished,
    TaskState::TaskFailed,
    TaskState::TaskLost,
];
/// Maximum number of completed tasks per framework.
const COMPLETED_TASKS_MAX: usize = 5;

#[derive(Debug, Clone)]
enum Action {
    Framework(usize),
    FrameworkGone(usize),
    Agent(usize, AgentState),
    AgentGone(usize),
    Task(usize, u8, usize, usize),
    TaskGone(usize, u8),
    Offer(u8, usize, usize),
    OfferGone(u8),
    Executor(usize, u8, usize),
    ExecutorGone(usize, u8, usize),
    Read,
}

fn action() -> impl Strategy<Value = Action> {
    let framework = 0..FRAMEWORKS.len();
    let agent = 0..AGENTS.len();
    let state = prop_oneof![
        3 => Just(AgentState::Active),
        1 => Just(AgentState::Disconnected),
        1 => Just(AgentState::Recovered),
        1 => Just(AgentState::Unreachable),
        1 => Just(AgentState::Gone),
    ];

    prop_oneof![
        4 => framework.clone().prop_map(Action::Framework),
        1 => framework.clone().prop_map(Action::FrameworkGone),
        4 => (agent.clone(), state).prop_map(|(agent, state)| Action::Agent(agent, state)),
        1 => agent.clone().prop_map(Action::AgentGone),
        20 => (framework.clone(), 0..12_u8, agent.clone(), 0..STATES.len())
            .prop_map(|(framework, id, agent, state)| Action::Task(framework, id, agent, state)),
        10 => (framework.clone(), 0..12_u8)
            .prop_map(|(framework, id)| Action::TaskGone(framework, id)),
        3 => (framework.clone(), 0..3_u8, agent.clone())
            .prop_map(|(framework, id, agent)| Action::Executor(framework, id, agent)),
        3 => (framework.clone(), 0..3_u8, agent.clone())
            .prop_map(|(framework, id, agent)| Action::ExecutorGone(framework, id, agent)),
        6 => (0..8_u8, framework, agent)
            .prop_map(|(id, framework, agent)| Action::Offer(id, framework, agent)),
        4 => (0..8_u8).prop_map(Action::OfferGone),
        2 => Just(Action::Read),
    ]
}

/// Reference model made of plain maps.
#[derive(Debug, Default, Clone, PartialEq)]
struct Model {
    frameworks: BTreeSet<String>,
    completed_frameworks: Vec<String>,
    agents: BTreeMap<String, AgentState>,
    /// Agent and state, by framework id and task id.
    tasks: BTreeMap<(String, String), (String, TaskState)>,
    /// The most recently completed tasks of each framework.
    completed: BTreeMap<String, Vec<(String, String, TaskState)>>,
    /// Framework id and agent id, by offer id.
    offers: BTreeMap<String, (String, String)>,
    /// Framework id, agent id and executor id of each executor.
    executors: BTreeSet<(String, String, String)>,
}

impl Model {
    fn complete(&mut self, framework: &str, id: &str) {
        let key = (framework.to_owned(), id.to_owned());
        if let Some((agent, state)) = self.tasks.remove(&key) {
            let completed = self.completed.entry(framework.to_owned()).or_default();
            completed.push((id.to_owned(), agent, state));
            if completed.len() > COMPLETED_TASKS_MAX {
                completed.remove(0);
            }
        }
    }

    fn complete_framework(&mut self, id: &str) {
        if self.frameworks.remove(id) {
            let tasks: Vec<_> = self.tasks.keys().filter(|(f, _)| f == id).cloned().collect();
            for (framework, task) in tasks {
                self.complete(&framework, &task);
            }
            self.offers.retain(|_, (framework, _)| framework != id);
            self.executors.retain(|(framework, _, _)| framework != id);
            self.completed_frameworks.push(id.to_owned());
        }
    }
}

fn apply(view: &View, model: &mut Model, action: &Action) {
    match action {
        Action::Framework(index) => {
            let id = FRAMEWORKS[*index];
            view.apply(framework(id));
            // A completed framework that returns leaves the history.
            if model.frameworks.insert(id.to_owned()) {
                model.completed_frameworks.retain(|completed_id| completed_id != id);
                model.completed.remove(id);
            }
        }
        Action::FrameworkGone(index) => {
            let id = FRAMEWORKS[*index];
            view.apply(ViewChange::FrameworkCompleted { id: id.into(), unix_ns: 9 * SECOND });
            model.complete_framework(id);
        }
        Action::Agent(index, state) => {
            model.agents.insert(AGENTS[*index].to_owned(), *state);
            view.apply(agent(AGENTS[*index], *state));
        }
        Action::AgentGone(index) => {
            model.agents.remove(AGENTS[*index]);
            view.apply(ViewChange::AgentRemoved(AGENTS[*index].into()));
        }
        Action::Task(framework, id, agent, state) => {
            put_task(view, model, FRAMEWORKS[*framework], *id, AGENTS[*agent], STATES[*state]);
        }
        Action::TaskGone(framework, id) => {
            let framework = FRAMEWORKS[*framework];
            let id = format!("t{id}");
            view.apply(ViewChange::TaskCompleted(
                FrameworkId::from(framework),
                TaskId::from(id.as_str()),
            ));
            model.complete(framework, &id);
        }
        Action::Offer(id, framework, agent) => {
            let id = format!("o{id}");
            let framework = FRAMEWORKS[*framework];
            let agent = AGENTS[*agent];
            view.apply(ViewChange::Offer(new_offer(offer(&id, framework, agent))));
            model.offers.remove(&id);
            if model.frameworks.contains(framework) {
                model.offers.insert(id, (framework.to_owned(), agent.to_owned()));
            }
        }
        Action::OfferGone(id) => {
            let id = format!("o{id}");
            view.apply(ViewChange::OfferRemoved(OfferId::from(id.as_str())));
            model.offers.remove(&id);
        }
        Action::Executor(framework, id, agent) => {
            put_executor(view, model, FRAMEWORKS[*framework], *id, AGENTS[*agent]);
        }
        Action::ExecutorGone(framework, id, agent) => {
            let framework = FRAMEWORKS[*framework];
            let agent = AGENTS[*agent];
            let id = format!("e{id}");
            view.apply(ViewChange::ExecutorRemoved {
                framework: framework.into(),
                agent: agent.into(),
                executor: id.as_str().into(),
            });
            model.executors.remove(&(framework.to_owned(), agent.to_owned(), id));
        }
        Action::Read => {}
    }
}

fn put_task(
    view: &View,
    model: &mut Model,
    framework: &str,
    id: u8,
    agent: &str,
    state: TaskState,
) {
    let id = format!("t{id}");
    let full_task = task(framework, &id, agent, state);
    let existing = model.tasks.get(&(framework.to_owned(), id.clone()));

    // If the task exists already, send about half of its changes as a `TaskDelta` instead
    // of the whole task.
    view.apply(match existing {
        Some((agent_id, _))
            if *agent_id == agent && (id.len() + state as usize).is_multiple_of(2) =>
        {
            ViewChange::TaskDelta(TaskDelta {
                framework: framework.into(),
                task: id.as_str().into(),
                state,
                status: full_task.statuses.last().cloned().map(Into::into),
                status_update_state: full_task.status_update_state,
                status_update_uuid: full_task.status_update_uuid,
            })
        }
        _ => ViewChange::Task(full_task),
    });

    if model.frameworks.contains(framework) {
        let key = (framework.to_owned(), id.clone());
        if model.tasks.get(&key).is_some_and(|(other, _)| other != agent) {
            model.complete(framework, &id);
        }
        model.tasks.insert(key, (agent.to_owned(), state));
    }
}

fn put_executor(view: &View, model: &mut Model, framework: &str, id: u8, agent: &str) {
    let id = format!("e{id}");
    let info = v1::ExecutorInfo {
        executor_id: v1::ExecutorId { value: id.clone() },
        resources: own_resources(framework),
        ..v1::ExecutorInfo::default()
    };
    view.apply(ViewChange::Executor { framework: framework.into(), agent: agent.into(), info });

    if model.frameworks.contains(framework) {
        model.executors.insert((framework.to_owned(), agent.to_owned(), id));
    }
}

/// Returns an executor's own resources.
fn own_resources(framework: &str) -> Vec<v1::Resource> {
    resources("cpus:0.25", Some(&format!("role-{framework}")))
}

/// Returns the resources of the executors that match `filter`.
fn executor_resources(
    model: &Model,
    filter: impl Fn(&(String, String, String)) -> bool,
) -> impl Iterator<Item = Vec<v1::Resource>> {
    model
        .executors
        .iter()
        .filter(move |key| filter(key))
        .map(|(framework, _, _)| own_resources(framework))
}

fn holds_resources(state: TaskState) -> bool {
    !mezzo_types::is_terminal(state) && state != TaskState::TaskUnreachable
}

fn sum(messages: impl Iterator<Item = Vec<v1::Resource>>) -> Resources {
    messages.map(|list| Resources::from_proto(&list).expect("resources")).sum()
}

fn tasks_by_id(tasks: &[v1::Task]) -> BTreeMap<(String, String), (String, TaskState)> {
    let entry = |task: &v1::Task| {
        let key = (task.framework_id.value.clone(), task.task_id.value.clone());
        (key, (task.agent_id.value.clone(), task.state()))
    };
    tasks.iter().map(entry).collect()
}

fn check(view: &View, model: &Model) {
    let tasks = read(view, Read::Tasks).get_tasks.expect("tasks");
    let (unreachable, live): (BTreeMap<_, _>, BTreeMap<_, _>) = model
        .tasks
        .clone()
        .into_iter()
        .partition(|(_, (_, state))| *state == TaskState::TaskUnreachable);
    assert_eq!(tasks_by_id(&tasks.tasks), live);
    assert_eq!(tasks_by_id(&tasks.unreachable_tasks), unreachable);

    let mut completed: Vec<_> = tasks
        .completed_tasks
        .iter()
        .map(|t| (t.framework_id.value.clone(), t.task_id.value.clone(), t.state()))
        .collect();
    completed.sort();
    let mut expected: Vec<_> = model
        .completed
        .iter()
        .flat_map(|(framework, tasks)| {
            tasks.iter().map(|(id, _, state)| (framework.clone(), id.clone(), *state))
        })
        .collect();
    expected.sort();
    assert_eq!(completed, expected);

    let agents = read(view, Read::Agents).get_agents.expect("agents");
    let ids = |list: &mut dyn Iterator<Item = &v1::AgentInfo>| -> BTreeSet<String> {
        list.filter_map(|info| info.id.as_ref()).map(|id| id.value.clone()).collect()
    };
    let model_ids = |wanted: &[AgentState]| -> BTreeSet<String> {
        let matching = model.agents.iter().filter(|(_, state)| wanted.contains(state));
        matching.map(|(id, _)| id.clone()).collect()
    };

    let registered = model_ids(&[AgentState::Active, AgentState::Disconnected]);
    assert_eq!(ids(&mut agents.agents.iter().map(|a| &a.agent_info)), registered);
    assert_eq!(ids(&mut agents.recovered_agents.iter()), model_ids(&[AgentState::Recovered]));
    let unreachable = &mut agents.unreachable_agents.iter().map(|a| &a.agent_info);
    assert_eq!(ids(unreachable), model_ids(&[AgentState::Unreachable]));
    assert_eq!(
        ids(&mut agents.gone_agents.iter().map(|a| &a.agent_info)),
        model_ids(&[AgentState::Gone])
    );
    for agent in &agents.agents {
        check_agent(agent, model);
    }

    let frameworks = read(view, Read::Frameworks).get_frameworks.expect("frameworks");
    let framework_ids: BTreeSet<String> = frameworks.frameworks.iter().map(framework_id).collect();
    assert_eq!(framework_ids, model.frameworks);
    let completed_ids: Vec<String> =
        frameworks.completed_frameworks.iter().map(framework_id).collect();
    assert_eq!(completed_ids, model.completed_frameworks);
    for framework in &frameworks.frameworks {
        check_framework(framework, model);
    }

    check_roles(view, model);
    check_summary(view, model);
}

fn framework_id(framework: &get_frameworks::Framework) -> String {
    framework.framework_info.id.as_ref().expect("an id").value.clone()
}

fn parsed(messages: &[v1::Resource]) -> Resources {
    Resources::from_proto(messages).expect("resources")
}

fn check_agent(agent: &get_agents::Agent, model: &Model) {
    let id = &agent.agent_info.id.as_ref().expect("an id").value;
    let active_tasks = model
        .tasks
        .iter()
        .filter(|(_, (agent_id, state))| agent_id == id && holds_resources(*state));
    let task_resources =
        active_tasks.map(|((f, t), (agent_id, state))| task(f, t, agent_id, *state).resources);
    let expected =
        sum(task_resources.chain(executor_resources(model, |(_, agent_id, _)| agent_id == id)));
    assert_eq!(parsed(&agent.allocated_resources), expected, "allocated on {id}");

    let offers = model.offers.iter().filter(|(_, (_, agent_id))| agent_id == id);
    let expected =
        sum(offers.map(|(offer_id, (f, agent_id))| offer(offer_id, f, agent_id).resources));
    assert_eq!(parsed(&agent.offered_resources), expected, "offered on {id}");
}

fn check_framework(framework: &get_frameworks::Framework, model: &Model) {
    let id = framework_id(framework);
    let active_tasks =
        model.tasks.iter().filter(|((f, _), (_, state))| *f == id && holds_resources(*state));
    let task_resources =
        active_tasks.map(|((f, t), (agent_id, state))| task(f, t, agent_id, *state).resources);
    let expected = sum(task_resources.chain(executor_resources(model, |(f, _, _)| *f == id)));
    assert_eq!(parsed(&framework.allocated_resources), expected, "allocated to {id}");

    let expected_offers: BTreeSet<String> =
        model.offers.iter().filter(|(_, (f, _))| *f == id).map(|(id, _)| id.clone()).collect();
    let actual_offers: BTreeSet<String> =
        framework.offers.iter().map(|o| o.id.value.clone()).collect();
    assert_eq!(actual_offers, expected_offers);
    let cpus = parsed(&framework.offered_resources).cpus().to_f64();
    assert_eq!(cpus, expected_offers.len() as f64, "offered to {id}");
}

fn check_roles(view: &View, model: &Model) {
    let roles = read(view, Read::Roles).get_roles.expect("roles").roles;
    for role in roles {
        let id = role.name.strip_prefix("role-").expect("the role should start with `role-`");
        let tasks =
            model.tasks.iter().filter(|((f, _), (_, state))| f == id && holds_resources(*state));
        let offers = model.offers.values().filter(|(f, _)| f == id);
        let executors = executor_resources(model, |(f, _, _)| f == id).count() as f64;
        let cpus = 0.5 * tasks.count() as f64 + offers.count() as f64 + 0.25 * executors;
        assert_eq!(parsed(&role.resources).cpus().to_f64(), cpus, "{}", role.name);

        let subscribed: Vec<&str> = role.frameworks.iter().map(|id| id.value.as_str()).collect();
        assert_eq!(subscribed, Vec::from_iter(model.frameworks.contains(id).then_some(id)));
    }
}

fn check_summary(view: &View, model: &Model) {
    let answer = view.snapshot().summary(&super::json::master());
    let summary: serde_json::Value = serde_json::from_slice(&answer.concat()).expect("JSON");
    let count = |filter: &dyn Fn(&str, &str) -> bool, state: TaskState| {
        let live =
            model.tasks.iter().filter(|((f, _), (a, s))| filter(f, a) && *s == state).count();
        let ended = model.completed.iter().filter(|(f, _)| model.frameworks.contains(*f)).flat_map(
            |(f, tasks)| tasks.iter().filter(move |(_, a, s)| filter(f, a) && *s == state),
        );
        (live + ended.count()) as u64
    };

    for entry in summary["frameworks"].as_array().expect("frameworks") {
        let id = entry["id"].as_str().expect("an id");
        for state in STATES {
            let actual = entry[state.as_str_name()].as_u64().expect("a number");
            assert_eq!(actual, count(&|f, _| f == id, state), "{} of {id}", state.as_str_name());
        }
    }

    for entry in summary["slaves"].as_array().expect("slaves") {
        let id = entry["id"].as_str().expect("an id");
        for state in STATES {
            let actual = entry[state.as_str_name()].as_u64().expect("a number");
            assert_eq!(actual, count(&|_, a| a == id, state), "{} on {id}", state.as_str_name());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn view_matches_model(acts in proptest::collection::vec(action(), 0..150)) {
        let memory = HistoryLimits {
            completed_frameworks: 3,
            completed_tasks_per_framework: COMPLETED_TASKS_MAX,
            ..HistoryLimits::default()
        };
        let view = View::new(memory, 10);
        let mut model = Model::default();

        for act in &acts {
            apply(&view, &mut model, act);
            if matches!(act, Action::Read) {
                check(&view, &model);
            }
        }
        check(&view, &model);
    }
}
