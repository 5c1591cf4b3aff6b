//! The Python package, installed with pip from the tree, and its examples against real processes.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use mezzo_tests_harness::{Cluster, Masters, Options, end_of, output};

use crate::clients::sdk_examples::keeps_one_task_running;
use crate::security::access::{Certificates, Keys};

const PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../sdk/python");
const INSTALL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/clients/python_sdk_install.sh");

/// The interpreter of a virtual environment with the package.
pub(crate) static PYTHON: LazyLock<PathBuf> = LazyLock::new(|| {
    mezzo_tests_harness::python("python-sdk", INSTALL.as_ref())
        .expect("the package should be installed")
});

/// Runs Python, checks that it succeeds, and returns its output.
fn python(arguments: &[&str]) -> String {
    python_with_env(&[], arguments)
}

/// Runs [`python`] with additional environment variables.
fn python_with_env(variables: &[(&str, String)], arguments: &[&str]) -> String {
    let variables = variables.iter().map(|(name, value)| (name, value));
    let output = output(command(arguments).envs(variables)).expect("Python should run");
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{out}{err}");
    format!("{out}{err}")
}

fn command(arguments: &[&str]) -> Command {
    let mut python = Command::new(&*PYTHON);
    python.args(arguments).current_dir(PACKAGE);
    python
}

#[test]
fn package_unit_tests_pass() {
    let out = python(&["-W", "error", "-m", "unittest", "discover", "tests"]);
    assert!(out.contains("\nOK"), "{out}");
    let test_count = out.lines().find_map(|line| line.strip_prefix("Ran ")?.split(' ').next());
    assert!(
        test_count.and_then(|count| count.parse().ok()).is_some_and(|count: u32| count > 20),
        "{out}"
    );
}

#[test]
fn installed_package_exports_every_message() {
    let install_path =
        python(&["-c", "import mezzo, mezzo.v1.task_pb2 as t; print(mezzo.__file__)"]);
    let environment = PYTHON.ancestors().nth(2).expect("Python should be in `bin`");
    assert!(Path::new(install_path.trim()).starts_with(environment), "{install_path}");

    let exported_names = python(&["-c", "from mezzo import v1; print('\\n'.join(v1.__all__))"]);
    let directory = Path::new(PACKAGE).join("../../proto/mezzo/v1");
    let mut checked_count = 0;
    for entry in std::fs::read_dir(directory).expect("the directory should be readable") {
        let text = std::fs::read_to_string(entry.expect("the entry should be readable").path())
            .expect("the file should be readable");
        // The package speaks HTTP, and omits the messages of gRPC services.
        if !text.contains("\npackage mezzo.v1;") || text.contains("\nservice ") {
            continue;
        }

        let names = text.lines().filter_map(|line| line.strip_prefix("message "));
        for name in names.filter_map(|rest| rest.split([' ', '{']).next()) {
            assert!(exported_names.lines().any(|line| line == name), "{name} is missing");
            checked_count += 1;
        }
    }

    assert!(
        checked_count > 50,
        "only {checked_count} protobuf messages were checked; expected more than 50"
    );
}

#[test]
fn example_scheduler_runs_tasks() {
    let _ = &*PYTHON;
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let out = python(&["examples/hello.py", cluster.address()]);
    assert!(out.starts_with("subscribed as "), "{out}");
    for n in 1..=5 {
        for state in ["TASK_RUNNING", "TASK_FINISHED"] {
            assert!(out.contains(&format!("hello.{n}: {state}")), "{out}");
        }
    }
}

#[test]
fn example_pod_shares_a_volume() {
    let _ = &*PYTHON;
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let out = python(&["examples/pod.py", cluster.address()]);
    assert!(out.contains("reader: TASK_FINISHED"), "{out}");
}

#[test]
fn example_gang_is_resized_and_ends_together() {
    let _ = &*PYTHON;
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let out = python(&["examples/gang.py", cluster.address()]);
    for n in 0..3 {
        assert!(out.contains(&format!("worker.{n}: TASK_RUNNING Resized")), "{out}");
        assert!(out.contains(&format!("worker.{n}: TASK_KILLED")), "{out}");
    }
}

