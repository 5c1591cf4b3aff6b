//! Tests of the web interface's queries on a real view.

mod feeds;
mod windows;

use mezzo_access::Caller;
use mezzo_master_web::{Masters, Query, Source};
use serde_json::{Value, json};

use super::*;
use crate::access::callers::{caller_with_acls, unrestricted};

fn source(view: &View) -> Arc<Source> {
    Source::new(None, view.clone(), Masters::default)
}

fn query(method: &str, params: &Value) -> Query {
    Query::parse(method, params).expect("valid").expect("a query")
}

fn ask_as(caller: &Caller, source: &Source, method: &str, params: &Value) -> Value {
    serde_json::from_str(&source.read(caller, &query(method, params))).expect("JSON")
}

fn ask(source: &Source, method: &str, params: &Value) -> Value {
    ask_as(&unrestricted(), source, method, params)
}

fn window(table: &str) -> Value {
    json!({"table": table, "first": 0, "count": 10})
}

fn column(rows: &Value, name: &str) -> Value {
    rows.as_array().expect("rows").iter().map(|row| row[name].clone()).collect()
}

/// Returns task `t<number>` of framework `f`.
fn timed_task(number: u32, state: TaskState, time: u32) -> ViewChange {
    let mut task = task("f", &format!("t{number}"), &format!("a{}", number % 2), state);
    task.statuses[0].timestamp = Some(time.into());
    task.statuses.retain(|_| state != TaskState::TaskStaging);
    ViewChange::Task(task)
}

/// Returns a view with `count` running tasks, each of which started at the time of its number.
fn view_with_tasks(count: u32) -> View {
    let view = View::default();
    view.apply(framework("f"));
    for number in 0..count {
        view.apply(timed_task(number, TaskState::TaskRunning, number));
    }
    view
}

fn data_volume(role: &str) -> Resources {
    let volume = json!([{
        "name": "disk", "type": "SCALAR", "scalar": {"value": 64}, "role": role,
        "disk": {"persistence": {"id": "data"}, "volume": {"container_path": "data", "mode": "RW"}},
    }]);
    Resources::parse_json(&volume.to_string(), "*").expect("a volume")
}

fn agent_with_volume(id: &str, role: &str) -> ViewChange {
    let mut agent = agent(id, AgentState::Active);
    if let ViewChange::Agent { total, .. } = &mut agent {
        *total = data_volume(role).to_proto();
    }
    agent
}

#[test]
fn volume_is_used_while_a_task_has_a_view_of_it() {
    let view = view_with_tasks(0);
    view.apply(agent_with_volume("a", "role-f"));
    view.apply(agent_with_volume("b", "role-f"));
    let container = br#"{"type": "MESOS", "volumes": [{"mode": "RW", "container_path": "in",
        "source": {"type": "VIEW", "view": {"persistence_id": "data"}}}]}"#;
    let unused = json!({"table": "volumes", "filter": {"state": "unused"}, "first": 0, "count": 9});

    for (state, agents) in
        [(TaskState::TaskRunning, json!(["b"])), (TaskState::TaskFailed, json!(["a", "b"]))]
    {
        let container = Some(mezzo_proto::json::from_slice(container).expect("a container"));
        view.apply(ViewChange::Task(v1::Task { container, ..task("f", "t", "a", state) }));
        assert_eq!(column(&ask(&source(&view), "window", &unused)["rows"], "agentId"), agents);
    }
}

