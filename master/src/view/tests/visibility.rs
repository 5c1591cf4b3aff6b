//! Tests of responses and events for callers with restricted permissions.

use mezzo_access::Caller;
use mezzo_master_core::TaskDelta;

use super::pagination::{LISTS, merged_pages};
use super::*;
use crate::access::callers::caller_with_acls;

/// `ann` may see frameworks and tasks that run as `ann`, and the role `role-ann`.
pub(super) const ACLS: &str = r#"{
    "view_frameworks": [{"principals": {"values": ["ann"]}, "users": {"values": ["ann"]}},
                        {"principals": {"values": ["ann"]}, "users": {"type": "NONE"}}],
    "view_tasks": [{"principals": {"values": ["ann"]}, "users": {"values": ["ann"]}},
                   {"principals": {"values": ["ann"]}, "users": {"type": "NONE"}}],
    "view_roles": [{"principals": {"values": ["ann"]}, "roles": {"values": ["role-ann"]}},
                   {"principals": {"values": ["ann"]}, "roles": {"type": "NONE"}}]
}"#;

/// Builds two frameworks named after their users, and an agent with a reservation for each.
pub(super) fn view() -> View {
    let view = View::default();
    fill(&view);
    view
}

fn fill(view: &View) {
    let mut agent = agent("a", AgentState::Active);
    if let ViewChange::Agent { total, info, volume_drivers, .. } = &mut agent {
        let roles = vec!["role-ann".to_owned(), "role-bob".to_owned()];
        volume_drivers.push(v1::VolumeDriverGrant { name: "ebs".into(), roles, all_roles: None });
        *total = resources("cpus(role-ann):1;cpus(role-bob):2;cpus:4", None);
        info.resources.clone_from(total);
    }
    view.apply(agent);

    for name in ["ann", "bob"] {
        let mut framework = framework(name);
        if let ViewChange::Framework { info, .. } = &mut framework {
            info.user = name.to_owned();
        }
        view.apply(framework);
        view.apply(ViewChange::Task(task(
            name,
            &format!("task-{name}"),
            "a",
            TaskState::TaskRunning,
        )));
    }

    // This task belongs to ann's framework but runs as root, so ann may not see it.
    let other = v1::Task {
        user: Some("root".to_owned()),
        ..task("ann", "task-root", "a", TaskState::TaskRunning)
    };
    view.apply(ViewChange::Task(other));
}

fn text(answer: crate::view::ChunkedBody) -> String {
    String::from_utf8(answer.concat().to_vec()).expect("JSON")
}

#[test]
fn responses_omit_hidden_objects() {
    let view = view();
    let ann = caller_with_acls("ann", ACLS);
    let ops = caller_with_acls("ops", ACLS);

    for read in [Read::State, Read::Tasks, Read::Frameworks, Read::Agents, Read::Roles] {
        let response_for = |caller: &Caller| {
            text(view.snapshot_with_roles().seen_by(caller).response(read, Encoding::Json))
        };
        let filtered = response_for(&ann);
        let unfiltered = response_for(&ops);
        assert!(
            !filtered.contains("bob") && !filtered.contains("task-root"),
            "{read:?} {filtered}"
        );
        assert!(unfiltered.contains("bob"), "{read:?} {unfiltered}");
        let visible_name = if read == Read::Tasks { "task-ann" } else { "role-ann" };
        assert!(filtered.contains(visible_name), "{read:?} {filtered}");
    }

    let snapshot = view.snapshot_with_roles().seen_by(&ann);
    for legacy in [snapshot.slaves(None), snapshot.frameworks(None), snapshot.roles()] {
        let legacy = text(legacy);
        assert!(!legacy.contains("bob") && !legacy.contains("task-root"), "{legacy}");
    }
}

#[test]
fn volume_drivers_omit_hidden_roles() {
    let snapshot = view().snapshot().seen_by(&caller_with_acls("ann", ACLS));
    let response = Response::decode(snapshot.response(Read::Agents, Encoding::Protobuf).concat());
    let agents = response.expect("a response").get_agents.expect("a list of agents").agents;
    assert_eq!(agents[0].volume_drivers[0].roles, ["role-ann"]);
}

