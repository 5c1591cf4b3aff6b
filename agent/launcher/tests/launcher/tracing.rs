//! Tests that a task cannot trace or inspect `mezzo-init` and `mezzo-check`, although they run as
//! the task's user, and cannot keep a copy of the launcher's memory alive.

use std::fs;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::time::Instant;

use crate::enter::{EnteredCommand, container, output};
use crate::fixture::{Fixture, Setup, WAIT_TIMEOUT, children, next_line, wait_gone};

/// A Python script that tries several ways to access another process of the same user, such as
/// ptrace. Its arguments name the processes to attack.
const ATTACK: &str = r#"
import ctypes, os, sys
libc = ctypes.CDLL(None, use_errno=True)
libc.ptrace.argtypes = [ctypes.c_long] * 4

def traces(pid):
    if libc.ptrace(16, pid, 0, 0) != 0: return False
    os.waitpid(pid, 0x40000000)
    libc.ptrace(17, pid, 0, 0)
    return True

attempts = {
    'trace': traces,
    'take descriptors': lambda pid: any(libc.syscall(438, os.pidfd_open(pid), fd, 0) >= 0 for fd in range(8)),
    'write memory': lambda pid: open(f'/proc/{pid}/mem', 'r+b'),
    'read the environment': lambda pid: open(f'/proc/{pid}/environ').read(),
    'list descriptors': lambda pid: os.listdir(f'/proc/{pid}/fd'),
}
for target in map(int, sys.argv[1:]):
    for name, attempt in attempts.items():
        try:
            if attempt(target): print(name)
        except OSError: pass
print('done', flush=True)
"#;

/// Describes a container that runs as user `nobody` and has permission to enter its working
/// directory.
fn attacker<'a>(fixture: &'a Fixture, script: &str) -> Setup<'a> {
    let permissions = fs::Permissions::from_mode(0o755);
    fs::set_permissions(fixture.directory.path(), permissions).expect("mode");
    fs::write(fixture.path("attack.py"), ATTACK).expect("script");
    let mut setup = fixture.shell("c", script);
    setup.run_as(65_534, 65_534, vec![65_534]);
    setup
}

#[test]
fn task_cannot_get_into_its_init() {
    let fixture = Fixture::new();
    let (_, mut output) = attacker(&fixture, "exec python3 attack.py 1").launch();
    let mut text = String::new();
    output.read_to_string(&mut text).expect("output");
    assert_eq!(text, "done\n");
    fixture.expect_started("c");
    assert_eq!(fixture.expect_exited("c"), 0);
}

#[test]
fn task_cannot_get_into_the_supervisor_of_its_check() {
    let fixture = Fixture::new();
    let pid = container(&fixture);
    fs::write(fixture.path("attack.py"), ATTACK).expect("script");
    let script = "cat /proc/$PPID/comm; exec python3 attack.py $PPID";
    assert_eq!(EnteredCommand::run(&fixture, pid, script).expect_ended(), 0);
    assert_eq!(output(&fixture), "mezzo-check\ndone\n");
}

/// Returns whether the process is a fork of the launcher that was stopped before its exec.
fn is_stopped_fork(pid: i32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"));
    stat.is_ok_and(|stat| stat.contains("(mezzo-launcher) T "))
}

#[test]
fn fork_for_check_is_killed_if_task_stops_it() {
    let fixture = Fixture::new();
    let launcher = fixture.launcher_pid();
    let (pid, _output) = attacker(&fixture, "while :; do kill -STOP -1; done 2>/dev/null").launch();
    fixture.expect_started("c");

    // The task's SIGSTOP must reach the launcher's child before that child calls `exec`. That is a
    // race, so keep running check commands until the task wins.
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let stopped = loop {
        EnteredCommand::run(&fixture, pid, "true");
        if let Some(fork) = children(launcher).into_iter().find(|child| is_stopped_fork(*child)) {
            break fork;
        }
        assert!(Instant::now() < deadline, "the task should have stopped a fork");
    };

    wait_gone(stopped);
    assert!(fixture.state("c").is_some_and(|state| !state.is_ended()));
}

#[test]
fn task_can_be_traced_by_its_own_user() {
    let fixture = Fixture::new();
    let script = "sleep 1000 & python3 attack.py $!; kill $!";
    let (_, mut output) = attacker(&fixture, script).launch();
    for expected in ["trace", "take descriptors", "write memory", "read the environment"] {
        assert_eq!(next_line(&mut output), expected);
    }
    fixture.expect_started("c");
    fixture.expect_exited("c");
}
