//! Exits, signals and failed launches.

use std::fs::{self, File};
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use mezzo_agent_container::Namespaces;
use mezzo_agent_launcher::{
    ClientError, ContainerState, Event, LastOutput, RefusalCode, Step, read_exit_file,
};
use mezzo_agent_sys::PidFd;
use nix::libc::{EACCES, ENOENT, SIGKILL, SIGSTOP, SIGTERM, SIGUSR1};

use crate::fixture::{Fixture, Setup, WAIT_TIMEOUT, next_line};

#[test]
fn statuses_are_exact_in_event_list_and_file() {
    let fixture = Fixture::new();
    for (id, script, status) in [
        ("true", "exit 0", 0),
        ("false", "exit 1", 1 << 8),
        ("three", "exit 3", 3 << 8),
        ("high", "exit 255", 255 << 8),
        ("like-a-signal", "exit 137", 137 << 8),
        ("term", "kill -TERM $$", 15),
        ("kill", "kill -KILL $$", 9),
        ("usr1", "kill -USR1 $$", 10),
    ] {
        fixture.shell(id, script).launch();
        fixture.expect_started(id);
        assert_eq!(fixture.expect_exited(id), status, "{id}");

        let state = ContainerState::Exited { status, recorded: true };
        assert_eq!(fixture.state(id), Some(state), "{id}");
        let file = File::open(Setup::exit_path(&fixture, id)).expect("exit file");
        assert_eq!(read_exit_file(&file).expect("read"), Some(status), "{id}");

        fixture.client().forget(id).expect("forget");
        assert_eq!(fixture.state(id), None);
    }
}

#[test]
fn sigterm_ends_a_command_that_does_not_handle_it() {
    let fixture = Fixture::new();
    // If `sleep` itself were process 1 of the namespace, it would ignore SIGTERM.
    fixture.container("sleep", &["sleep", "1000"]).launch();
    fixture.expect_started("sleep");
    fixture.client().signal("sleep", SIGTERM).expect("signal");
    assert_eq!(fixture.expect_exited("sleep"), SIGTERM);
}

#[test]
fn handlers_of_the_command_are_honoured() {
    let fixture = Fixture::new();
    // Discard stderr, where the shell reports its killed child.
    let script = "exec 2>/dev/null; trap 'echo usr1' USR1; trap 'exit 7' TERM; echo ready; \
                  while :; do sleep 0.01; done";
    let (_, mut output) = fixture.shell("handler", script).launch();
    fixture.expect_started("handler");
    assert_eq!(next_line(&mut output), "ready");
    fixture.client().signal("handler", SIGUSR1).expect("signal");
    assert_eq!(next_line(&mut output), "usr1");
    fixture.client().signal("handler", SIGTERM).expect("signal");
    assert_eq!(fixture.expect_exited("handler"), 7 << 8);
}

#[test]
fn signals_reach_the_whole_process_group() {
    let fixture = Fixture::new();
    // Discard stderr, where the inner shell may report that its `sleep` was killed too.
    let script = "sh -c 'trap \"echo child; exit\" TERM; echo ready; while :; do sleep 0.01; done' 2> /dev/null & \
                  trap 'wait; exit 5' TERM; wait";
    let (_, mut output) = fixture.shell("group", script).launch();
    fixture.expect_started("group");
    assert_eq!(next_line(&mut output), "ready");
    fixture.client().signal("group", SIGTERM).expect("signal");
    assert_eq!(next_line(&mut output), "child");
    assert_eq!(fixture.expect_exited("group"), 5 << 8);
}

/// Regression test: after SIGTERM, a server that a shell had started was killed as soon as the
/// shell exited. It must have time to shut down.
#[test]
fn all_processes_have_time_to_end() {
    let fixture = Fixture::new();
    let server = "exec 2>/dev/null; trap 'echo asked; sleep 0.2; echo ended; exit' TERM; echo ready; while :; do sleep 0.01; done";

    // Test a server in the shell's process group, and a server in its own session. Each server must
    // get SIGTERM exactly once; a second signal would print "asked" again.
    for (id, script) in [
        ("group", format!("sh -c \"{server}\" & wait")),
        ("session", format!("setsid sh -c \"{server}\" & wait")),
    ] {
        let (_, mut output) = fixture.shell(id, &script).launch();
        fixture.expect_started(id);
        assert_eq!(next_line(&mut output), "ready");

        fixture.client().signal(id, SIGTERM).expect("signal");
        assert_eq!(next_line(&mut output), "asked");
        assert_eq!(next_line(&mut output), "ended");
        assert_eq!(fixture.expect_exited(id), SIGTERM, "the status is that of the shell");
        assert_eq!(next_line(&mut output), "");
    }
}