#[test]
fn responses_omit_hidden_orphan_tasks() {
    let view = view();
    for (framework_id, id) in [("ann", "task-ann"), ("ann", "task-root"), ("bob", "task-bob")] {
        view.apply(ViewChange::OrphanTask(task(framework_id, id, "a", TaskState::TaskKilling)));
    }
    for id in ["ann", "bob"] {
        view.apply(ViewChange::FrameworkCompleted { id: id.into(), unix_ns: SECOND });
    }

    let filtered = view.snapshot().seen_by(&caller_with_acls("ann", ACLS));
    assert_eq!(
        Vec::from_iter(filtered.orphan_tasks.iter().map(|task| task.task_id())),
        ["task-ann"]
    );
}

#[test]
fn pages_omit_hidden_objects() {
    let view = view();
    let ann = caller_with_acls("ann", ACLS);
    for (kind, list) in LISTS {
        let visible = view.snapshot().seen_by(&ann).response(list, Encoding::Protobuf).concat();
        let visible = Response::decode(visible).expect("a response");
        // Each list has one visible object. A second page would reveal that hidden objects exist.
        assert_eq!(merged_pages(&view, &ann, kind), (visible, 1), "{kind:?}");
    }
}

#[tokio::test]
async fn events_omit_hidden_objects() {
    let view = View::default();
    let mut ann = view.watch(&caller_with_acls("ann", ACLS), Encoding::Json);
    let mut ops = view.watch(&caller_with_acls("ops", ACLS), Encoding::Json);
    ann.subscribed();
    ops.subscribed();

    fill(&view);
    for name in ["ann", "bob"] {
        view.apply(ViewChange::TaskDelta(TaskDelta {
            framework: name.into(),
            task: format!("task-{name}").as_str().into(),
            state: TaskState::TaskFinished,
            status: None,
            status_update_state: None,
            status_update_uuid: None,
        }));
    }
    view.publish_pending().await;

    let to_text = |records: Vec<bytes::Bytes>| String::from_utf8(records.concat()).expect("JSON");
    let filtered = to_text(ann.records().await.expect("some"));
    let unfiltered = to_text(ops.records().await.expect("some"));
    assert!(!filtered.contains("bob") && !filtered.contains("task-root"), "{filtered}");
    assert!(filtered.contains("TASK_FINISHED") && filtered.contains("AGENT_ADDED"), "{filtered}");
    assert!(unfiltered.contains("task-bob") && unfiltered.contains("task-root"), "{unfiltered}");
}

pub(super) fn developer() -> Caller {
    let acls = r#"{"grants": [{"principals": {"values": ["ann"]}, "permissions": "developer", "roles": ["role-ann"]}]}"#;
    caller_with_acls("ann", acls)
}

/// Adds a framework that has a task and an offer in each of two roles. All tasks have the same
/// user.
pub(super) fn add_shared_framework(view: &View) {
    view.apply(agent("a", AgentState::Active));
    view.apply(framework("ann"));
    for name in ["ann", "bob"] {
        let resources = resources("cpus:1", Some(&format!("role-{name}")));
        for state in [TaskState::TaskStaging, TaskState::TaskRunning] {
            let task = task("ann", &format!("task-{name}"), "a", state);
            view.apply(ViewChange::Task(v1::Task { resources: resources.clone(), ..task }));
        }
        view.apply(ViewChange::Offer(new_offer(v1::Offer {
            resources,
            ..offer(name, "ann", "a")
        })));
    }
}

#[tokio::test]
async fn developer_sees_only_own_role_of_shared_framework() {
    let view = View::default();
    let ann = developer();
    let mut watch = view.watch(&ann, Encoding::Json);
    watch.subscribed();

    add_shared_framework(&view);
    view.publish_pending().await;
    for seen in [
        String::from_utf8(watch.records().await.expect("some").concat()).expect("JSON"),
        text(view.snapshot().seen_by(&ann).response(Read::State, Encoding::Json)),
        format!("{:?}", LISTS.map(|(kind, _)| merged_pages(&view, &ann, kind))),
    ] {
        assert!(seen.contains("task-ann") && !seen.contains("bob"), "{seen}");
    }
}
