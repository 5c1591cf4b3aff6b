//! `/state` in the format of the Mesos agent: identity, resources, frameworks and tasks.

use std::collections::HashMap;

use axum::response::{IntoResponse, Response};
use mezzo_access::Caller;
use mezzo_authorization::Action;
use mezzo_legacy_json::{self as legacy, Object};
use mezzo_proto::json;
use mezzo_proto::v1;
use mezzo_proto::v1::agent::response::GetFrameworks;
use mezzo_types::Resources;

use super::browse::json_text_response;
use super::statistics::run_blocking;
use super::{Context, MESOS_VERSION};
use crate::view::{Executor, KnownContainer, Overview, WaitingTask};

/// Framework id and executor id.
type Key = (String, String);

/// The data for one `/state` response.
struct StateSnapshot<'a> {
    overview: Overview,
    /// Container id and sandbox path of each executor's newest run.
    runs: HashMap<Key, (String, String)>,
    flags: &'a [v1::Flag],
}

/// The tasks that are listed under one executor.
#[derive(Default)]
struct Tasks<'a> {
    launched: Vec<&'a v1::Task>,
    queued: Vec<&'a v1::Task>,
    waiting: Vec<&'a WaitingTask>,
    ended: Vec<&'a v1::Task>,
}

/// The executors of one framework, with their tasks.
#[derive(Default)]
struct Executors<'a> {
    running: Vec<(&'a Executor, Tasks<'a>)>,
    completed: Vec<(&'a Executor, Tasks<'a>)>,
}

/// Groups the executors and their tasks by framework id. If several executors have had the same id,
/// all their tasks are listed under the first of them only. Listing the tasks under each of them
/// would make the response grow quadratically.
fn by_framework(overview: &Overview) -> HashMap<&str, Executors<'_>> {
    fn key(task: &v1::Task) -> (&str, &str) {
        let executor = task.executor_id.as_ref().map_or("", |id| id.value.as_str());
        (task.framework_id.value.as_str(), executor)
    }

    let mut tasks: HashMap<(&str, &str), Tasks<'_>> = HashMap::new();
    for task in &overview.tasks.launched_tasks {
        tasks.entry(key(task)).or_default().launched.push(task);
    }
    for task in &overview.tasks.queued_tasks {
        tasks.entry(key(task)).or_default().queued.push(task);
    }
    for task in &overview.waiting {
        let owner = (task.framework.as_str(), task.executor.as_str());
        tasks.entry(owner).or_default().waiting.push(task);
    }
    for task in overview.tasks.completed_tasks.iter().chain(&overview.tasks.terminated_tasks) {
        tasks.entry(key(task)).or_default().ended.push(task);
    }

    let mut frameworks: HashMap<&str, Executors<'_>> = HashMap::new();
    for (executors, is_running) in
        [(&overview.executors, true), (&overview.completed_executors, false)]
    {
        for executor in executors {
            let Some(framework) = &executor.info.framework_id else { continue };
            let owner = (framework.value.as_str(), executor.info.executor_id.value.as_str());
            let grouped = frameworks.entry(owner.0).or_default();
            let list = if is_running { &mut grouped.running } else { &mut grouped.completed };
            list.push((executor, tasks.remove(&owner).unwrap_or_default()));
        }
    }
    frameworks
}

/// Answers `GET /state`.
pub(super) async fn answer(context: &Context, caller: Caller, query: Option<String>) -> Response {
    // Looking up sandboxes blocks on the disk.
    let context = context.clone();
    let state_json = run_blocking(move || state(&context, &caller)).await;
    let response = state_json.and_then(|json| json_text_response(query.as_deref(), json));
    response.unwrap_or_else(IntoResponse::into_response)
}

fn state(context: &Context, caller: &Caller) -> Vec<u8> {
    let view = &context.view;
    let mut runs = HashMap::new();
    for KnownContainer { framework, executor, container, .. } in view.known_containers() {
        let path = format!("/frameworks/{framework}/executors/{executor}/runs/{container}");
        let directory = context
            .files
            .resolve(&path)
            .map(|sandbox_path| sandbox_path.sandbox.display().to_string());
        let key = (framework.to_string(), executor.to_string());
        runs.insert(key, (container.to_string(), directory.unwrap_or_default()));
    }

    let flags = if caller.may(Action::ViewFlags, None) { context.flags.as_slice() } else { &[] };
    let snapshot = StateSnapshot { overview: view.seen_by(caller).overview(), runs, flags };
    let mut out = Vec::new();
    write_state(&mut out, context, &snapshot);
    out
}

