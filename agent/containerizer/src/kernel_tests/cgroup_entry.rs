//! Tests of the way in which tasks and their checks enter their cgroups.

use async_trait::async_trait;
use nix::errno::Errno;
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};

use super::*;
use crate::isolators::{BoxError, IsolationPlan};

/// Watches `cgroup.procs` of each new container, in all hierarchies.
#[derive(Debug)]
struct ProcsWatch(Inotify);

#[async_trait]
impl Isolator for ProcsWatch {
    fn name(&self) -> &'static str {
        "procs-watch"
    }

    async fn isolate(
        &self,
        container: &Container,
        _plan: &mut IsolationPlan,
    ) -> Result<(), BoxError> {
        for directory in container.cgroup.directories() {
            self.0.add_watch(&directory.join("cgroup.procs"), AddWatchFlags::IN_MODIFY)?;
        }
        Ok(())
    }
}

/// Runs a task and a check, and verifies that both are in all cgroups of the container.
async fn run_in_cgroups(f: &mut Fixture, id: &str) {
    f.containers.launch(spec(id, "exec sleep 1000"));
    let (pid, _) = f.expect_started().await;
    let cgroups = hierarchies().map(|top| top.join(&*f.root).join(id));
    for cgroup in cgroups.filter(|cgroup| cgroup.exists()) {
        assert!(pids_in(&cgroup).contains(&pid), "{cgroup:?}");
    }
    assert_eq!(f.check(id, "cmp /proc/self/cgroup /proc/2/cgroup").await, CheckOutcome::Exited(0));

    f.containers.destroy(&id.into());
    f.expect_exited().await;
    f.expect_destroyed(id).await;
}

/// Each such write waits for an RCU grace period.
#[tokio::test(flavor = "multi_thread")]
async fn launches_and_checks_do_not_write_to_cgroup_procs() {
    let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC).unwrap();
    let watch = Arc::new(ProcsWatch(inotify));
    let options = IsolationOptions { additional: vec![watch.clone()], ..Default::default() };
    let mut f = Fixture::with_options(options).await;

    run_in_cgroups(&mut f, "c").await;
    let events = watch.0.read_events().unwrap_or_default();
    assert!(!events.iter().any(|event| event.mask.contains(AddWatchFlags::IN_MODIFY)));
    f.finish().await;
}

/// The zygote may call clone3(2), with which a task could create a user namespace.
#[tokio::test(flavor = "multi_thread")]
async fn task_from_zygote_cannot_call_clone3() {
    let mut f = Fixture::new().await;
    f.containers.launch(spec("c", "perl -e 'syscall(435, 0, 0); exit $!'"));
    f.expect_started().await;
    assert_eq!(f.expect_exited().await, CommandExit::Status((Errno::ENOSYS as i32) << 8));

    f.containers.destroy(&"c".into());
    f.expect_destroyed("c").await;
    f.finish().await;
}

/// Some kernels kill each child that such a launcher creates with `CLONE_INTO_CGROUP`.
#[tokio::test(flavor = "multi_thread")]
async fn launcher_works_in_a_cgroup_that_was_killed_before() {
    let mut f = Fixture::new().await;
    f.kill_launcher().await;
    let mut files = hierarchies().map(|top| top.join(&*f.root).join("launcher/cgroup.kill"));
    fs::write(files.find(|file| file.exists()).expect("cgroup v2"), "1").unwrap();

    run_in_cgroups(&mut f, "c").await;
    f.finish().await;
}
