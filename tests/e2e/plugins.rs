//! An external authorizer and secret resolver plugin for masters and agents.

use std::io::Write;
use std::process::{Command, Stdio};

use mezzo_sdk::Secret;
use mezzo_sdk::v1::TaskState;
use mezzo_sdk::v1::task_status::Reason;
use mezzo_tests::{Cluster, Options, binary};

use crate::framework::{Probe, task};

#[tokio::test]
async fn plugin_authorizes_calls_and_resolves_secrets() {
    let directory = tempfile::tempdir().expect("a temporary directory should be created");
    let socket = directory.path().join("plugin");
    let program = binary("examples/plugin").expect("the example plugin should be built");
    let mut plugin = Command::new(program)
        .arg(&socket)
        .stdin(Stdio::piped())
        .spawn()
        .expect("the process should start");
    let address = format!("unix://{}", socket.display());
    let acls = format!("--acls={address}");
    let options = Options {
        master_flags: vec![acls.clone()],
        agent_flags: vec![acls, format!("--secrets={address}")],
        environment: vec![("RUST_LOG".to_owned(), "info,mezzo::audit=debug".to_owned())],
        ..Options::default()
    };
    let cluster = Cluster::start(options).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    let knowing = task("knows").shell("[ \"$GREETING\" = hello ]");
    let status = probe.run(knowing.secret("GREETING", Secret::named("greeting"))).await;
    assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");
    let status = probe.run(task("asks").shell("true").secret("A", Secret::named("other"))).await;
    assert_eq!(status.state(), TaskState::TaskFailed, "{status:?}");
    assert!(status.message().contains("role '*' has no secret 'other'"), "{}", status.message());

    let rule = r#"{"run_tasks": [{"principals": {"type": "ANY"}, "users": {"type": "NONE"}}]}"#;
    writeln!(plugin.stdin.as_mut().expect("stdin should be piped"), "{rule}")
        .expect("the rule should be sent to the plugin");
    let may = || cluster.mezzo(&["can-i", "ann", "run_tasks", "root"]).expect("mezzo should run");
    probe.until_seen("the new policy to take effect", || may().status.code() == Some(1)).await;
    let status = probe.run(task("refused").shell("true")).await;
    assert_eq!(status.reason(), Reason::TaskUnauthorized, "{status:?}");
    let log = cluster.logs();
    for (order, outcome) in [
        ("SUBSCRIBE framework 'probe'", "carried out"),
        ("LAUNCH task 'knows'", "carried out"),
        ("LAUNCH task 'refused'", "refused"),
    ] {
        let noted = |line: &str| {
            ["mezzo::audit", "principal=", order, outcome].iter().all(|part| line.contains(part))
        };
        assert!(log.lines().any(noted), "{order}: {log}");
    }
    plugin.kill().expect("the process should be killed");
    plugin.wait().expect("the process should exit");
}