#[test]
fn results_and_counts_omit_hidden_objects() {
    let view = visibility::view();
    view.apply(agent_with_volume("b", "role-bob"));
    view.apply(ViewChange::Offer(new_offer(offer("o", "bob", "a"))));
    for state in [TaskState::TaskRunning, TaskState::TaskFailed] {
        let hidden = v1::Task { user: Some("bob".into()), ..task("ann", "run-by-bob", "a", state) };
        view.apply(ViewChange::Task(hidden));
    }
    let source = source(&view);
    let ann = caller_with_acls("ann", visibility::ACLS);

    let tables = ["tasks", "frameworks", "roles", "volumes", "offers"];
    let others = [
        ("overview", json!({})),
        ("map", json!({})),
        ("search", json!({"text": "o"})),
        ("agent", json!({"agentId": "a"})),
        ("framework", json!({"frameworkId": "bob"})),
        ("task", json!({"frameworkId": "bob", "taskId": "task-bob"})),
        ("task", json!({"frameworkId": "ann", "taskId": "run-by-bob"})),
    ];
    for (method, params) in tables.map(|table| ("window", window(table))).iter().chain(&others) {
        assert!(ask(&source, method, params).to_string().contains("bob"), "{method} {params}");
        let seen = ask_as(&ann, &source, method, params).to_string();
        assert!(!seen.contains("bob") && !seen.contains("task-root"), "{seen}");
    }

    for (method, params, field, of_all, of_ann) in [
        ("window", window("tasks"), "/total", 4.0, 1.0),
        ("window", window("agents"), "/rows/0/tasks", 3.0, 1.0),
        ("window", window("agents"), "/rows/0/total/cpus", 7.0, 5.0),
        ("framework", json!({"frameworkId": "ann"}), "/tasks", 2.0, 1.0),
        ("overview", json!({}), "/tasks", 3.0, 1.0),
        ("overview", json!({}), "/frameworks", 2.0, 1.0),
        ("overview", json!({}), "/total/cpus", 7.0, 5.0),
        ("map", json!({}), "/0/taskCount", 3.0, 1.0),
    ] {
        let number = |caller| {
            ask_as(caller, &source, method, &params).pointer(field).and_then(Value::as_f64)
        };
        assert_eq!(
            [number(&unrestricted()), number(&ann)],
            [Some(of_all), Some(of_ann)],
            "{method} {field}"
        );
    }
}

#[test]
fn developer_sees_only_own_role_of_shared_framework() {
    let view = View::default();
    visibility::add_shared_framework(&view);
    let source = source(&view);
    let ann = visibility::developer();

    for (method, params) in
        [("window", window("tasks")), ("window", window("offers")), ("overview", json!({}))]
    {
        assert!(ask(&source, method, &params).to_string().contains("bob"), "{params}");
        let seen = ask_as(&ann, &source, method, &params).to_string();
        assert!(seen.contains("-ann") && !seen.contains("bob"), "{seen}");
    }

    let row = ask_as(&ann, &source, "framework", &json!({"frameworkId": "ann"}));
    assert_eq!((row["allocated"]["cpus"].as_f64(), row["offers"].as_u64()), (Some(1.0), Some(1)));
}

#[tokio::test]
async fn history_has_only_roles_and_tasks_that_user_may_view() {
    let view = View::default();
    visibility::add_shared_framework(&view);
    let source = source(&view);
    futures::FutureExt::now_or_never(Arc::clone(&source).record_history());

    let ended = task("ann", "task-ann", "a", TaskState::TaskFinished);
    view.apply(ViewChange::Task(v1::Task {
        resources: resources("cpus:1", Some("role-ann")),
        ..ended
    }));
    futures::FutureExt::now_or_never(Arc::clone(&source).record_history());

    for (caller, cpus, tasks) in [
        (unrestricted(), json!([2.0, 1.0]), json!([2, 1])),
        (visibility::developer(), json!([1.0, 0.0]), json!([1, 0])),
        (caller_with_acls("ann", visibility::ACLS), json!([1.0, 0.0]), json!([0, 0])),
    ] {
        let history = ask_as(&caller, &source, "history", &json!({}));
        assert_eq!([column(&history, "cpus"), column(&history, "tasks")], [cpus, tasks]);
    }
}

