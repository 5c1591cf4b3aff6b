//! The basic CLI commands.

use std::io::Read;
use std::process::Command;

use mezzo_tests_harness::{Cluster, Options, binary, output, output_of};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn run_streams_the_output_and_returns_the_exit_code() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let output = cluster
        .mezzo(&["run", "--", "sh", "-c", "echo out; echo err >&2; exit 3"])
        .expect("mezzo should run");
    assert_eq!(output.status.code(), Some(3), "{}", text(&output.stderr));
    assert_eq!(text(&output.stdout), "out\n");
    assert!(text(&output.stderr).contains("err\n"), "{}", text(&output.stderr));
    let output =
        cluster.mezzo(&["run", "--", "sh", "-c", "kill -TERM $$"]).expect("mezzo should run");
    assert_eq!(output.status.code(), Some(128 + 15));
}

#[test]
fn detach_ps_logs_and_kill_work_together() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let run = ["run", "--detach", "--name", "web", "--", "sh", "-c", "echo serving; sleep 1000"];
    let output = cluster.mezzo(&run).expect("mezzo should run");
    assert!(output.status.success(), "{}", text(&output.stderr));

    let output = cluster.mezzo(&["ps", "--output", "json"]).expect("mezzo should run");
    let rows: serde_json::Value =
        serde_json::from_slice(&output.stdout).expect("the JSON should parse");
    let rows = rows.as_array().expect("the JSON value should be an array");
    assert_eq!(rows.len(), 1, "{rows:?}");
    assert!(rows[0].to_string().contains("\"web"), "{rows:?}");

    let id = "web";
    cluster
        .wait("`mezzo logs` to show the task's output", |cluster| {
            let output = cluster.mezzo(&["logs", id]).ok()?;
            (text(&output.stdout) == "serving\n").then_some(())
        })
        .expect("the wait should succeed");

    let output = cluster.mezzo(&["agents"]).expect("mezzo should run");
    assert!(text(&output.stdout).contains("127.0.0.1"), "{}", text(&output.stdout));
    let output = cluster.mezzo(&["frameworks"]).expect("mezzo should run");
    assert!(output.status.success());

    let output = cluster.mezzo(&["kill", id]).expect("mezzo should run");
    assert!(output.status.success(), "{}", text(&output.stderr));
    cluster
        .wait("the task's cgroups to be removed", |cluster| {
            cluster.container_cgroups().is_empty().then_some(())
        })
        .expect("the wait should succeed");

    let output = cluster.mezzo(&["kill", "nobody"]).expect("mezzo should run");
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).contains("nobody"), "{}", text(&output.stderr));
}

#[test]
fn interrupt_kills_task_and_waits_for_exit() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let run = ["run", "--", "sh", "-c", "trap 'echo bye; exit 9' TERM; echo up; sleep 1000 & wait"];
    let mut child = cluster.mezzo_in_background(&run).expect("mezzo should start");
    let mut first = [0; 3];
    let stdout = child.stdout.as_mut().expect("stdout should be piped");
    stdout.read_exact(&mut first).expect("the task should print its first output");
    assert_eq!(&first, b"up\n");

    kill(
        Pid::from_raw(i32::try_from(child.id()).expect("the pid should fit in i32")),
        Signal::SIGINT,
    )
    .expect("SIGINT should be sent");
    let output = output_of(child).expect("the process should exit");
    assert_eq!(text(&output.stdout), "bye\n", "{}", text(&output.stderr));
    assert_eq!(output.status.code(), Some(130), "interrupted: {}", text(&output.stderr));
    cluster
        .wait("the task's cgroups to be removed", |cluster| {
            cluster.container_cgroups().is_empty().then_some(())
        })
        .expect("the wait should succeed");
}

#[test]
fn unreachable_master_error_names_address() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let output = cluster.mezzo(&["--master", "127.0.0.1:1", "ps"]).expect("mezzo should run");
    assert_eq!(output.status.code(), Some(1));
    let error = text(&output.stderr);
    assert!(error.contains("127.0.0.1:1") && !error.contains("mezzo dev"), "{error}");
}

#[test]
fn daemons_refuse_world_writable_directory() {
    let directory = tempfile::tempdir().expect("a temporary directory should be created");
    let writable = directory.path().join("writable");
    std::fs::create_dir(&writable).expect("the directory should be created");
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o1777);
    std::fs::set_permissions(&writable, mode).expect("chmod should succeed");

    for arguments in [
        &["master", "--port=0", "--work-dir=writable"][..],
        &["agent", "--port=0", "--work-dir=writable", "--runtime-dir=run"],
        &["agent", "--port=0", "--work-dir=work", "--runtime-dir=writable"],
        &["dev", "--port=0", "--agent-port=0", "--data-dir=writable"],
    ] {
        let mut mezzo = Command::new(binary("mezzo").expect("the binary should be built"));
        mezzo.args(arguments).current_dir(directory.path());
        let output = output(&mut mezzo).expect("the command should run");
        let error = text(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{arguments:?}: {error}");
        assert!(error.contains("chmod o-w"), "{arguments:?}: {error}");
    }
}

#[test]
fn master_with_credentials_needs_zookeeper_password_or_tls() {
    let is_refused = |flags: &[&str]| {
        let mut mezzo = Command::new(binary("mezzo").expect("the binary should be built"));
        // If the master accepts --zk, these invalid paths make it exit instead of running forever.
        mezzo.args(["master", "--credentials=/nowhere", "--work-dir=/dev/null"]).args(flags);
        let output = output(&mut mezzo).expect("the command should run");
        assert_eq!(output.status.code(), Some(1), "{}", text(&output.stderr));
        text(&output.stderr).contains("refusing to use --zk without a password")
    };

    assert!(is_refused(&["--zk=zk://a/m"]));
    assert!(is_refused(&["--zk=zk://a/m", "--insecure"]));
    assert!(is_refused(&["--zk=zk://a/m", "--tls-ca=/nowhere", "--allow-plaintext"]));
    assert!(!is_refused(&["--zk=zk://a/m", "--tls-ca=/nowhere"]));
    assert!(!is_refused(&["--zk=zk://me:pw@a/m"]));
}

#[test]
fn daemons_refuse_public_address_without_insecure_flag() {
    for daemon in ["master", "agent"] {
        let mut mezzo = Command::new(binary("mezzo").expect("the binary should be built"));
        // Pass an invalid work directory, so that the daemon exits even if the address check is
        // broken.
        mezzo.args([daemon, "--ip=0.0.0.0", "--work-dir=/dev/null"]);
        let output = output(&mut mezzo).expect("the command should run");
        let error = text(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{daemon}: {error}");
        assert!(error.contains("refusing to listen on 0.0.0.0"), "{daemon}: {error}");
        assert!(error.contains("--insecure if the network is trusted"), "{daemon}: {error}");
    }
}
