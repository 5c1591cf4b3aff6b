//! Tests with pymesos, an unmodified third-party Mesos client from PyPI.
//!
//! The PyPI package lacks the examples of its repository. The scripts in `pymesos/` cover those
//! examples and more, using all its drivers. Their traffic with the daemons is recorded and
//! compared with transcripts.

use std::path::PathBuf;
use std::process::Command;

use mezzo_tests_harness::{Cluster, Options, python};

use super::transcript;
use super::wiretap::Wiretap;

fn script(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "../conformance", "pymesos", name].iter().collect()
}

fn run(name: &str, arguments: &[&str]) {
    let python =
        python("pymesos-0.3.15", &script("install.sh")).expect("pymesos should be installed");
    let output =
        Command::new(python).arg(script(name)).args(arguments).output().expect("Python should run");
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}{stderr}");
    assert!(stdout.contains("all went as it should"), "{stdout}{stderr}");
}

#[test]
fn scheduler_runs_command_tasks() {
    let resources = "cpus:4;mem:1024;disk:1024;ports:[31000-31009]".to_owned();
    let cluster = Cluster::start(Options { resources, ..Options::default() })
        .expect("the cluster should start");
    let tap = Wiretap::in_front_of(cluster.address());
    run("scheduler.py", &[tap.address()]);
    transcript::check("scheduler", &tap.traffic());
}

#[test]
fn executor_runs_tasks_and_exchanges_messages() {
    let resources = "cpus:4;mem:1024;disk:1024;ports:[31000-31009]".to_owned();
    let cluster = Cluster::start(Options { resources, ..Options::default() })
        .expect("the cluster should start");
    let master = Wiretap::in_front_of(cluster.address());
    let agent = Wiretap::in_front_of(cluster.agent_address());
    run("executors.py", &[master.address(), agent.address()]);
    transcript::check("executors-scheduler", &master.traffic());
    transcript::check("executors-executor", &agent.traffic());
}

#[test]
fn operator_calls_succeed() {
    let resources = "cpus:4;mem:1024;disk:1024;ports:[31000-31009]".to_owned();
    let cluster = Cluster::start(Options { resources, ..Options::default() })
        .expect("the cluster should start");
    let master = Wiretap::in_front_of(cluster.address());
    let agent = Wiretap::in_front_of(cluster.agent_address());
    run("operators.py", &[master.address(), agent.address()]);
    transcript::check("operators-master", &master.traffic());
    transcript::check("operators-agent", &agent.traffic());
}