#[tokio::test]
async fn history_has_no_task_count_if_acls_select_tasks_by_user() {
    let source = source(&visibility::view());
    futures::FutureExt::now_or_never(Arc::clone(&source).record_history());
    let ann = caller_with_acls("ann", visibility::ACLS);
    assert_eq!(column(&ask_as(&ann, &source, "history", &json!({})), "tasks"), json!([null]));
}

#[test]
fn overview_reports_problems_and_events() {
    let view = view_with_tasks(2);
    view.apply(agent("a0", AgentState::Active));
    view.apply(agent("a1", AgentState::Active));
    let overview = || ask(&source(&view), "overview", &json!({}));
    assert_eq!(overview()["summary"], "The cluster is healthy and runs 2 tasks on 2 agents.");
    view.apply(timed_task(1, TaskState::TaskFailed, u32::MAX));
    view.apply(agent("a1", AgentState::Unreachable));
    assert_eq!(overview()["summary"], "The cluster runs 1 task on 1 agent and has 1 problem.");
    assert_eq!(column(&overview()["problems"], "message"), json!(["1 agent is unreachable"]));
    assert_eq!(overview()["events"][1]["message"], "Task name of t1 failed");
    assert_eq!(overview()["events"][0]["target"], json!({"kind": "agent", "agentId": "a1"}));
}

#[test]
fn suspect_agent_is_a_problem_also_after_election() {
    for (state, registered) in
        [(AgentState::Active, "2 agents"), (AgentState::Recovered, "1 agent ")]
    {
        let view = view_with_tasks(2);
        view.apply(agent("a0", AgentState::Active));
        let mut suspect = agent("a1", state);
        if let ViewChange::Agent { condition, .. } = &mut suspect {
            let suspicion = condition.get_or_insert_default().suspicion.get_or_insert_default();
            suspicion.silent_since = Some(v1::TimeInfo { nanoseconds: 7 * SECOND });
        }
        view.apply(suspect);
        let source = source(&view);

        let overview = ask_as(&visibility::developer(), &source, "overview", &json!({}));
        assert_eq!(overview["agents"], json!({"active": 1, "suspect": 1}));
        for text in [registered, "has not answered for", "Spares are held back"] {
            assert!(overview.to_string().contains(text), "{text}: {overview}");
        }

        let silences = || column(&ask(&source, "window", &window("tasks"))["rows"], "silentSince");
        assert_eq!(silences(), json!([7.0, null]));
        view.apply(timed_task(1, TaskState::TaskFinished, 1));
        assert_eq!(silences(), json!([null, null]));
    }
}

#[test]
fn problem_of_machine_is_in_overview_and_its_remedy_on_agent_page() {
    let view = View::default();
    for id in ["a0", "a1"] {
        let mut change = agent(id, AgentState::Active);
        if let ViewChange::Agent { condition, .. } = &mut change {
            condition.get_or_insert_default().problems.push(v1::AgentProblem {
                kind: Some(v1::agent_problem::Kind::Disk as i32),
                network: None,
                message: Some("free some space".to_owned()),
            });
        }
        view.apply(change);
    }

    let source = source(&view);
    let overview = ask(&source, "overview", &json!({})).to_string();
    assert!(overview.contains("and 1 other agent, the disk is nearly full"), "{overview}");
    let page = ask(&source, "agent", &json!({"agentId": "a1"}));
    assert_eq!(page["problems"], json!(["the disk is nearly full: free some space"]));
}

#[test]
fn volume_has_name_role_and_size() {
    let view = View::default();
    view.apply(agent_with_volume("a", "shop"));
    let row = &ask(&source(&view), "window", &window("volumes"))["rows"][0];
    assert_eq!(
        json!([row["name"], row["role"], row["sizeMib"], row["state"]]),
        json!(["data", "shop", 64.0, "unused"])
    );
    let mut same_state = window("volumes");
    same_state["filter"] = json!({"state": row["state"]});
    assert_eq!(ask(&source(&view), "window", &same_state)["total"], 1);
}

