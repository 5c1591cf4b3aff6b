use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::mpsc;
use std::thread;
use std::time::Instant;

use nix::fcntl::{FallocateFlags, fallocate};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

use super::*;

const LIMITS: LogLimits = LogLimits { max_bytes: 16 << 10, pieces: 3 };

/// Returns a sandbox with its output files, which both exceed the size limit.
fn full_sandbox() -> (TempDir, [File; 2]) {
    let sandbox = tempfile::tempdir().unwrap();
    let outputs = OUTPUTS.map(|name| {
        let path = sandbox.path().join(name);
        fs::write(&path, vec![b'x'; 1 << 20]).unwrap();
        File::open(path).unwrap()
    });
    (sandbox, outputs)
}

fn owner(name: &str) -> LogOwner {
    let tenant = Tenant { principal: name.to_owned(), ..Tenant::default() };
    LogOwner { framework: name.into(), tenant }
}

fn wait_until(description: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting for {description}");
        thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn blocked_files_delay_neither_recovery_nor_other_rotations() {
    let runtime = Runtime::new().unwrap();
    let _entered = runtime.enter();
    let (blocked, outputs) = full_sandbox();
    let (other, _) = full_sandbox();
    let locks = LogLocks::default();
    let rotation = Rotation::start(other.path(), LIMITS, locks.clone()).unwrap();
    let held = outputs.each_ref().map(|output| locks.for_inode(output.metadata().unwrap().ino()));
    let _guards = held.each_ref().map(|lock| lock.offsets.write());

    rotation.watch(
        &"running".into(),
        &owner("a"),
        blocked.path(),
        outputs.map(OwnedFd::from).each_ref(),
    );
    wait_until("the blocked rotations", || {
        rotation.0.rotator.rotation_permits.available_permits() == 0
    });

    let deadline = Instant::now() + Duration::from_secs(60);
    for number in 0..100 {
        rotation.resume(
            &format!("recovered-{number}").as_str().into(),
            &owner("b"),
            blocked.path(),
        );
        assert!(Instant::now() < deadline, "recovery waits for each blocked container");
    }

    rotation.resume(&"other".into(), &owner("a"), other.path());
    wait_until("the other rotation", || other.path().join("stdout.1").exists());
}

#[test]
fn rotates_while_blocking_thread_pool_is_full() {
    let runtime = Builder::new_multi_thread().max_blocking_threads(1).enable_all().build().unwrap();
    let _entered = runtime.enter();
    let (_release, released) = mpsc::channel::<()>();
    runtime.spawn_blocking(move || released.recv());
    let (sandbox, outputs) = full_sandbox();
    let rotation = Rotation::start(sandbox.path(), LIMITS, LogLocks::default()).unwrap();

    rotation.watch(
        &"running".into(),
        &owner("a"),
        sandbox.path(),
        outputs.map(OwnedFd::from).each_ref(),
    );
    wait_until("the rotation", || sandbox.path().join("stdout.1").exists());
}

/// Regression test: a task made the agent copy the same 100 MB every second, by changing the file
/// during each copy.
#[test]
fn backs_off_if_task_removes_data_during_the_copy() {
    let runtime = Runtime::new().unwrap();
    let _entered = runtime.enter();
    let (sandbox, outputs) = full_sandbox();
    let locks = LogLocks::default();
    let rotation = Rotation::start(sandbox.path(), LIMITS, locks.clone()).unwrap();
    let held = outputs.each_ref().map(|output| locks.for_inode(output.metadata().unwrap().ino()));
    let guards = held.each_ref().map(|lock| lock.offsets.write());

    rotation.watch(
        &"running".into(),
        &owner("a"),
        sandbox.path(),
        outputs.map(OwnedFd::from).each_ref(),
    );
    let [stdout, stderr] = OUTPUTS.map(|name| {
        let draft = sandbox.path().join(format!(".{name}.rotating"));
        wait_until("the copy", || draft.metadata().is_ok_and(|metadata| metadata.len() > 0));
        File::options().write(true).open(sandbox.path().join(name)).unwrap()
    });

    stdout.set_len(LIMITS.max_bytes).unwrap();
    let punch = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    fallocate(&stderr, punch, 0, 8 << 10).unwrap();
    drop(guards);

    wait_until("the backoff of both files", || {
        rotation.0.rotator.state.lock().logs.values().all(|file| file.backoff() == CHECK_DELAY)
    });
}

/// Regression test: the rotations of one framework's many tasks all ran before that of another
/// framework.
#[test]
fn frameworks_take_turns() {
    let runtime = Runtime::new().unwrap();
    let _entered = runtime.enter();
    let (blocked, outputs) = full_sandbox();
    let (other, _) = full_sandbox();
    let locks = LogLocks::default();
    let rotation = Rotation::start(other.path(), LIMITS, locks.clone()).unwrap();
    let held = outputs.each_ref().map(|output| locks.for_inode(output.metadata().unwrap().ino()));
    let _guards = held.each_ref().map(|lock| lock.offsets.write());

    let outputs = outputs.map(OwnedFd::from);
    // Each of these containers would hold both rotation permits for `ROTATION_TIMEOUT`.
    for number in 0..100 {
        let container = format!("busy-{number}").as_str().into();
        rotation.watch(&container, &owner("busy"), blocked.path(), outputs.each_ref());
    }
    wait_until("the blocked rotations", || {
        rotation.0.rotator.rotation_permits.available_permits() == 0
    });

    rotation.resume(&"other".into(), &owner("other"), other.path());
    wait_until("the other rotation", || other.path().join("stdout.1").exists());
}

#[test]
fn recovers_logs_of_running_and_of_ended_containers() {
    let runtime = Runtime::new().unwrap();
    let _entered = runtime.enter();

    for has_ended in [false, true] {
        let sandbox = tempfile::tempdir().unwrap();
        let draft = sandbox.path().join(".stdout.rotating");
        fs::write(sandbox.path().join("stdout"), "short").unwrap();
        fs::write(&draft, "").unwrap();
        let rotation = Rotation::start(sandbox.path(), LIMITS, LogLocks::default()).unwrap();

        rotation.resume(&"c".into(), &owner("a"), sandbox.path());
        if has_ended {
            rotation.forget(&"c".into());
        }
        wait_until("the removal of the draft", || !draft.exists());
    }
}

/// On a full disk, the agent would otherwise evict a task instead.
#[tokio::test]
async fn trims_recovered_log_before_its_first_check() {
    let (sandbox, _) = full_sandbox();
    let rotation = Rotation::start(sandbox.path(), LIMITS, LogLocks::default()).unwrap();
    rotation.resume(&"c".into(), &owner("a"), sandbox.path());
    assert!(rotation.trim(&"c".into(), 0).await > 0);
}