fn write_state(out: &mut Vec<u8>, context: &Context, snapshot: &StateSnapshot<'_>) {
    let Overview { agent: info, total, used: allocated, .. } = &snapshot.overview;
    let mut object = Object::begin(out);
    object.text("version", MESOS_VERSION);
    object.text("build_date", "");
    object.number("build_time", 0.0);
    object.text("build_user", "");
    object.number("start_time", context.start_time);

    object.text("id", info.id.as_ref().map_or("", |id| &id.value));
    object.text("pid", &format!("slave(1)@{}:{}", info.hostname, info.port()));
    object.text("hostname", &info.hostname);
    object.list("capabilities", legacy::AGENT_CAPABILITIES, |out, kind| {
        legacy::text(out, kind.as_str_name());
    });
    if let Some(domain) = &info.domain {
        object.message("domain", domain);
    }
    if let Some((config, since)) = &snapshot.overview.drain {
        object.message("drain_config", config);
        object.integer("estimated_drain_start_time_seconds", since / 1_000_000_000);
    }

    object.field("resources", |out| legacy::resources(out, total));
    legacy::by_role(&mut object, "reserved_resources", total, legacy::resources);
    object.field("unreserved_resources", |out| legacy::resources(out, &total.unreserved()));
    legacy::by_role(&mut object, "reserved_resources_full", total, legacy::full_resources);
    object
        .field("unreserved_resources_full", |out| legacy::full_resources(out, &total.unreserved()));
    legacy::by_role(&mut object, "reserved_resources_allocated", allocated, legacy::resources);
    object.field("unreserved_resources_allocated", |out| {
        legacy::resources(out, &allocated.unreserved());
    });

    object.field("resource_providers", |out| out.extend_from_slice(b"[]"));
    object.field("attributes", |out| legacy::attributes(out, &info.attributes));
    if snapshot.overview.registered {
        object.text("master_hostname", &context.master_hostname.borrow());
    }
    object.object("flags", |object| {
        for flag in snapshot.flags {
            object.text(&flag.name, flag.value.as_deref().unwrap_or_default());
        }
    });

    let executors = by_framework(&snapshot.overview);
    let GetFrameworks { frameworks, completed_frameworks } = &snapshot.overview.frameworks;
    for (name, list) in [("frameworks", frameworks), ("completed_frameworks", completed_frameworks)]
    {
        object.list(name, list, |out, framework| {
            snapshot.write_framework(out, &framework.framework_info, &executors);
        });
    }
    object.end();
}

