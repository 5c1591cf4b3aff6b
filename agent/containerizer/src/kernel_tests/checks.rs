//! Tests of health checks and general checks, which run inside a task's container.

use super::*;

pub(super) fn check(shell_command: &str, timeout: Option<Duration>) -> Check {
    let command = v1::CommandInfo {
        value: Some(shell_command.to_owned()),
        environment: Some(v1::Environment {
            variables: vec![v1::environment::Variable {
                name: "B".to_owned(),
                value: Some("of the check".to_owned()),
                ..Default::default()
            }],
        }),
        ..Default::default()
    };
    let probe = Probe::Command(command);
    Check { framework: "f".into(), kind: CheckKind::Health, probe, timeout }
}

/// Declares a command check, so that the agent stores the task's context at the launch.
pub(super) fn with_command_check(spec: ContainerSpec) -> ContainerSpec {
    with_task(spec, |task| {
        task.health_check = Some(v1::HealthCheck {
            r#type: Some(v1::health_check::Type::Command as i32),
            command: Some(v1::CommandInfo::default()),
            ..Default::default()
        });
    })
}

impl Fixture {
    pub(super) async fn expect_checked(&mut self, id: &str) -> CheckOutcome {
        match self.next_event().await {
            ContainerEvent::Checked { container, kind: CheckKind::Health, outcome } => {
                assert_eq!(container.as_str(), id);
                outcome
            }
            other => panic!("expected a result: {other:?}"),
        }
    }