#[test]
fn example_executor_runs_tasks() {
    let _ = &*PYTHON;
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let out = python(&["examples/sleepers.py", cluster.address(), "0.1", "0.2"]);
    for n in 1..=2 {
        assert!(out.contains(&format!("sleeper.{n}: TASK_RUNNING")), "{out}");
        assert!(out.contains(&format!("sleepers says: sleeper.{n} is over")), "{out}");
        assert!(out.contains(&format!("sleeper.{n}: TASK_FINISHED")), "{out}");
    }
}

#[test]
fn example_service_keeps_one_task_across_restart() {
    let _ = &*PYTHON;
    keeps_one_task_running(|master, file| {
        let file = file.to_str().expect("the value should be valid text");
        command(&["examples/service.py", master, file, "sleep 1000"])
    });
}

#[test]
fn framework_authenticates_with_credential() {
    let _ = &*PYTHON;
    let keys = Keys::new();
    let cluster = keys.cluster();
    let hello = ["examples/hello.py", cluster.address()];

    let unauthenticated = output(&mut command(&hello)).expect("Python should run");
    let stderr = String::from_utf8_lossy(&unauthenticated.stderr);
    assert!(
        !unauthenticated.status.success()
            && stderr.contains("refused the subscription with status 401"),
        "{stderr}"
    );

    let credential = keys.path("ops").display().to_string();
    let out = python_with_env(&[("MEZZO_CREDENTIAL", credential)], &hello);
    assert!(out.contains("hello.5: TASK_FINISHED"), "{out}");
    let frameworks = cluster.get(cluster.address(), "/frameworks").expect("GET should succeed");
    assert!(frameworks.contains(r#""principal":"ops""#), "{frameworks}");
}

#[test]
fn framework_uses_tls_and_rejects_impostor() {
    let _ = &*PYTHON;
    let certificates = Certificates::new();
    let ops_variables =
        [("MEZZO_TLS_CA", "ca"), ("MEZZO_TLS_CERT", "ops"), ("MEZZO_TLS_KEY", "ops-key")];
    let ops_variables =
        ops_variables.map(|(name, file)| (name, certificates.path(&format!("{file}.pem"))));

    let start = |principal: &str, more_flags: &[&str]| {
        let mut masters = Masters::prepare(1).expect("the master should be set up");
        let flags = certificates.flags_for(principal);
        let [ca, certificate, key] = flags.each_ref().map(String::as_str);
        masters.set_flags(&[ca, certificate, key, "--root-submissions"]);
        masters.start(0, more_flags).expect("the process should start");
        masters
    };

    let masters = start("master", &[]);
    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    cluster.set_master(&masters.addresses());
    cluster.set_agent_flags(&certificates.flags_for("agent").each_ref().map(String::as_str));
    cluster.start_agent_alone().expect("the agent should start");

    let out = python_with_env(&ops_variables, &["examples/hello.py", masters.address(0)]);
    assert!(out.contains("hello.5: TASK_FINISHED"), "{out}");

    // The impostor is a master that presents an agent's certificate from the same CA.
    let impostor = start("agent", &["--tls-master-name=127.0.0.1"]);
    let mut hello = command(&["examples/hello.py", impostor.address(0)]);
    let mut hello =
        hello.envs(ops_variables).stderr(Stdio::piped()).spawn().expect("the process should start");

    let mut first_error = String::new();
    // The framework retries forever, so read its first error and kill it.
    BufReader::new(hello.stderr.take().expect("the output should be piped"))
        .read_line(&mut first_error)
        .expect("the framework should print an error");
    hello.kill().expect("the process should be killed");
    end_of(&mut hello).expect("the process should exit");

    assert!(
        first_error.contains("could not verify the") && first_error.contains("master.mezzo"),
        "{first_error}"
    );
}

#[test]
fn scheduler_keeps_framework_state_through_a_follower() {
    let _ = &*PYTHON;
    let mut masters = Masters::bootstrap(2).expect("the masters should start");
    let follower = 1 - masters.leader().expect("a master should be leader");
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/clients/python_state.py");
    python(&[script, masters.address(follower)]);
}