#[test]
fn processes_that_do_not_end_are_killed_with_the_container() {
    let fixture = Fixture::new();
    let script = "setsid sh -c \"trap '' TERM; echo ready; while :; do sleep 1000; done\" & wait";
    let (_, mut output) = fixture.shell("stubborn", script).launch();
    fixture.expect_started("stubborn");
    assert_eq!(next_line(&mut output), "ready");

    fixture.client().signal("stubborn", SIGTERM).expect("signal");
    let exit_file = File::open(Setup::exit_path(&fixture, "stubborn")).expect("exit file");
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while read_exit_file(&exit_file).expect("read").is_none() {
        assert!(Instant::now() < deadline, "the shell should have ended");
        std::thread::sleep(Duration::from_millis(5));
    }

    fixture.client().kill("stubborn").expect("kill");
    assert_eq!(fixture.expect_exited("stubborn"), SIGTERM);
    assert_eq!(next_line(&mut output), "");
}

/// Regression test: a command that redirected to `/dev/stdout` with `>` truncated its log file.
#[test]
fn output_that_is_opened_by_name_is_appended() {
    let fixture = Fixture::new();
    let script = "echo one; echo two > /dev/stdout; echo three > /proc/self/fd/1; \
                  setpriv --reuid 65534 --clear-groups sh -c 'echo four > /dev/stdout'; echo five; \
                  echo six > /dev/stderr";
    let log = fixture.path("log");
    let file = File::options().append(true).create(true).open(&log).expect("log file");
    fixture.shell("names", script).launch_to(file.as_fd());
    fixture.expect_started("names");
    assert_eq!(fixture.expect_exited("names"), 0);
    assert_eq!(fs::read_to_string(&log).expect("log"), "one\ntwo\nthree\nfour\nfive\nsix\n");
}

#[test]
fn output_of_a_killed_container_is_not_lost() {
    let fixture = Fixture::new();
    let log = fixture.path("log");
    let file = File::options().append(true).create(true).open(&log).expect("log file");

    // `mezzo-init` copies the command's output from a pipe to the log. The test stops it with
    // SIGSTOP before the script prints "last", so that line is still in the pipe when the container
    // is killed.
    let script = "while [ ! -e go ]; do sleep 0.01; done; echo last; touch written; sleep 1000";
    let pid = fixture.shell("killed", script).launch_to(file.as_fd());
    fixture.expect_started("killed");

    let init = PidFd::open(pid).expect("process");
    init.signal(SIGSTOP).expect("signal");
    fs::write(fixture.path("go"), "").expect("file");
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !fixture.path("written").exists() {
        assert!(Instant::now() < deadline, "the command should have written");
        std::thread::sleep(Duration::from_millis(5));
    }
    assert_eq!(fs::read_to_string(&log).expect("log"), "");

    let last_output = LastOutput::of(pid);
    fixture.client().kill("killed").expect("kill");
    let exited = fixture.next_event();
    assert!(matches!(exited, Event::Exited { status: SIGKILL, .. }), "{exited:?}");
    last_output.flush_to_logs().expect("written");
    assert_eq!(fs::read_to_string(&log).expect("log"), "last\n");
}

#[test]
fn kill_ends_everything_in_the_pid_namespace() {
    let fixture = Fixture::new();
    let script = "trap '' TERM; setsid sleep 1000 & echo ready; wait; sleep 1000";
    let (_, mut output) = fixture.shell("stubborn", script).launch();
    fixture.expect_started("stubborn");
    assert_eq!(next_line(&mut output), "ready");

    fixture.client().kill("stubborn").expect("kill");
    let event = fixture.next_event();
    let container = "stubborn".to_owned();
    assert_eq!(event, Event::Exited { container, status: SIGKILL, recorded: false });
    // End of file on the output proves that all processes of the container have exited.
    assert_eq!(next_line(&mut output), "");

    match fixture.client().kill("stubborn") {
        Err(ClientError::Refused { code: RefusalCode::Ended, .. }) => {}
        other => panic!("should be refused as ended: {other:?}"),
    }
}