#[test]
fn volume_was_last_used_when_its_last_task_ended() {
    let view = View::default();
    view.apply(framework("f"));
    view.apply(agent_with_volume("a", "shop"));
    view.apply(agent_with_volume("b", "shop"));
    for (id, role, end) in
        [("last", "shop", 20.0), ("first", "shop", 10.0), ("other", "bank", 30.0)]
    {
        let mut task = task("f", id, "a", TaskState::TaskFinished);
        task.resources = data_volume(role).to_proto();
        task.statuses[0].timestamp = Some(end);
        view.apply(ViewChange::Task(task));
    }

    let rows = &ask(&source(&view), "window", &window("volumes"))["rows"];
    assert_eq!(column(rows, "lastUsedAt"), json!([20.0, null]));
}

#[test]
fn detached_and_ended_frameworks_cause_no_warning() {
    let view = View::default();
    for (id, timeout) in [("detached", 1e9), ("crashed", 60.0)] {
        let mut change = framework(id);
        if let ViewChange::Framework { info, connected, .. } = &mut change {
            info.failover_timeout = Some(timeout);
            *connected = false;
        }
        view.apply(change);
    }

    let overview = || ask(&source(&view), "overview", &json!({})).to_string();
    assert!(overview().contains("1 framework is disconnected"), "{}", overview());

    view.apply(ViewChange::FrameworkCompleted { id: "crashed".into(), unix_ns: SECOND });
    assert!(!overview().contains("warning"), "{}", overview());
}

#[test]
fn map_of_large_cluster_merges_agents() {
    let view = view_with_tasks(2);
    for number in 0..1000 {
        view.apply(agent(&format!("a{number}"), AgentState::Active));
    }

    let map = ask(&source(&view), "map", &json!({}));
    assert_eq!(column(&map, "agents"), json!(vec![4; 250]));
    assert_eq!((&map[0]["taskCount"], &map[0]["tasks"]), (&json!(2), &json!([])));
}

#[test]
fn roles_form_tree_and_divide_shares_by_weight() {
    let view = view_with_tasks(1);
    view.apply(agent("a0", AgentState::Active));
    for id in ["f/x", "f-y"] {
        view.apply(framework(id));
    }
    view.apply(ViewChange::Weights([("role-f".to_owned(), 3.0)].into()));

    let roles = &ask(&source(&view), "window", &window("roles"))["rows"];
    assert_eq!(column(roles, "name"), json!(["role-f", "role-f/x", "role-f-y"]));
    assert_eq!(column(roles, "next"), json!([false, false, true]));
    for (id, share) in [("f", 0.5625), ("f/x", 0.1875), ("f-y", 0.25)] {
        assert_eq!(
            ask(&source(&view), "framework", &json!({"frameworkId": id}))["fairShare"],
            share
        );
    }
}

#[test]
fn relay_gets_only_authenticated_principals_and_no_reported_frameworks() {
    let view = View::default();
    let marathon = mezzo_types::Principal::new("marathon");
    let claim = mezzo_master_core::ClaimedPrincipal::new("marathon");
    for (id, evidence) in [
        ("reported", FrameworkOwner::Unknown),
        ("claimed", FrameworkOwner::Unauthenticated(Some(claim))),
        ("proved", FrameworkOwner::Authenticated(marathon.clone())),
    ] {
        let mut change = framework(id);
        if let ViewChange::Framework { info, owner, .. } = &mut change {
            info.name = marathon.to_string();
            info.principal = Some(marathon.to_string());
            info.webui_url = Some(id.to_owned());
            *owner = evidence;
        }
        view.apply(change);
    }

    let found = view.registrations("marathon").into_iter();
    let mut found = Vec::from_iter(found.map(|found| (found.webui_url, found.principal)));
    found.sort();
    assert_eq!(found, [("claimed".to_owned(), None), ("proved".to_owned(), Some(marathon))]);
}
