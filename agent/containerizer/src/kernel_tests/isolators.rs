//! Tests of when the containerizer calls the methods of an isolator, and how it handles an isolator
//! that hangs or fails.

use async_trait::async_trait;
use mezzo_agent_container::Namespaces;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::sample_isolator::PrivateTmp;
use super::*;
use crate::isolators::{BoxError, ContainerDemand, IsolationPlan, Isolator};
use crate::test_process::TestProcess;

/// A test isolator. Its `attach` hangs for container ids that start with "hangs", and fails for the
/// id "fails". Its `recover` and `cleanup` fail as many times as `fail_next` specifies.
#[derive(Debug, Default)]
struct FaultyIsolator {
    failures_left: AtomicU32,
    hanging: AtomicU32,
    recovered: Mutex<Vec<Arc<Container>>>,
    cleanups: AtomicU32,
}

impl FaultyIsolator {
    fn fail_next(&self, times: u32) {
        self.failures_left.store(times, Ordering::SeqCst);
    }

    fn attempt(&self) -> Result<(), BoxError> {
        match self
            .failures_left
            .try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1))
        {
            Ok(_) => Err("the device is busy".into()),
            Err(_) => Ok(()),
        }
    }
}

#[async_trait]
impl Isolator for FaultyIsolator {
    fn name(&self) -> &'static str {
        "faulty"
    }

    fn prepare(&self, _demand: &ContainerDemand, plan: &mut IsolationPlan) -> Result<(), BoxError> {
        plan.process.pause = true;
        Ok(())
    }

    async fn attach(&self, container: &Container) -> Result<(), BoxError> {
        if container.id.as_str().starts_with("hangs") {
            self.hanging.fetch_add(1, Ordering::SeqCst);
            std::future::pending::<()>().await;
        }
        if container.id.as_str() == "fails" { Err("no address is free".into()) } else { Ok(()) }
    }

    async fn recover(&self, containers: &[Arc<Container>]) -> Result<(), BoxError> {
        self.attempt()?;
        *self.recovered.lock() = containers.to_vec();
        Ok(())
    }

    async fn cleanup(&self, container: &Container) -> Result<(), BoxError> {
        self.attempt()?;
        assert!(!container.cgroup.populated()?, "cleanup runs after all processes have ended");
        self.cleanups.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
}

impl Fixture {
    async fn with_isolator(isolator: Arc<dyn Isolator>) -> Self {
        Self::with_options(IsolationOptions { additional: vec![isolator], ..Default::default() })
            .await
    }

    async fn with_faulty() -> (Self, Arc<FaultyIsolator>) {
        let faulty = Arc::new(FaultyIsolator::default());
        (Self::with_isolator(faulty.clone()).await, faulty)
    }

    async fn run_to_end(&mut self, id: &str, shell_command: &str) {
        self.containers.launch(spec(id, shell_command));
        self.expect_started().await;
        assert_eq!(self.expect_exited().await, CommandExit::Status(0));
    }

    async fn destroy(&mut self, id: &str) {
        self.containers.destroy(&id.into());
        self.expect_destroyed(id).await;
    }