#[test]
fn orphans_are_reaped_with_and_without_a_pid_namespace() {
    let fixture = Fixture::new();
    // The daemon's parent exits, so `mezzo-init` adopts the daemon. After the kill, its /proc entry
    // disappears only if init reaps it.
    let script = "daemon=$(sh -c 'sleep 1000 >/dev/null 2>&1 & echo $!'); \
                  grep -w PPid /proc/$daemon/status; kill $daemon; \
                  while [ -e /proc/$daemon ]; do :; done; echo gone";

    for namespaces in [Namespaces::ALL, Namespaces { pid: false, ..Namespaces::ALL }] {
        let id = if namespaces.pid { "own" } else { "shared" };
        let mut setup = fixture.shell(id, script);
        setup.spec.set_namespaces(namespaces);
        let (pid, mut output) = setup.launch();

        let parent = if namespaces.pid { 1 } else { pid };
        assert_eq!(next_line(&mut output), format!("PPid:\t{parent}"), "{id}");
        assert_eq!(next_line(&mut output), "gone", "{id}");
        fixture.expect_started(id);
        assert_eq!(fixture.expect_exited(id), 0, "{id}");
    }
}

#[test]
fn a_command_that_cannot_be_executed_is_a_failed_launch() {
    let fixture = Fixture::new();
    fs::write(fixture.path("plain"), "#!/bin/sh\n").expect("file");
    let plain = fixture.path("plain").to_str().expect("text").to_owned();

    for (id, program, errno) in [
        ("lookup", "no-such-program-here", ENOENT),
        ("path", "/no/such/program", ENOENT),
        ("denied", plain.as_str(), EACCES),
        ("directory", "/tmp", EACCES),
        ("empty", "", ENOENT),
    ] {
        fixture.container(id, &[program]).launch();
        let failure = match fixture.next_event() {
            Event::LaunchFailed { container, failure } if container == id => failure,
            other => panic!("container {id} should have failed: {other:?}"),
        };

        assert_eq!((failure.step, failure.errno), (Step::Exec, errno), "{id}");
        assert_eq!(fixture.state(id), Some(ContainerState::Failed(failure)), "{id}");
        let file = File::open(Setup::exit_path(&fixture, id)).expect("exit file");
        // The exit file must show the failure too (exit code 127), because the agent relies on that
        // file if the launcher has died.
        assert_eq!(read_exit_file(&file).expect("read"), Some(127 << 8), "{id}");
    }
}

#[test]
fn programs_are_found_in_the_path_of_the_container_and_scripts_go_to_the_shell() {
    let fixture = Fixture::new();
    let directory = fixture.path("bin");
    fs::create_dir(&directory).expect("directory");
    fs::write(directory.join("greet"), "echo hello $1\n").expect("script");
    fs::set_permissions(directory.join("greet"), fs::Permissions::from_mode(0o755)).expect("mode");
    let mut setup = fixture.container("script", &["greet", "you"]);
    setup.spec.environment = vec![format!("PATH=/nowhere:{}", directory.display()).into()];
    let (_, mut output) = setup.launch();
    assert_eq!(next_line(&mut output), "hello you");
    fixture.expect_started("script");
    assert_eq!(fixture.expect_exited("script"), 0);
}

#[test]
fn failure_names_the_launch_step() {
    let fixture = Fixture::new();
    let read_only = || File::open("/dev/null").expect("/dev/null").into();
    let mut setup = fixture.container("cgroup", &["true"]);
    let null = File::options().write(true).open("/dev/null").expect("/dev/null");
    setup.cgroup_procs = vec![null.into(), read_only()];
    setup.launch();
    match fixture.next_event() {
        Event::LaunchFailed { failure, .. } => {
            assert_eq!((failure.step, failure.index), (Step::Cgroup, 1));
            assert_eq!(failure.to_string(), "cannot join cgroup number 1: Bad file number");
        }
        other => panic!("should have failed: {other:?}"),
    }

    let mut setup = fixture.container("directory", &["true"]);
    fs::write(fixture.path("file"), "").expect("file");
    setup.directory = fixture.path("file");
    setup.launch();
    match fixture.next_event() {
        Event::LaunchFailed { failure, .. } => assert_eq!(failure.step, Step::Directory),
        other => panic!("should have failed: {other:?}"),
    }
}