    pub(super) async fn check(&mut self, id: &str, shell_command: &str) -> CheckOutcome {
        assert!(self.containers.check(&id.into(), check(shell_command, Some(WAIT_TIMEOUT))));
        self.expect_checked(id).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn check_runs_in_context_of_command() {
    let mut f = Fixture::new().await;
    let line = "trap 'exit 0' TERM; while :; do sleep 1000 & wait; done";
    let mut task = with_task(spec("c1", line), |task| {
        let variable = |name: &str, value: &str| v1::environment::Variable {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            ..Default::default()
        };
        let command = task.command.as_mut().expect("a command");
        let variables = vec![variable("A", "of the task"), variable("B", "of the task")];
        command.environment = Some(v1::Environment { variables });
    });
    task.user = "nobody".to_owned();
    f.containers.launch(task);
    let (pid, ticks) = f.expect_started().await;

    // The check shares the task's user, sandbox, variables, PID namespace and cgroups.
    let script = "until pgrep sleep >/dev/null; do :; done; \
                 whoami; pwd; echo $A; echo $B; cat /proc/1/comm; pgrep -c sleep; \
                 cat /proc/self/cgroup > mine; cat /proc/2/cgroup > its; cmp mine its; exit 3";
    assert_eq!(f.check("c1", script).await, CheckOutcome::Exited(3));
    let sandbox = f.sandbox("c1").display().to_string();
    let expected = ["nobody", &sandbox, "of the task", "of the check", "mezzo-init", "1", ""];
    assert_eq!(f.output("c1", ".check-output"), expected.join("\n"));
    assert_eq!(f.output("c1", "stderr"), "");

    assert_eq!(f.check("c1", "seq 100000").await, CheckOutcome::Exited(0));
    assert!(f.output("c1", ".check-output").len() < 32 << 10);
    assert_eq!(f.check("c1", "echo last").await, CheckOutcome::Exited(0));
    assert_eq!(f.output("c1", ".check-output"), "last\n");

    assert_eq!(f.check("c1", "exit 0").await, CheckOutcome::Exited(0));
    let killed = f.check("c1", "kill -KILL $$").await;
    assert_eq!(
        killed,
        CheckOutcome::Failed("the command was terminated by signal Killed".to_owned())
    );

    // Checks also work after a restart of the agent.
    let record = f.record("c1", pid, ticks);
    let (mut f, observed) = f.restart(vec![record]).await;
    assert!(matches!(observed["c1"], ObservedState::Running { .. }));
    assert_eq!(
        f.check("c1", "test \"$A $B\" = 'of the task of the check'").await,
        CheckOutcome::Exited(0)
    );

    f.containers.destroy(&"c1".into());
    f.expect_exited().await;
    f.expect_destroyed("c1").await;
    assert!(!f.containers.check(&"c1".into(), check("true", None)), "the container should be gone");
    f.finish().await;
}

/// Python attack that uses ptrace to make process 1 of the container execute `su`. Process 1 then
/// runs as root while it waits for a password. A check that copied its user from process 1 would
/// run as root too.
#[cfg(target_arch = "x86_64")]
const TURN_INIT_INTO_SU: &str = r#"
import ctypes as C, os, struct
L = C.CDLL(None); L.ptrace.argtypes = [C.c_long] * 4
R = (C.c_ulonglong * 27)(); A = C.addressof(R)
L.ptrace(16, 1, 0, 0); os.waitpid(1, 0x40000000)           # attach
L.ptrace(12, 1, 0, A); at, sp = R[16] - 2, (R[19] - 4096) & ~15
m = open('/proc/1/mem', 'r+b', 0); m.seek(sp)
m.write(struct.pack('<4Q', sp + 32, 0, 0, 0) + b'/usr/bin/su\0')
def call(*c):                                              # a system call, made by its own instruction
    R[10], R[14], R[13], R[12] = c; R[15], R[16] = 2**64 - 1, at; L.ptrace(13, 1, 0, A)
call(293, sp + 64, 0, 0); L.ptrace(9, 1, 0, 0); os.waitpid(1, 0x40000000)    # pipe2: an input that never ends
call(59, sp + 32, sp, sp + 8); L.ptrace(17, 1, 0, 0)       # execve, and detach
"#;

#[cfg(target_arch = "x86_64")]
#[tokio::test(flavor = "multi_thread")]
async fn check_runs_as_the_task_even_if_its_init_was_attacked() {
    let mut f = Fixture::new().await;
    let line = "python3 -c \"$ATTACK\"; touch tried; exec sleep 1000";
    let mut task = with_task(spec("c1", line), |task| {
        let variable = v1::environment::Variable {
            name: "ATTACK".to_owned(),
            value: Some(TURN_INIT_INTO_SU.to_owned()),
            ..Default::default()
        };
        let command = task.command.as_mut().expect("a command");
        command.environment = Some(v1::Environment { variables: vec![variable] });
    });
    task.user = "nobody".to_owned();
    f.containers.launch(task);
    f.expect_started().await;

    f.wait_until("the attack is over", |f| f.sandbox("c1").join("tried").exists()).await;
    assert_eq!(f.check("c1", "exit $(id -u | grep -cx 0)").await, CheckOutcome::Exited(0));

    f.containers.destroy(&"c1".into());
    f.expect_exited().await;
    f.expect_destroyed("c1").await;
    f.finish().await;
}

/// Python attack that plants a fake `id` program in the sandbox. It then overwrites `PATH` in the
/// memory of process 1 and of the task itself, so that `PATH` leads to the fake program.
const REPLACE_PATH: &str = r#"
import os, time
open('id', 'w').write('#!/bin/sh\nexit 7\n'); os.chmod('id', 0o755)
path = f'PATH={os.getcwd()}:/usr/bin:/bin'.encode()
for pid in 1, 'self':
    try:
        start, end = map(int, open(f'/proc/{pid}/stat').read().split()[49:51])
        memory = open(f'/proc/{pid}/mem', 'r+b', 0); memory.seek(start)
        memory.write(path.ljust(end - start, b'\0'))
    except OSError: pass
print(open('/proc/self/environ', 'rb').read().startswith(path), flush=True)
time.sleep(1000)
"#;

#[tokio::test(flavor = "multi_thread")]
async fn check_ignores_path_that_the_task_planted() {
    let mut f = Fixture::new().await;
    // Let user `nobody` traverse the test's directory, because the planted `PATH` names the sandbox
    // by its absolute path.
    let traversable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    fs::set_permissions(f.temp_dir.path(), traversable).expect("mode");

    let mut task = spec("c1", &format!("exec python3 - <<'END'{REPLACE_PATH}END"));
    task.user = "nobody".to_owned();
    f.containers.launch(with_command_check(task));
    f.expect_started().await;
    f.wait_until("the attack is over", |f| f.output("c1", "stdout").ends_with('\n')).await;
    assert_eq!(f.output("c1", "stdout"), "True\n", "the task changed its own environment");
    assert_eq!(f.check("c1", "id").await, CheckOutcome::Exited(0));

    // Kill the launcher. Its replacement does not know the task's environment, and the check must
    // still not use the `PATH` that the task has planted.
    f.kill_launcher().await;
    assert_eq!(f.check("c1", "id").await, CheckOutcome::Exited(0));

    f.containers.destroy(&"c1".into());
    f.expect_exited().await;
    f.expect_destroyed("c1").await;
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn checks_go_on_after_the_launcher_was_killed() {
    let mut f = Fixture::new().await;
    let mut task = spec("c1", "exec sleep 1000");
    task.user = "nobody".to_owned();
    f.containers.launch(with_command_check(task));
    f.expect_started().await;

    f.kill_launcher().await;
    let line = "test \"$(whoami) $MESOS_TASK_ID $B\" = 'nobody c1 of the check'";
    assert_eq!(f.check("c1", line).await, CheckOutcome::Exited(0));

    f.containers.destroy(&"c1".into());
    f.expect_exited().await;
    f.expect_destroyed("c1").await;
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn check_ignores_sandbox_owner_that_the_task_chose() {
    let mut f = Fixture::new().await;
    let task = spec("c1", "chown nobody . && touch tried; exec sleep 1000");
    f.containers.launch(with_command_check(task));
    f.expect_started().await;
    f.wait_until("the attack is over", |f| f.sandbox("c1").join("tried").exists()).await;

    f.kill_launcher().await;
    assert_eq!(f.check("c1", "test $(whoami) = root").await, CheckOutcome::Exited(0));

    f.containers.destroy(&"c1".into());
    f.expect_exited().await;
    f.expect_destroyed("c1").await;
    let file = f.temp_dir.path().join("work/slaves/.contexts/c1");
    f.wait_until("the context file is removed", |_| !file.exists()).await;
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn context_file_is_outside_the_runtime_directory_and_hidden_from_tasks() {
    let mut f = Fixture::new().await;
    f.containers.launch(with_command_check(spec("c1", "exec sleep 1000")));
    f.expect_started().await;

    let file = f.temp_dir.path().join("work/slaves/.contexts/c1");
    assert!(file.exists());
    assert!(!f.temp_dir.path().join("run/contexts").exists());
    let line = format!("test ! -e {}", file.display());
    assert_eq!(f.check("c1", &line).await, CheckOutcome::Exited(0));

    f.containers.destroy(&"c1".into());
    f.expect_exited().await;
    f.expect_destroyed("c1").await;
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn check_without_context_file_runs_only_until_the_launcher_is_killed() {
    let mut f = Fixture::new().await;
    f.containers.launch(spec("c1", "exec sleep 1000"));
    f.expect_started().await;
    fs::remove_file(f.temp_dir.path().join("work/slaves/.contexts/c1"))
        .expect("the file should exist");
    assert_eq!(f.check("c1", "true").await, CheckOutcome::Exited(0));

    f.kill_launcher().await;
    let outcome = f.check("c1", "true").await;
    let is_explained = |reason: &str| reason.contains("could not read the task's user");
    assert!(
        matches!(&outcome, CheckOutcome::Unavailable(reason) if is_explained(reason)),
        "{outcome:?}"
    );

    f.containers.destroy(&"c1".into());
    f.expect_exited().await;
    f.expect_destroyed("c1").await;
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn timeout_kills_check_and_descendants() {
    let mut f = Fixture::new().await;
    f.containers.launch(spec("c1", "exec sleep 1000"));
    f.expect_started().await;
    let process_count = |f: &Fixture| {
        let dirs = hierarchies().map(|dir| dir.join(&*f.root).join("c1"));
        dirs.map(|dir| pids_in(&dir).len()).max().unwrap_or(0)
    };
    let before = process_count(&f);

    let line = "setsid sh -c 'sleep 1000 & exec sleep 1000' & sleep 1000 & wait";
    assert!(f.containers.check(&"c1".into(), check(line, Some(Duration::from_millis(500)))));
    let outcome = f.expect_checked("c1").await;
    let reason = "timed out after 0.5 s (timeout_seconds)";
    assert_eq!(outcome, CheckOutcome::Failed(reason.to_owned()));
    f.wait_until("all of it ends", |f| process_count(f) == before).await;

    // Destroying the container cancels its running checks, which report no result.
    assert!(f.containers.check(&"c1".into(), check("touch here; exec sleep 1000", None)));
    f.wait_until("it runs", |f| f.sandbox("c1").join("here").exists()).await;
    f.containers.destroy(&"c1".into());
    assert_eq!(f.expect_exited().await, CommandExit::Status(nix::libc::SIGKILL));
    f.expect_destroyed("c1").await;
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_that_cannot_be_run_says_why() {
    let mut f = Fixture::new().await;
    f.containers.launch(spec("c1", "exec sleep 1000"));
    f.expect_started().await;

    let mut missing_program_check = check("/no/such/program", Some(WAIT_TIMEOUT));
    if let Probe::Command(command) = &mut missing_program_check.probe {
        command.shell = Some(false);
    }
    assert!(f.containers.check(&"c1".into(), missing_program_check));
    let reason = "cannot execute the command: No such file or directory";
    assert_eq!(f.expect_checked("c1").await, CheckOutcome::Failed(reason.to_owned()));

    f.containers.destroy(&"c1".into());
    f.expect_exited().await;
    f.expect_destroyed("c1").await;
    f.finish().await;
}
