//! Commands that are process 1 of their container: the Docker parameter `init=false`.

use std::fs;

use mezzo_tests_harness::Cluster;

use super::stopping::{SERVER, restart_agent_and_launcher};
use super::{Fixture, assert_failed};

const NO_INIT: &str = "--docker-option=init=false";

#[test]
fn command_is_process_one() {
    let fixture = Fixture::start(&[]);
    for flag in ["--user=root", "--user=app", "--read-only", "--docker-option=tty"] {
        assert_eq!(fixture.shell(&[NO_INIT, flag], "echo $$ $PPID >/proc/1/fd/1"), "1 0", "{flag}");
    }
    assert_eq!(fixture.shell(&["--docker-option=init"], "echo $$"), "2");
    assert_eq!(fixture.try_shell(&[NO_INIT], "sleep 1000 & exit 42").status.code(), Some(42));
    assert_failed(&fixture.try_shell(&[NO_INIT, "--mem=32"], "tail /dev/zero"), "out of memory");
    fixture.assert_refused(&[NO_INIT, "--entrypoint=missing"], "No such file");
}

#[test]
fn command_cannot_reach_init() {
    let fixture = Fixture::start(&[]);
    let flags = [
        NO_INIT,
        "--docker-option=cap-add=ALL",
        "--docker-option=security-opt=seccomp=unconfined",
        "--docker-option=workdir=/proc",
    ];
    let script = "set +e; umount -l /proc; kill -KILL -1; grep mezzo-init */comm /proc/*/comm
                  ls /proc/1/fd; grep -c ' /proc/sys proc ro' /proc/mounts";
    assert_eq!(fixture.shell(&flags, script), "0\n1\n2\n1");
}

#[test]
fn checks_and_stop_signal_work_after_restart() {
    let mut fixture = Fixture::start(&[]);
    let image =
        fixture.registry.push_busybox("server", SERVER, &[]).expect("the image should be pushed");
    let check = "--health-cmd=cat /proc/1/comm /proc/$PPID/comm >/tmp/new && cp /tmp/new $MESOS_SANDBOX/check";
    let wait_for_new_check = |cluster: &mut Cluster| {
        let file = cluster.sandboxes().pop().expect("a sandbox should exist").join("check");
        // The file is missing before the first check.
        let _ = fs::remove_file(&file);
        let read = |_: &Cluster| fs::read_to_string(&file).ok().filter(|text| !text.is_empty());
        assert_eq!(
            cluster.wait("a check", read).expect("a check should run"),
            "server\nmezzo-check\n"
        );
    };

    let arguments =
        [NO_INIT, check, "--health-delay=0s", "--health-interval=100ms", "--", "server"];
    let output = fixture.run_and_kill(&image, &arguments, |cluster| {
        wait_for_new_check(cluster);
        restart_agent_and_launcher(cluster);
        wait_for_new_check(cluster);
    });
    assert_eq!(output, "ready TERM stopped 7");
}

#[test]
fn command_without_signal_handler_is_killed_after_grace_period() {
    let mut fixture = Fixture::start(&[]);
    fixture.shell(&[NO_INIT, "--detach", "--name=sleeper", "--grace=100ms"], "exec sleep 1000");
    fixture.mezzo(&["kill", "sleeper"]);
    fixture.wait_until_released();
}
