//! Everyday CLI use: inspecting tasks that are waiting, failed or finished, and cleaning up.

use mezzo_tests_harness::{Cluster, Options, output_of};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::framework::{Probe, task};

/// Runs a command that has to succeed, and returns its output.
pub(crate) fn mezzo(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = cluster.mezzo(arguments).expect("mezzo should run");
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {stdout}{stderr}{}", cluster.logs());
    format!("{stdout}{stderr}")
}

/// Runs a command that must fail, and returns its stderr.
fn stderr_of_failure(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = cluster.mezzo(arguments).expect("mezzo should run");
    assert!(!output.status.success(), "{arguments:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Waits until a command's output contains `text`.
pub(crate) fn wait_for_output(cluster: &mut Cluster, arguments: &[&str], text: &str) -> String {
    let poll = |cluster: &Cluster| {
        let output = cluster.mezzo(arguments).ok()?;
        let printed = [output.stdout, output.stderr].concat();
        let printed = String::from_utf8_lossy(&printed).into_owned();
        printed.contains(text).then_some(printed)
    };
    cluster
        .wait(&format!("{text:?} in the output of {arguments:?}"), poll)
        .expect("the wait should succeed")
}

#[test]
fn run_explains_missing_program_and_out_of_memory_kill() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let stderr = stderr_of_failure(&cluster, &["run", "--", "echo $HOME; ls"]);
    assert!(stderr.contains("program not found: 'echo $HOME; ls'"), "{stderr}");
    assert!(stderr.contains("use: -- sh -c 'echo $HOME; ls'"), "{stderr}");
    let stderr = stderr_of_failure(&cluster, &["run", "--mem=32", "--", "tail", "/dev/zero"]);
    assert!(stderr.contains("its limit of 32.0 MiB") && stderr.contains("--mem"), "{stderr}");
    assert!(!stderr.contains("STATISTICS"), "{stderr}");
}

#[test]
fn ps_lists_unschedulable_task_with_reason() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let run = ["run", "--name=huge", "--cpus=100000", "--", "true"];
    let huge = cluster.mezzo_in_background(&run).expect("mezzo should start");
    let listed = wait_for_output(&mut cluster, &["ps"], "no agent has 100000 CPUs");
    assert!(listed.contains("waiting") && listed.contains("huge"), "{listed}");

    kill(
        Pid::from_raw(i32::try_from(huge.id()).expect("the pid should fit in i32")),
        Signal::SIGINT,
    )
    .expect("SIGINT should be sent");
    output_of(huge).expect("the process should exit");
    assert!(!mezzo(&cluster, &["ps"]).contains("huge"));
}

#[test]
fn cli_shows_why_task_failed() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    stderr_of_failure(&cluster, &["run", "--name=lost", "--uri=/absent/file", "--", "true"]);
    assert!(mezzo(&cluster, &["ps", "--all"]).contains("/absent/file"));
    let history = mezzo(&cluster, &["explain", "task", "lost"]);
    assert!(history.contains("failed") && history.contains("/absent/file"), "{history}");

    let script = "echo why it failed >&2; exit 4";
    let run = ["run", "--detach", "--name=loud", "--", "sh", "-c", script];
    // Ignore the exit status of `mezzo run --detach`: it may fail if the task ends before it is
    // seen running.
    cluster.mezzo(&run).expect("mezzo should run");
    wait_for_output(&mut cluster, &["logs", "loud"], "why it failed");
    wait_for_output(&mut cluster, &["ps", "--all"], "exit 4");
}

#[test]
fn task_names_are_unique_among_live_tasks() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let run = ["run", "--detach", "--name=web", "--", "sleep", "1000"];
    for _ in 0..2 {
        mezzo(&cluster, &run);
        let refused = stderr_of_failure(&cluster, &run);
        assert!(refused.contains("web"), "{refused}");
        // `mezzo kill` also works if a finished task has the same name.
        mezzo(&cluster, &["kill", "web"]);
        let gone = |cluster: &Cluster| (!mezzo(cluster, &["ps"]).contains("web")).then_some(());
        cluster.wait("the task to end", gone).expect("the wait should succeed");
    }
}

