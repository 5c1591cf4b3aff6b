//! `mezzo dev`: one command starts a cluster, and Ctrl-C stops it and cleans up.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Output, Stdio};

use mezzo_tests_harness::{assert_becomes, end_of, eventually, first_line, output};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Returns the command lines of the processes whose command line contains `marker`.
fn processes_matching(marker: &str) -> Vec<String> {
    let entries = std::fs::read_dir("/proc").expect("/proc should be readable").flatten();
    let lines = entries.filter_map(|entry| std::fs::read(entry.path().join("cmdline")).ok());
    let lines = lines.map(|line| String::from_utf8_lossy(&line).replace('\0', " "));
    lines.filter(|line| line.contains(marker)).collect()
}

#[test]
fn dev_runs_task_and_cleans_up_on_interrupt() {
    let directory = tempfile::Builder::new()
        .prefix("mezzo-dev-")
        .tempdir()
        .expect("a temporary directory should be created");
    let data_dir = directory.path().to_string_lossy().into_owned();
    let mezzo = mezzo_tests_harness::binary("mezzo").expect("the binary should be built");
    let mut dev = Command::new(&mezzo)
        .args(["dev", "--data-dir", &data_dir, "--port", "0", "--agent-port", "0"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the process should start");

    let line = first_line(&mut dev).expect("the process should print a line");
    let address =
        line.trim().strip_prefix("ready ").expect("the line should start with `ready`").to_owned();
    let run = |arguments: &[&str]| -> Output {
        let mut command = Command::new(&mezzo);
        output(command.args(["--master", &address]).args(arguments))
            .expect("the command should run")
    };

    let output = run(&["run", "--", "sh", "-c", "echo hello; exit 3"]);
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    assert_eq!(output.stdout, b"hello\n");

    // A unique duration, which identifies this `sleep` process on the machine.
    let duration = format!("{}.25", 1_000_000 + std::process::id());
    let output = run(&["run", "--detach", "--", "sleep", &duration]);
    assert!(output.status.success(), "{output:?}");
    assert!(
        !processes_matching(&format!("sleep {duration}")).is_empty(),
        "the task should still be running"
    );

    kill(
        Pid::from_raw(i32::try_from(dev.id()).expect("the pid should fit in i32")),
        Signal::SIGINT,
    )
    .expect("SIGINT should be sent");
    let status = end_of(&mut dev).expect("the process should exit");
    assert!(status.success(), "{status}");

    assert_eq!(
        processes_matching(&format!("sleep {duration}")),
        [""; 0],
        "the task should have been killed"
    );
    assert_eq!(processes_matching(&data_dir), [""; 0], "no launcher should remain");
    let mounts = std::fs::read_to_string("/proc/self/mounts").expect("the file should be readable");
    assert!(!mounts.contains(&data_dir));
}

#[test]
fn dev_recovers_tasks_after_forced_exit() {
    let directory = tempfile::Builder::new()
        .prefix("mezzo-dev-")
        .tempdir()
        .expect("a temporary directory should be created");
    let mezzo = mezzo_tests_harness::binary("mezzo").expect("the binary should be built");

    let start = || {
        let mut dev = Command::new(&mezzo);
        dev.args(["dev", "--port=0", "--agent-port=0", "--data-dir"]).arg(directory.path());
        dev.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut dev = dev.spawn().expect("the process should start");
        let line = first_line(&mut dev).expect("the process should print a line");
        let address = line
            .trim()
            .strip_prefix("ready ")
            .expect("the line should start with `ready`")
            .to_owned();
        (dev, address)
    };
    let interrupt = |dev: &Child| {
        let pid = Pid::from_raw(i32::try_from(dev.id()).expect("the pid should fit in i32"));
        kill(pid, Signal::SIGINT).expect("SIGINT should be sent");
    };
    let run = |address: &str, arguments: &[&str]| {
        let mut command = Command::new(&mezzo);
        let output = output(command.args(["--master", address]).args(arguments))
            .expect("the command should run");
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };

    let (mut dev, address) = start();
    let stubborn = "trap '' TERM; echo trapped; while :; do sleep 0.05; done";
    let task = ["run", "--detach", "--name=stubborn", "--grace=1h", "--", "sh", "-c", stubborn];
    run(&address, &task);
    assert_becomes("the log", "trapped\n", || run(&address, &["logs", "stubborn"]));

    interrupt(&dev);
    let stderr_lines = BufReader::new(dev.stderr.take().expect("the output should be piped"))
        .lines()
        .map_while(Result::ok);
    let mut stderr_lines =
        stderr_lines.skip_while(|line| !line.contains("Ctrl-C again to exit now"));
    assert!(stderr_lines.next().is_some(), "`mezzo dev` should react to the first Ctrl-C");

    interrupt(&dev);
    assert!(end_of(&mut dev).expect("the process should exit").success());

    let (mut dev, address) = start();
    // The restarted `mezzo dev` may report that it is ready before its agent has re-registered. So
    // poll until the master lists the task again.
    eventually("the task", || run(&address, &["ps"]).contains("stubborn").then_some(()))
        .expect("the master should list the task");

    // A closed stderr must not stop `mezzo dev`.
    drop(dev.stderr.take());
    run(&address, &["kill", "--grace=1ms", "stubborn"]);
    interrupt(&dev);
    assert!(end_of(&mut dev).expect("the process should exit").success());
}

/// A client can connect with the environment variables that `mezzo dev --tls` prints. A client
/// without a certificate is rejected.
#[test]
fn dev_with_tls_requires_client_certificate() {
    let directory = tempfile::Builder::new()
        .prefix("mezzo-dev-")
        .tempdir()
        .expect("a temporary directory should be created");
    let mezzo = mezzo_tests_harness::binary("mezzo").expect("the binary should be built");
    let mut dev = Command::new(&mezzo)
        .args(["dev", "--tls", "--port", "0", "--agent-port", "0", "--data-dir"])
        .arg(directory.path())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the process should start");

    // Collect the variables that the banner tells the user to export.
    let stderr_lines = BufReader::new(dev.stderr.take().expect("the output should be piped"))
        .lines()
        .map_while(Result::ok);
    let mut variables = Vec::new();
    for line in stderr_lines {
        if let Some((name, value)) =
            line.trim().strip_prefix("export ").and_then(|line| line.split_once('='))
        {
            variables.push((name.to_owned(), value.trim_matches('\'').to_owned()));
        }
        if line.contains("mezzo kill") {
            break;
        }
    }

    let run = |variables: &[(String, String)]| {
        let mut command = Command::new(&mezzo);
        command.args(["run", "--", "echo", "hello"]).envs(variables.iter().cloned());
        output(&mut command).expect("the command should run")
    };
    let output = run(&variables);
    assert_eq!(output.stdout, b"hello\n", "{variables:?} {output:?}");

    let without_certificate = run(&variables[..2]);
    assert!(variables[..2].iter().map(|(name, _)| name).eq(["MEZZO_MASTER", "MEZZO_TLS_CA"]));
    assert!(!without_certificate.status.success(), "{without_certificate:?}");

    kill(
        Pid::from_raw(i32::try_from(dev.id()).expect("the pid should fit in i32")),
        Signal::SIGINT,
    )
    .expect("SIGINT should be sent");
    assert!(end_of(&mut dev).expect("the process should exit").success());
}