    async fn wait_until_empty(&self, id: &str) {
        let is_empty =
            |f: &Self| hierarchies().all(|dir| pids_in(&dir.join(&*f.root).join(id)).is_empty());
        self.wait_until("all processes end", is_empty).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sample_isolator_gives_each_container_its_own_directory() {
    let directory = tempfile::tempdir().expect("a directory");
    let root = directory.path();
    let mut f = Fixture::with_isolator(Arc::new(PrivateTmp { root: root.to_owned() })).await;
    for id in ["c1", "c2"] {
        f.run_to_end(id, "touch /var/tmp/of-$MESOS_TASK_ID; ls -A /var/tmp").await;
        assert_eq!(f.output(id, "stdout"), format!("of-{id}\n"));
    }
    assert!(!Path::new("/var/tmp/of-c2").exists(), "the host does not see the mount");

    fs::create_dir(root.join("from-last-boot")).expect("a directory");
    let (mut f, _) = f.restart(Vec::new()).await;
    assert!(root.join("c1/of-c1").exists());
    f.destroy("c1").await;
    f.destroy("c2").await;
    assert_eq!(fs::read_dir(root).expect("a directory").count(), 0);
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_isolator_delays_no_other_launch_and_can_be_cancelled() {
    let (mut f, faulty) = Fixture::with_faulty().await;
    // Start more hanging launches than `LAUNCHES_AT_ONCE`, to show that a launch that waits in an
    // isolator does not count towards that limit.
    let ids = Vec::from_iter((0..12).map(|number| format!("hangs-{number}")));
    for id in &ids {
        f.containers.launch(spec(id, "echo ran"));
    }
    f.wait_until("all launches wait", |_| faulty.hanging.load(Ordering::SeqCst) == 12).await;

    f.run_to_end("other", "true").await;
    f.destroy("other").await;

    for id in &ids {
        f.destroy(id).await;
        assert_eq!(f.output(id, "stdout"), "");
    }
    assert_eq!(faulty.cleanups.load(Ordering::SeqCst), 13);
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn command_does_not_start_if_attach_fails() {
    let (mut f, faulty) = Fixture::with_faulty().await;
    f.containers.launch(spec("fails", "echo ran"));
    let failed = ContainerEvent::LaunchFailed {
        container: "fails".into(),
        stage: LaunchStage::Isolate,
        message: "isolator 'faulty' could not attach to the container: no address is free".into(),
    };
    assert_eq!(f.next_event().await, failed);
    f.wait_until_empty("fails").await;
    assert_eq!(f.output("fails", "stdout"), "");

    f.destroy("fails").await;
    assert_eq!(faulty.cleanups.load(Ordering::SeqCst), 1);
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn command_does_not_start_if_the_agent_stops_during_attach() {
    let (f, faulty) = Fixture::with_faulty().await;
    f.containers.launch(spec("hangs", "echo ran"));
    f.wait_until("the launch waits", |_| faulty.hanging.load(Ordering::SeqCst) == 1).await;

    let (mut f, observed) = f.restart(Vec::new()).await;
    match &observed[&ContainerId::from("hangs")] {
        ObservedState::Launching => {
            assert!(matches!(f.next_event().await, ContainerEvent::LaunchFailed { .. }));
        }
        other => assert!(matches!(other, ObservedState::Failed { .. }), "{other:?}"),
    }
    assert_eq!(f.output("hangs", "stdout"), "");

    f.destroy("hangs").await;
    assert_eq!(faulty.cleanups.load(Ordering::SeqCst), 1);
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_process_outside_the_pid_namespace_before_cleanup() {
    let (mut f, faulty) = Fixture::with_faulty().await;
    f.run_to_end("c", "true").await;
    let mut outsider = TestProcess::sleeping();
    for cgroup in hierarchies().map(|dir| dir.join(&*f.root).join("c")) {
        if cgroup.exists() {
            fs::write(cgroup.join("cgroup.procs"), outsider.pid().to_string()).expect("move");
        }
    }

    f.destroy("c").await;
    assert_eq!(faulty.cleanups.load(Ordering::SeqCst), 1);
    outsider.wait();
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recover_and_cleanup_are_retried() {
    let (mut f, faulty) = Fixture::with_faulty().await;
    f.containers.launch(spec("c", "sleep 1000"));
    let (pid, start_time_ticks) = f.expect_started().await;
    let records = vec![f.record("c", pid, start_time_ticks)];
    faulty.fail_next(2);
    let (mut f, _) = f.restart(records).await;
    let container = faulty.recovered.lock().pop().expect("a container");
    assert_eq!(container.process, Some(Process { pid, start_time_ticks }));
    assert_eq!(container.sandbox, Some(f.sandbox("c")));
    assert_eq!(container.namespaces, Namespaces::ALL);

    faulty.fail_next(2);
    f.containers.destroy(&"c".into());
    f.expect_exited().await;
    f.expect_destroyed("c").await;
    assert_eq!(faulty.cleanups.load(Ordering::SeqCst), 1);
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cleanup_that_keeps_failing_is_repeated_after_a_restart() {
    let (mut f, faulty) = Fixture::with_faulty().await;
    f.run_to_end("c", "true").await;
    faulty.fail_next(u32::MAX);
    f.containers.destroy(&"c".into());
    assert_eq!(f.next_event().await, ContainerEvent::Destroyed { container: "c".into() });
    assert_eq!(f.containers.destroy_errors().get(), 1);
    assert_eq!(
        container_cgroups(&f.root),
        ["c"],
        "the cgroup stays, so that the next start finds it"
    );

    faulty.fail_next(0);
    let (mut f, _) = f.restart(Vec::new()).await;
    f.destroy("c").await;
    assert_eq!(faulty.cleanups.load(Ordering::SeqCst), 1);
    f.finish().await;
}

/// Waits in `isolate` until the test lets it continue.
#[derive(Debug, Default)]
struct SlowIsolator(Notify);

#[async_trait]
impl Isolator for SlowIsolator {
    fn name(&self) -> &'static str {
        "slow"
    }

    async fn isolate(
        &self,
        _container: &Container,
        _plan: &mut IsolationPlan,
    ) -> Result<(), BoxError> {
        self.0.notified().await;
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn launch_survives_a_launcher_that_dies_before_the_request() {
    let slow = Arc::new(SlowIsolator::default());
    let mut f = Fixture::with_isolator(slow.clone()).await;
    f.containers.launch(spec("c", "true"));

    let mut launchers = hierarchies().flat_map(|dir| pids_in(&dir.join(&*f.root).join("launcher")));
    let launcher = mezzo_agent_sys::PidFd::open(launchers.next().expect("a launcher"));
    drop(launchers);
    launcher.and_then(|launcher| launcher.signal(nix::libc::SIGKILL)).expect("killed");
    f.wait_until("the loss is noticed", |f| !f.containers.has_launcher()).await;

    slow.0.notify_one();
    f.expect_started().await;
    assert_eq!(f.expect_exited().await, CommandExit::Status(0));
    f.destroy("c").await;
    f.finish().await;
}
