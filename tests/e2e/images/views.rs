//! Persistent volumes that tasks mount without holding them.

mod pauses;

use std::fs;

use anyhow::Result;
use mezzo_sdk::resource::{reserved, scalar, volume};
use mezzo_sdk::v1::volume::source::{View, view};
use mezzo_sdk::v1::{self, OperationState, TaskState, TaskStatus};
use mezzo_sdk::{Agent, Event, Framework, Image, Master, Pod, Secret, Task, Volume, operation};
use mezzo_tests_harness::{Cluster, Options};
use prost::Message;

use super::Fixture;
use crate::api::http::request_to;
use crate::framework::{Probe, task};

fn disk(mb: f64) -> v1::Resource {
    reserved(scalar("disk", mb), "db", Some("ann".to_owned()))
}

fn stored(id: &str) -> v1::Resource {
    volume(disk(8.0), id, id)
}

/// Creates the volumes `data` and `conf` for the principal `ann` in the role `db`.
async fn create_volumes(cluster: &Cluster) -> Result<()> {
    let master = Master::connect(cluster.address()).await?;
    let agent = master.agents().await?.agents.remove(0).agent_info.id.unwrap_or_default();
    master.reserve_resources(agent.clone(), [], [disk(24.0)]).await?;
    Ok(master.create_volumes(agent, [stored("data"), stored("conf")]).await?)
}

async fn connect(cluster: &Cluster, principal: &str, role: &str) -> Probe {
    let info = v1::FrameworkInfo::from(Framework::new(principal, "nobody").roles([role]));
    Probe::connect_as(cluster, v1::FrameworkInfo { principal: Some(principal.into()), ..info })
        .await
}

fn data() -> View {
    View { persistence_id: "data".to_owned(), copy_image: Some(true), ..View::default() }
}

/// Returns a view that delivers the files `a` and `b`.
fn conf(text: &'static str) -> View {
    let content = v1::Secret {
        r#type: Some(v1::secret::Type::Value as i32),
        value: Some(v1::secret::Value { data: text.into() }),
        reference: None,
    };
    let file = |path: &str| view::File { path: path.into(), content: content.clone(), mode: None };
    let delivery = Some(view::Delivery { files: vec![file("a"), file("b")], sent_at: None });
    View { persistence_id: "conf".to_owned(), delivery, ..View::default() }
}

#[track_caller]
fn assert_ended(status: &TaskStatus, state: TaskState, message: &str) {
    assert!(status.state() == state && status.message().contains(message), "{status:?}");
}

async fn assert_succeeds(probe: &mut Probe, task: Task, script: &str) {
    let status = probe.run(task.shell(format!("set -e; {script}"))).await;
    assert_ended(&status, TaskState::TaskFinished, "");
}

/// Applies an operation to the next offer of the volumes, and returns its status.
async fn apply(probe: &mut Probe, operation: v1::offer::Operation) -> Result<v1::OperationStatus> {
    let mut waiting = Some(operation::with_id(operation, "operation"));
    probe.calls.revive(Vec::new()).await?;
    loop {
        match probe.events.next().await? {
            Event::Offers(offers) => {
                for offer in offers {
                    let has_volumes = offer.resources.iter().any(|offered| offered.disk.is_some());
                    let operations = Vec::from_iter(waiting.take_if(|_| has_volumes));
                    probe.calls.accept(vec![offer.id], operations, None).await?;
                }
            }
            Event::OperationUpdate(status) => return Ok(status),
            _ => {}
        }
    }
}

