//! Tests of executor containers, whose resources change while they run.

use async_trait::async_trait;

use super::*;
use crate::isolators::BoxError;

pub(super) fn executor(id: &str, shell_command: &str) -> ContainerSpec {
    let mut info = v1::ExecutorInfo {
        executor_id: v1::ExecutorId { value: id.to_owned() },
        command: Some(v1::CommandInfo {
            value: Some(shell_command.to_owned()),
            ..Default::default()
        }),
        ..Default::default()
    };
    info.resources = vec![scalar("cpus", 0.5), scalar("mem", 32.0)];
    let resources = Resources::from_proto(&info.resources).expect("resources");
    ContainerSpec { workload: Workload::Executor(Arc::new(info)), resources, ..spec(id, "") }
}

fn resources(cpus: f64, mem: f64) -> Resources {
    Resources::from_proto(&[scalar("cpus", cpus), scalar("mem", mem)]).expect("resources")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_executors_container_grows_and_shrinks_while_it_runs() {
    let mut f = Fixture::new().await;
    let line = "trap 'exit 3' TERM; env; while :; do sleep 0.05; done";
    f.containers.launch(executor("e1", line));

    // An update must wait for the start, because the starting process would overwrite its quota.
    f.containers.update(&"e1".into(), &"f".into(), &"e1".into(), resources(1.0, 64.0), 1);
    f.expect_started().await;
    assert!(matches!(f.next_event().await, ContainerEvent::Updated { resize_seq: 1, .. }));

    let limits = |f: &Fixture| {
        let usage = f.containers.usage(&"e1".into()).and_then(|usage| usage.memory);
        let memory = usage.expect("memory is counted");
        // On cgroup v1, newer kernels ignore the soft memory limit and report it as unlimited.
        // Return `None` in that case.
        let soft = (memory.soft_limit_bytes != u64::MAX).then_some(memory.soft_limit_bytes >> 20);
        (soft, memory.limit_bytes >> 20)
    };
    let (soft, hard) = limits(&f);
    let has_soft = soft.is_some();
    assert_eq!((soft, hard), (has_soft.then_some(64), 64));

    f.containers.update(&"e1".into(), &"f".into(), &"e1".into(), resources(2.0, 128.0), 2);
    assert!(matches!(f.next_event().await, ContainerEvent::Updated { resize_seq: 2, .. }));
    assert_eq!(limits(&f), (has_soft.then_some(128), 128));

    f.containers.update(&"e1".into(), &"f".into(), &"e1".into(), resources(0.5, 32.0), 3);
    assert!(matches!(f.next_event().await, ContainerEvent::Updated { resize_seq: 3, .. }));
    assert_eq!(limits(&f), (has_soft.then_some(32), 32));

    f.wait_until("the environment", |f| f.output("e1", "stdout").contains("LIBPROCESS_PORT")).await;
    let environment = f.output("e1", "stdout");
    for line in [
        "MESOS_FRAMEWORK_ID=f",
        "MESOS_EXECUTOR_ID=e1",
        "MESOS_SLAVE_ID=a",
        "MESOS_SLAVE_PID=slave(1)@127.0.0.1:5051",
        "MESOS_AGENT_ENDPOINT=127.0.0.1:5051",
        "MESOS_CHECKPOINT=1",
        "MESOS_HTTP_COMMAND_EXECUTOR=0",
        "MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD=5secs",
        "MESOS_RECOVERY_TIMEOUT=15mins",
        "MESOS_SUBSCRIPTION_BACKOFF_MAX=2secs",
        &format!("MESOS_DIRECTORY={}", f.sandbox("e1").display()),
        &format!("MESOS_SANDBOX={}", f.sandbox("e1").display()),
    ] {
        assert!(environment.lines().any(|actual| actual == line), "{line} in {environment}");
    }
    assert!(!environment.contains("MESOS_TASK_ID"), "an executor should have no task id");

    f.containers.signal(&"e1".into(), nix::libc::SIGTERM);
    assert_eq!(f.expect_exited().await, CommandExit::Status(3 << 8));
    f.containers.destroy(&"e1".into());
    f.expect_destroyed("e1").await;
    f.finish().await;
}

/// Regression test: an executor kept using the memory of a finished task, although the master
/// offered that memory to other tasks. The OOM killer must prefer such an executor.
#[tokio::test(flavor = "multi_thread")]
async fn raises_oom_score_of_executor_that_keeps_memory() {
    let mut f = Fixture::new().await;
    let line = "until [ -e go ]; do sleep 0.05; done; \
        held=$(head -c 60000000 /dev/zero | tr '\\0' x); \
        trap 'held=; echo given back' TERM; echo held; while :; do sleep 0.05; done";
    f.containers.launch(executor("e1", line));
    let (pid, _) = f.expect_started().await;

    let resize = async |f: &mut Fixture, mem, resize_seq| {
        f.containers.update(
            &"e1".into(),
            &"f".into(),
            &"e1".into(),
            resources(0.5, mem),
            resize_seq,
        );
        let ContainerEvent::Updated { .. } = f.next_event().await else {
            panic!("the change fails")
        };
        let usage = f.containers.usage(&"e1".into()).and_then(|usage| usage.memory);
        let score = std::fs::read_to_string(format!("/proc/{pid}/oom_score_adj")).expect("runs");
        let score: i32 = score.trim().parse().expect("a number");
        (usage.expect("memory is counted").limit_bytes >> 20, score)
    };
    assert_eq!(resize(&mut f, 512.0, 1).await, (512, 0));

    // The executor holds 57 MiB when its allocation shrinks to 32 MiB.
    std::fs::write(f.sandbox("e1").join("go"), "").expect("writes");
    f.wait_until("the memory is held", |f| f.output("e1", "stdout").contains("held")).await;
    let (limit, score) = resize(&mut f, 32.0, 2).await;
    assert!((57..512).contains(&limit) && score > 0, "{limit} MB, {score}");

    f.containers.signal(&"e1".into(), nix::libc::SIGTERM);
    f.wait_until("the memory is given back", |f| f.output("e1", "stdout").contains("back")).await;
    assert_eq!(resize(&mut f, 32.0, 3).await, (32, 0));

    f.containers.destroy(&"e1".into());
    f.expect_exited().await;
    f.expect_destroyed("e1").await;
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_failed_update() {
    let mut f = Fixture::new().await;
    f.containers.launch(executor("e1", "sleep 1000"));
    f.expect_started().await;

    let gpus =
        Resources::from_proto(&[scalar("cpus", 1.0), scalar("mem", 32.0), scalar("gpus", 1.0)]);
    let gpus = gpus.expect("resources");
    f.containers.update(&"e1".into(), &"f".into(), &"e1".into(), gpus, 7);
    let ContainerEvent::UpdateFailed { message, .. } = f.next_event().await else {
        panic!("there is no GPU")
    };
    assert!(message.contains("asks for 1 GPUs but was assigned 0"), "{message}");

    f.containers.destroy(&"e1".into());
    assert_eq!(f.expect_exited().await, CommandExit::Status(9));
    f.expect_destroyed("e1").await;
    f.finish().await;
}

/// Delays updates until the container's processes have ended, like an executor that keeps its
/// sandbox locked.
#[derive(Debug)]
struct BlockedUpdates;

#[async_trait]
impl Isolator for BlockedUpdates {
    fn name(&self) -> &'static str {
        "blocked-updates"
    }

    async fn update(&self, container: &Container) -> Result<(), BoxError> {
        container.cgroup.wait_empty(WAIT_TIMEOUT * 2).await?;
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn destroy_kills_executor_that_blocks_its_update() {
    let additional: Vec<Arc<dyn Isolator>> = vec![Arc::new(BlockedUpdates)];
    let mut f = Fixture::with_options(IsolationOptions { additional, ..Default::default() }).await;
    f.containers.launch(executor("e1", "sleep 1000"));
    f.expect_started().await;
    f.containers.update(&"e1".into(), &"f".into(), &"e1".into(), resources(1.0, 64.0), 1);
    f.containers.destroy(&"e1".into());
    assert!(matches!(f.next_event().await, ContainerEvent::Updated { resize_seq: 1, .. }));
    assert_eq!(f.expect_exited().await, CommandExit::Status(9));
    f.expect_destroyed("e1").await;
    f.finish().await;
}
