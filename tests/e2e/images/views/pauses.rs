//! Whole views that pause the volume's writers.

use std::path::{Path, PathBuf};
use std::time::Duration;

use mezzo_sdk::HealthCheck;
use mezzo_sdk::v1::task_status::pause::Failure;
use mezzo_tests_harness::scaled_timeout;
use nix::sys::signal::Signal;

use super::*;

const WRITE: &str = "trap 'exit 0' TERM; while :; do echo >>data/log; sleep 0.02; done";
/// The longest pause that the master accepts.
const LONG: Duration = Duration::from_mins(10);

/// Returns a task that pauses the volume `data` for at most `limit`, and sees it at `in`.
fn reader(id: &str, limit: Duration, script: &str) -> Task {
    let view = View {
        persistence_id: "data".to_owned(),
        whole: Some(true),
        pause: Some(v1::DurationInfo { nanoseconds: limit.as_nanos() as i64 }),
        ..View::default()
    };
    in_sandbox(task(id).user("root").volume(Volume::view(view, "in").read_only()), script)
}

fn in_sandbox(task: Task, script: &str) -> Task {
    task.shell(format!("cd $MESOS_SANDBOX; {script}"))
}

/// Starts a task that holds the volume `data`, and returns the file to which it appends.
async fn start_writer(cluster: &Cluster, probe: &mut Probe, writer: Task) -> PathBuf {
    let log = cluster.agent_work_dir().join("volumes/roles/db/data/log");
    probe.launch(in_sandbox(writer.resource(stored("data")), WRITE));
    probe.until_seen("the first write", || log.exists()).await;
    log
}

async fn until_grown(probe: &mut Probe, log: &Path) {
    let size = || log.metadata().map_or(0, |metadata| metadata.len());
    let before = size();
    probe.until_seen(&format!("{log:?} to grow"), || size() > before + 1).await;
}

fn failure(status: &TaskStatus) -> Option<Failure> {
    let pause = status.pause.as_ref().expect("the status should describe the pause");
    pause.failure.map(|_| pause.failure())
}

#[tokio::test]
async fn pause_holds_until_its_task_ends_its_time_is_over_or_a_writer_stops() -> Result<()> {
    let Fixture { cluster, registry: _registry, busybox } = Fixture::start(&[]);
    create_volumes(&cluster).await?;
    let mut probe = connect(&cluster, "ann", "db").await;
    let image = || Image::named(&busybox);
    let check = HealthCheck::shell("echo >>$MESOS_SANDBOX/data/checks")
        .delay(Duration::ZERO)
        .grace(Duration::ZERO)
        .interval(Duration::from_millis(100))
        .timeout(scaled_timeout(2))
        .consecutive_failures(1);
    let writer = task("writer").image(image()).user("70").health_check(check);
    let log = start_writer(&cluster, &mut probe, writer.kill_grace(Duration::from_mins(5))).await;
    let checks = log.with_file_name("checks");
    until_grown(&mut probe, &checks).await;

    let compare = "cp in/log copy && sleep 0.3 && cmp in/log copy";
    let status = probe.run(reader("quick", LONG, compare).image(image())).await;
    assert_eq!((status.state(), failure(&status)), (TaskState::TaskFinished, None), "{status:?}");
    until_grown(&mut probe, &log).await;

    // This pause outlasts the timeout of the health check.
    let status = probe.run(reader("slow", scaled_timeout(3), "sleep 1000").image(image())).await;
    assert_ended(&status, TaskState::TaskFailed, "allow a longer pause");
    assert_eq!(failure(&status), Some(Failure::TimeOver));
    until_grown(&mut probe, &log).await;
    until_grown(&mut probe, &checks).await;
    assert!(probe.updates["writer"].iter().all(|status| status.healthy != Some(false)));

    probe.launch(reader("stopped", LONG, "sleep 1000").image(image()));
    probe.until_running("stopped").await;
    probe.calls.kill(v1::TaskId { value: "writer".to_owned() }, None, None).await?;
    assert_eq!(failure(&probe.until_ended("stopped").await), Some(Failure::Interrupted));
    assert_ended(&probe.until_ended("writer").await, TaskState::TaskKilled, "status 0");
    Ok(())
}

#[tokio::test]
async fn writer_continues_if_the_agent_hangs_or_dies_during_a_pause() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    create_volumes(&cluster).await?;
    let mut probe = connect(&cluster, "ann", "db").await;
    let log = start_writer(&cluster, &mut probe, task("writer")).await;

    probe.launch(reader("hang", scaled_timeout(3), "sleep 1000"));
    probe.until_running("hang").await;
    cluster.signal_agent(Signal::SIGSTOP)?;
    until_grown(&mut probe, &log).await;
    cluster.signal_agent(Signal::SIGCONT)?;
    assert_eq!(failure(&probe.until_ended("hang").await), Some(Failure::TimeOver));

    // This reader exits with 0 once it has seen a write.
    let wait = "cp in/log copy; while cmp -s in/log copy; do sleep 0.02; done";
    probe.launch(reader("crash", LONG, wait));
    probe.until_running("crash").await;
    cluster.kill_agent()?;
    until_grown(&mut probe, &log).await;

    cluster.start_agent()?;
    let status = probe.until_ended("crash").await;
    assert_ended(&status, TaskState::TaskFailed, "ended early");
    assert_eq!(failure(&status), Some(Failure::Interrupted));
    Ok(())
}
