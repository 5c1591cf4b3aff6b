//! Garbage from local processes, sent to the launcher's socket and to the open files of
//! `mezzo-init`.

use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;

use fastrand::Rng;
use mezzo_agent_sys::send_packet;
use mezzo_sdk::v1::TaskState;
use mezzo_tests_harness::{Cluster, Options};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, UnixAddr, connect, socket};

use super::{await_files_at_most, check_service, random_bytes, usage};
use crate::framework::{Probe, task};

fn connection(path: &Path) -> OwnedFd {
    let flags = SockFlag::SOCK_CLOEXEC;
    let fd = socket(AddressFamily::Unix, SockType::SeqPacket, flags, None)
        .expect("the socket should be created");
    connect(fd.as_raw_fd(), &UnixAddr::new(path).expect("the socket path should be valid"))
        .expect("connect should succeed");
    fd
}

#[tokio::test]
async fn garbage_on_launcher_socket_does_not_affect_tasks_or_agent_restart() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    let go_file = cluster.directory().join("go");
    let script = format!("while [ ! -e {} ]; do sleep 0.05; done; exit 5", go_file.display());
    probe.launch(task("waits").shell(script));
    probe.until_running("waits").await;
    check_service(&mut probe, "before", 1).await;
    let launcher = cluster.launcher().expect("the launcher should be running");
    let before = usage(launcher);

    let path = cluster.directory().join("run/launcher.sock");
    let idle_connections: Vec<OwnedFd> = (0..64).map(|_| connection(&path)).collect();
    let mut rng = Rng::with_seed(u64::from(std::process::id()));
    for _ in 0..300 {
        let length = rng.usize(..40_000);
        let mut packet = random_bytes(&mut rng, length + 1);
        packet[0] = rng.u8(..3);
        let peer = connection(&path);
        // The launcher may have closed the connection already.
        let _ = send_packet(peer.as_fd(), &packet, &[open_dev_null().as_fd()], true);
    }
    check_service(&mut probe, "noise", 3).await;

    cluster.kill_agent().expect("the agent should be killed");
    cluster.start_agent().expect("the agent should reach the launcher");
    assert_eq!(cluster.launcher(), Some(launcher), "the launcher should be the same process");

    // Root in a container can open the files that its PID 1, `mezzo-init`, has open. The script
    // writes garbage to all of them, including the file that records the task's exit status.
    let script = "for f in /proc/1/fd/*; do head -c 100000 /dev/urandom > $f; done; exit 7";
    let mut status = probe.run(task("liar-0").shell(script)).await;
    // Retry if the task ends with TASK_DROPPED, which happens on an offer from before the agent's
    // restart.
    for attempt in 1..5 {
        if status.state() != TaskState::TaskDropped {
            break;
        }
        status = probe.run(task(&format!("liar-{attempt}")).shell(script)).await;
    }
    assert_eq!(status.state(), TaskState::TaskFailed, "{}", status.message());

    std::fs::write(go_file, "").expect("the write should succeed");
    let status = probe.until_ended("waits").await;
    assert_eq!(status.termination.and_then(|t| t.exit_code), Some(5));
    check_service(&mut probe, "after", 1).await;

    drop(idle_connections);
    await_files_at_most("launcher", launcher, before.files);
    let grown = usage(launcher).memory.saturating_sub(before.memory);
    assert!(grown < 16 << 20, "the launcher grew by {grown} bytes");
}

fn open_dev_null() -> std::fs::File {
    std::fs::File::open("/dev/null").expect("/dev/null should open")
}