#[tokio::test]
async fn tasks_share_volumes_across_a_crash_during_a_delivery() -> Result<()> {
    let fault = ("MEZZO_FAULT_POINTS".to_owned(), "agent.view.file_delivered=kill@3".to_owned());
    let options = Options { environment: vec![fault], ..Options::default() };
    let Fixture { mut cluster, registry: _registry, busybox } = Fixture::start_with(options, &[])
        .with_image("mkdir data; echo 1 >data/seed; chown -R 70 data", &[]);
    create_volumes(&cluster).await?;
    let mut probe = connect(&cluster, "ann", "db").await;
    let in_image = |id, user| task(id).image(Image::named(&busybox)).user(user);

    // The mount points lie in a directory of another user.
    let first = in_image("first", "root")
        .volume(Volume::view(data(), "/data"))
        .volume(Volume::file(Secret::value("x"), "/data/keys/key"))
        .volume(Volume::view(conf("old"), "/data/conf").read_only());
    let script = "cd /data; test $(stat -c %u .) = 70; cat seed keys/key conf/a; ! touch conf/a";
    assert_succeeds(&mut probe, first, script).await;

    probe.launch(task("holder").resource(stored("data")).shell("sleep 1000"));
    probe.until_running("holder").await;
    let plain = task("plain").user("root").volume(Volume::view(data(), "in").read_only());
    assert_succeeds(&mut probe, plain, "cat in/seed; ! touch in/new").await;

    // The agent dies between the two files.
    let files = cluster.agent_work_dir().join("volumes/roles/db/conf/_data");
    let read = |name| fs::read_to_string(files.join(name)).unwrap_or_default();
    probe.launch(in_image("crash", "app").volume(Volume::view(conf("new"), "/conf")).shell("true"));
    probe.until_seen("the first file", || read("a") == "new").await;
    cluster.wait_for_agent_exit()?;
    assert_eq!(read("b"), "old");
    cluster.options().environment.clear();
    cluster.start_agent()?;
    probe.until_ended("crash").await;
    probe.run_on_new_offers("skip", "true").await;

    let file = View { subpath: Some("b".to_owned()), ..conf("hunter") };
    let editor = in_image("editor", "app").volume(Volume::view(file, "/etc/b"));
    probe.launch(editor.shell("printf 2 >>/etc/b; sleep 1000"));
    probe.until_seen("the task's change", || read("b") == "hunter2").await;
    let agent = Agent::connect(cluster.agent_address()).await?;
    let volumes = agent.volumes().await?;
    let changed = volumes.iter().filter(|volume| volume.delivered_files_changed);
    assert_eq!(Vec::from_iter(changed.map(|volume| &volume.name)), ["conf"]);

    let master = Master::connect(cluster.address()).await?;
    for tasks in [master.tasks().await?.encode_to_vec(), agent.tasks().await?.encode_to_vec()] {
        let tasks = String::from_utf8_lossy(&tasks);
        assert!(tasks.contains("/etc/b") && !tasks.contains("hunter"), "{tasks}");
    }

    let refusal = apply(&mut probe, operation::destroy([stored("conf")])).await?;
    assert!(refusal.message().contains("task 'editor' uses"), "{refusal:?}");
    assert_eq!(read("a"), "hunter");
    Ok(())
}

#[tokio::test]
async fn other_tenants_cannot_mount_read_or_grow_a_volume() -> Result<()> {
    let denied = r#"[{"principals": {"values": ["eve"]}, "roles": {"values": ["db/test"]}},
        {"principals": {"values": ["eve"]}, "roles": {"type": "NONE"}}]"#;
    let acls = format!(r#"--acls={{"register_frameworks": {denied}, "resize_volumes": {denied}}}"#);
    let cluster = Cluster::start(Options { master_flags: vec![acls], ..Options::default() })?;
    create_volumes(&cluster).await?;
    let viewer = |id| task(id).volume(Volume::view(data(), "in")).shell("true");

    let mut ann = connect(&cluster, "ann", "db").await;
    assert_succeeds(&mut ann, viewer("writer"), "echo rows >in/table").await;
    ann.launch_pod(Pod::new("pod").task(viewer("member")));
    assert_ended(&ann.until_ended("member").await, TaskState::TaskError, "outside a pod");
    ann.calls.teardown().await?;

    for (principal, role) in [("bob", "db"), ("ann", "db/test")] {
        let mut other = connect(&cluster, principal, role).await;
        let status = other.run(viewer("viewer")).await;
        assert_ended(&status, TaskState::TaskFailed, "no persistent volume 'data'");
        other.calls.teardown().await?;
    }

    // A sub-role is offered the volume, and its tasks have the user that owns the files.
    let mut eve = connect(&cluster, "eve", "db/test").await;
    let status = eve.run(task("holder").resource(stored("data")).shell("true")).await;
    assert_ended(&status, TaskState::TaskError, "Not authorized");
    let table = cluster.agent_work_dir().join("volumes/roles/db/data/_data/table");
    assert_eq!(fs::read_to_string(&table)?, "rows\n");
    let script = format!("touch own; ln -s {} link; ! cat link", table.display());
    assert_succeeds(&mut eve, task("linker"), &script).await;

    let framework = &eve.calls.framework_id().value;
    let download = |name| {
        let path = format!(
            "/files/download?path=/frameworks/{framework}/executors/linker/runs/latest/{name}"
        );
        request_to(cluster.agent_address(), "GET", &path, &[], b"").code
    };
    assert_eq!(download("own"), 200);
    assert_ne!(download("link"), 200);

    let refusal = apply(&mut eve, operation::grow_volume(stored("data"), disk(8.0))).await?;
    assert_eq!(refusal.state(), OperationState::OperationError);
    assert!(refusal.message().contains("Not authorized"), "{refusal:?}");
    Ok(())
}