impl StateSnapshot<'_> {
    fn write_framework(
        &self,
        out: &mut Vec<u8>,
        info: &v1::FrameworkInfo,
        executors: &HashMap<&str, Executors<'_>>,
    ) {
        let id = info.id.as_ref().map_or("", |id| &id.value);
        let mut object = Object::begin(out);
        object.text("id", id);
        object.text("name", &info.name);
        object.text("user", &info.user);
        object.number("failover_timeout", info.failover_timeout());
        object.boolean("checkpoint", info.checkpoint());
        object.text("hostname", info.hostname.as_deref().unwrap_or_default());
        if let Some(principal) = &info.principal {
            object.text("principal", principal);
        }
        if legacy::is_multi_role(info) {
            object.list("roles", &info.roles, |out, role| legacy::text(out, role));
        } else {
            #[expect(deprecated, reason = "Mesos clients without MULTI_ROLE use the old field")]
            object.text("role", info.role.as_deref().unwrap_or("*"));
        }

        let no_executors = Executors::default();
        let Executors { running, completed } = executors.get(id).unwrap_or(&no_executors);
        for (name, list) in [("executors", running), ("completed_executors", completed)] {
            object.list(name, list, |out, (executor, tasks)| {
                self.write_executor(out, id, executor, tasks);
            });
        }
        object.end();
    }

    fn write_executor(
        &self,
        out: &mut Vec<u8>,
        framework: &str,
        executor: &Executor,
        tasks: &Tasks<'_>,
    ) {
        let info = &executor.info;
        let id = &info.executor_id.value;
        let key = (framework.to_owned(), id.clone());
        let (container, directory) =
            self.runs.get(&key).map_or(("", ""), |run| (run.0.as_str(), run.1.as_str()));
        let active_tasks = tasks.launched.iter().chain(&tasks.queued);
        let resources = active_tasks.map(|task| Resources::from_proto(&task.resources));
        let resources: Resources = resources.map(Result::unwrap_or_default).sum();

        let mut object = Object::begin(out);
        object.text("id", id);
        object.text("name", info.name.as_deref().unwrap_or_default());
        #[expect(
            deprecated,
            reason = "Mesos tools still identify executors by the deprecated `source` field"
        )]
        object.text("source", info.source.as_deref().unwrap_or_default());
        object.text("container", container);
        object.text("directory", directory);
        object.field("resources", |out| {
            legacy::resources(out, &(resources + executor.own_resources.clone()));
        });

        let role = info.resources.first().and_then(|resource| resource.allocation_info.as_ref());
        if !info.resources.is_empty() {
            object.text("role", role.and_then(|info| info.role.as_deref()).unwrap_or("*"));
        }
        if let Some(labels) = &info.labels {
            object.list("labels", &labels.labels, |out, label| out.extend(json::to_vec(label)));
        }
        if info.r#type.is_some() {
            object.text("type", info.r#type().as_str_name());
        }

        object.list("tasks", tasks.launched.iter().copied(), legacy::task);
        object.list("queued_tasks", &tasks.waiting, |out, task| {
            legacy::task_info(out, &task.info, id);
        });
        object.list("completed_tasks", tasks.ended.iter().copied(), legacy::task);
        object.end();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mezzo_agent_core::{ExecutorPhase, ExecutorView, TaskStage, TaskView, ViewChange};
    use serde_json::{Value, json};

    use super::*;
    use crate::view::View;

    fn cpus(value: f64) -> Vec<v1::Resource> {
        vec![v1::Resource {
            name: "cpus".into(),
            r#type: v1::value::Type::Scalar as i32,
            scalar: Some(v1::value::Scalar { value }),
            ..v1::Resource::default()
        }]
    }

    /// Returns a view that contains one framework.
    fn view() -> View {
        let view = View::default();
        let id = Some(v1::FrameworkId { value: "f".into() });
        let info = v1::FrameworkInfo { id, ..v1::FrameworkInfo::default() };
        view.apply(ViewChange::Framework("f".into(), Arc::new(info)));
        view
    }

    /// Adds a task to the view; without `executor` it is a command task.
    fn put_task(view: &View, id: &str, executor: Option<&str>, cpu_count: f64, waiting: bool) {
        let info = v1::TaskInfo {
            name: id.into(),
            task_id: v1::TaskId { value: id.into() },
            command: Some(v1::CommandInfo { value: Some("run".into()), ..Default::default() }),
            resources: cpus(cpu_count),
            ..v1::TaskInfo::default()
        };
        view.apply(ViewChange::Task(Box::new(TaskView {
            framework_id: "f".into(),
            task_id: id.into(),
            executor_id: executor.map(Into::into),
            info: Arc::new(info),
            container: Some("c".into()),
            pid: None,
            stage: TaskStage::Launching,
            waiting,
            status: None,
        })));
    }

    /// Adds an executor without a `type` to the view.
    fn put_executor(view: &View, id: &str, cpu_count: f64) {
        let info = v1::ExecutorInfo {
            executor_id: v1::ExecutorId { value: id.into() },
            framework_id: Some(v1::FrameworkId { value: "f".into() }),
            resources: cpus(cpu_count),
            ..v1::ExecutorInfo::default()
        };
        view.apply(ViewChange::Executor(Box::new(ExecutorView {
            framework_id: "f".into(),
            executor_id: id.into(),
            info: Arc::new(info),
            role: "ann".to_owned(),
            container: "c".into(),
            pid: None,
            upid: None,
            phase: ExecutorPhase::Registering,
            resources: Resources::default(),
        })));
    }

    /// Returns the parsed `/state` response.
    fn state_json(view: &View) -> Value {
        serde_json::from_slice(&state(
            &Context::idle(view.clone()),
            &Caller::new(None, Arc::default()),
        ))
        .unwrap()
    }

    #[tokio::test]
    async fn executors_have_their_own_resources_and_those_of_their_tasks() {
        let view = view();
        put_executor(&view, "e", 0.5);
        put_task(&view, "handed-over", Some("e"), 1.0, false);
        put_task(&view, "waits", Some("e"), 2.0, true);
        put_task(&view, "command", None, 4.0, false);

        let state = state_json(&view);
        assert_eq!(state["unreserved_resources_allocated"]["cpus"], 7.5);
        let executors = &state["frameworks"][0]["executors"];
        assert_eq!((&executors[0]["id"], &executors[1]["id"]), (&json!("e"), &json!("command")));
        assert_eq!(executors[0]["resources"]["cpus"], 3.5);
        assert_eq!(executors[1]["resources"]["cpus"], 4.0);

        // A completed executor no longer includes the resources of its tasks.
        view.apply(ViewChange::TaskGone("f".into(), "waits".into()));
        view.apply(ViewChange::TaskGone("f".into(), "handed-over".into()));
        view.apply(ViewChange::ExecutorGone("f".into(), "e".into()));
        let state = state_json(&view);
        let completed = &state["frameworks"][0]["completed_executors"][0];
        assert_eq!((&completed["id"], &completed["resources"]["cpus"]), (&json!("e"), &json!(0.5)));
        assert_eq!(state["unreserved_resources_allocated"]["cpus"], 4.0);
    }

    #[tokio::test]
    async fn task_waiting_for_executor_is_queued() {
        let view = view();
        put_executor(&view, "e", 0.5);
        put_task(&view, "t", Some("e"), 1.0, true);

        let tasks = view.tasks();
        assert_eq!((tasks.queued_tasks.len(), tasks.launched_tasks.len()), (1, 0));
        assert_eq!(tasks.queued_tasks[0].state(), v1::TaskState::TaskStaging);

        let executor = |state: Value| state["frameworks"][0]["executors"][0].clone();
        let while_queued = executor(state_json(&view));
        assert_eq!(while_queued["tasks"], json!([]));
        let resources = json!({ "cpus": 1.0, "disk": 0.0, "gpus": 0.0, "mem": 0.0 });
        let expected = json!([{
            "id": "t", "name": "t", "slave_id": "", "resources": resources, "role": "*",
            "command": { "value": "run", "argv": [], "uris": [] }, "executor_id": "e",
        }]);
        assert_eq!(while_queued["queued_tasks"], expected);

        put_task(&view, "t", Some("e"), 1.0, false);
        let after_launch = executor(state_json(&view));
        assert_eq!(
            (&after_launch["tasks"][0]["id"], &after_launch["queued_tasks"]),
            (&json!("t"), &json!([]))
        );
        assert_eq!(view.tasks().launched_tasks.len(), 1);
    }

    #[tokio::test]
    async fn shows_drain_and_master_only_while_present() {
        let view = view();
        let state = state_json(&view);
        for absent in ["drain_config", "estimated_drain_start_time_seconds", "master_hostname"] {
            assert_eq!(state.get(absent), None, "{absent}");
        }

        view.apply(ViewChange::Registered(Some(1)));
        let config = v1::DrainConfig { mark_gone: Some(true), ..v1::DrainConfig::default() };
        view.apply(ViewChange::Drain(Some((config, 5_900_000_000))));
        let state = state_json(&view);
        assert_eq!(state["drain_config"], json!({ "mark_gone": true }));
        assert_eq!(state["estimated_drain_start_time_seconds"], json!(5));
        assert_eq!(state["master_hostname"], "master.example");

        view.apply(ViewChange::FrameworkGone("f".into()));
        assert_eq!(state_json(&view).get("drain_config"), None);
    }

    /// Simulates an attack: a framework launches a large task many times with the same id. If each
    /// launch's executor listed the tasks of all launches, the `/state` response would grow
    /// quadratically.
    #[tokio::test]
    async fn lists_each_run_of_reused_task_id_once() {
        let view = view();
        for _ in 0..10 {
            put_task(&view, "t", None, 1.0, false);
            view.apply(ViewChange::TaskGone("f".into(), "t".into()));
        }
        let state = state_json(&view);
        let executors = state["frameworks"][0]["completed_executors"].as_array().unwrap();
        let count = |executor: &Value| executor["completed_tasks"].as_array().unwrap().len();
        assert_eq!((executors.len(), executors.iter().map(count).sum::<usize>()), (10, 10));
    }
}