/// The drain must complete although a detached task has no scheduler to acknowledge its terminal
/// update.
#[test]
fn drains_and_reactivates_agent_with_detached_tasks() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    mezzo(&cluster, &["run", "--detach", "--name=web", "--", "sleep", "1000"]);

    // An agent can also be selected by hostname.
    mezzo(&cluster, &["drain", "127.0.0.1", "--now"]);
    wait_for_output(&mut cluster, &["agents"], "drained");

    mezzo(&cluster, &["reactivate", "127.0.0.1"]);
    let frameworks = |cluster: &Cluster| {
        let listed = mezzo(cluster, &["frameworks", "--output=json"]);
        serde_json::from_str::<Value>(&listed)
            .expect("the JSON should parse")
            .as_array()
            .map(Vec::len)
    };
    let gone = |cluster: &Cluster| (frameworks(cluster) == Some(0)).then_some(());
    cluster.wait("the task's framework to be removed", gone).expect("the wait should succeed");
    assert!(mezzo(&cluster, &["run", "--", "echo", "again"]).contains("again"));
}

#[tokio::test(flavor = "multi_thread")]
async fn removes_disconnected_framework() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("orphan").shell("sleep 1000"));
    probe.until_running("orphan").await;
    let id = probe.calls.framework_id().value.clone();
    drop(probe);
    wait_for_output(&mut cluster, &["ps"], "orphan");
    mezzo(&cluster, &["frameworks", "remove", &id]);
    let gone = |cluster: &Cluster| cluster.container_cgroups().is_empty().then_some(());
    cluster.wait("the framework's task to end", gone).expect("the wait should succeed");
    assert!(!mezzo(&cluster, &["frameworks"]).contains(&id));
}

#[test]
fn runs_fetched_program() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let program = cluster.directory().join("program");
    std::fs::write(&program, "#!/bin/sh\necho it runs\n").expect("the write should succeed");
    let uri = program.display().to_string();
    let run = |flag: &str| {
        cluster.mezzo(&["run", flag, &uri, "--", "./program"]).expect("mezzo should run")
    };

    assert!(!run("--uri").status.success(), "--uri should not make the file executable");
    assert_eq!(run("--uri-executable").stdout, b"it runs\n");

    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(&program, mode).expect("chmod should succeed");
    assert_eq!(run("--uri").stdout, b"it runs\n");
}

#[test]
fn ps_lists_ended_tasks_in_order_with_their_cause() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    mezzo(&cluster, &["run", "-d", "--name=a", "--", "sleep", "1000"]);
    let run = "run --name=b --health-cmd=false --health-delay=0 --health-start-period=0 \
               --health-retries=1 -- sleep 1000";
    stderr_of_failure(&cluster, &Vec::from_iter(run.split(' ')));
    mezzo(&cluster, &["drain", "127.0.0.1", "--now"]);
    wait_for_output(&mut cluster, &["explain", "task", "a"], "killed");

    let listed = mezzo(&cluster, &["ps", "-a", "--wide"]);
    let rows: Vec<&str> = listed.lines().collect();
    assert!(
        rows[1].contains("health check failed") && rows[2].contains("agent drained"),
        "{listed}"
    );
}

#[test]
fn accepts_familiar_spellings() {
    let options =
        Options { resources: "cpus:1;mem:1024;disk:512".to_owned(), ..Options::default() };
    let cluster = Cluster::start(options).expect("the cluster should start");
    let run = ["run", "--mem", "1G", "--disk", "0.5g", "-e", "A=b", "--", "printenv", "A"];
    assert!(mezzo(&cluster, &run).starts_with("b\n"));
    let tasks: Value =
        serde_json::from_str(&mezzo(&cluster, &["ps", "-a", "--output=json"])).expect("JSON");
    assert_eq!([&tasks[0]["mem_mb"], &tasks[0]["disk_mb"]], [1024.0, 512.0]);
    assert_eq!(mezzo(&cluster, &["version"]), mezzo(&cluster, &["--version"]));
}
