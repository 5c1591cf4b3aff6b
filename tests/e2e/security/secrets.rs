//! Secrets must reach the task, but must not appear in any response, log or file of masters and
//! agents.

use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use mezzo_sdk::v1::TaskState;
use mezzo_sdk::{Master, Secret};
use mezzo_tests_harness::{Cluster, Options};
use nix::sys::signal::Signal;

use super::secrets_key::new_key;
use crate::api::http::{JSON, request_to};
use crate::framework::{Probe, task};

const INLINE_SECRET: &str = "correct-horse-battery";
const STORED_SECRET: &str = "staple-of-the-operator";
/// `INLINE_SECRET` in base64, as JSON encodes bytes.
const INLINE_SECRET_BASE64: &str = "Y29ycmVjdC1ob3JzZS1iYXR0ZXJ5";

fn has_secret(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    [INLINE_SECRET, STORED_SECRET, INLINE_SECRET_BASE64].iter().any(|secret| text.contains(secret))
}

/// Collects all files below `directory` that contain a secret. Files deleted during the scan are
/// skipped.
fn find_files_with_secrets(directory: &Path, found: &mut Vec<String>) {
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        let Ok(kind) = entry.file_type() else { continue };
        if kind.is_dir() {
            find_files_with_secrets(&path, found);
        } else if kind.is_file() && has_secret(&std::fs::read(&path).unwrap_or_default()) {
            found.push(path.display().to_string());
        }
    }
}

#[tokio::test]
async fn secrets_are_visible_only_to_task() {
    let secrets_dir = tempfile::tempdir().expect("a temporary directory should be created");
    std::fs::set_permissions(secrets_dir.path(), PermissionsExt::from_mode(0o700))
        .expect("chmod should succeed");
    std::fs::create_dir_all(secrets_dir.path().join("all/db"))
        .expect("the directory should be created");
    std::fs::write(secrets_dir.path().join("all/db/password"), STORED_SECRET)
        .expect("the write should succeed");

    let (_key_file, key) = new_key().expect("the key should be written");
    let options = Options {
        master_flags: vec![key],
        agent_flags: vec![format!("--secrets={}", secrets_dir.path().display())],
        // Leaks are most likely in rarely read log lines, so enable all of them, also for
        // libraries.
        environment: vec![("RUST_LOG".to_owned(), "trace".to_owned())],
        ..Options::default()
    };
    let mut cluster = Cluster::start(options).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    let master = Master::connect(cluster.address()).await.expect("the master should answer");
    master.set_secret("*", "token", STORED_SECRET).await.expect("the secret should be stored");

    let ready = cluster.directory().join("ready");
    let script = format!(
        "[ \"$SENT\" = \"$(cat creds/sent)\" ] && [ ${{#SENT}} = {} ] && [ \"$KEPT\" = \"$(cat kept)\" ] && [ ${{#KEPT}} = {} ] || exit 3
         [ \"$TOKEN\" = \"$KEPT\" ] || exit 4
         echo $$ >{}; sleep 1000",
        INLINE_SECRET.len(),
        STORED_SECRET.len(),
        ready.display(),
    );
    let task_with_secrets = task("knows")
        .shell(script)
        .secret("SENT", Secret::value(INLINE_SECRET))
        .secret("KEPT", Secret::named("db/password"))
        .secret("TOKEN", Secret::named("token"))
        .secret_file("creds/sent", Secret::value(INLINE_SECRET))
        .secret_file("kept", Secret::named("db/password"));

    probe.launch(task_with_secrets);
    let is_ready = || std::fs::read_to_string(&ready).is_ok_and(|pid| pid.ends_with('\n'));
    probe.until_seen("the task to have its secrets", is_ready).await;
    let found = master.find_secrets("*", &["db/password".to_owned()]).await;
    assert!(found.expect("the master should answer").agents_may_resolve);

    // The APIs show that secrets exist, but not their values.
    let mut responses = String::new();
    for (address, paths) in [
        (cluster.address(), &["/state", "/tasks", "/frameworks"][..]),
        (cluster.agent_address(), &["/state", "/containers"][..]),
    ] {
        for path in paths {
            responses += &request_to(address, "GET", path, &[], b"").body();
        }
        for call in ["GET_STATE", "GET_TASKS", "GET_EXECUTORS"] {
            let call = format!(r#"{{"type":"{call}"}}"#);
            responses += &request_to(address, "POST", "/api/v1", &[JSON], call.as_bytes()).body();
        }
    }
    assert!(responses.contains("creds/sent"), "the secret's volume should be shown: {responses}");
    assert!(!has_secret(responses.as_bytes()), "{responses}");

    // Other local users cannot read the secrets from `/proc`.
    let environments = Command::new("sh")
        .args(["-c", "cat /proc/[0-9]*/environ 2>/dev/null"])
        .uid(65_534)
        .output();
    assert!(!has_secret(&environments.expect("the command should run").stdout));

    // No file of master or agent may contain a secret. Kill and restart both first, to also cover
    // the files that they write during recovery.
    cluster.kill_agent().expect("the agent should be killed");
    cluster.start_agent().expect("the agent should start");
    cluster.kill_master().expect("the master should be killed");
    cluster.start_master().expect("the master should start");
    cluster
        .wait("the agent to re-register", |cluster| {
            (cluster.master_metric("master/tasks_running").ok()? == 1.0).then_some(())
        })
        .expect("the wait should succeed");

    let mut found = Vec::new();
    find_files_with_secrets(cluster.directory(), &mut found);
    assert_eq!(found, [""; 0]);
    assert_eq!(probe.terminal_status("knows"), None);

    cluster.end_agent(Signal::SIGTERM).expect("the agent should exit");
    find_files_with_secrets(cluster.directory(), &mut found);
    assert_eq!(found, [""; 0]);
}

#[tokio::test]
async fn missing_secret_fails_task_with_its_name() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    let with_missing_secret = task("lacks").shell("true").secret("A", Secret::named("db/password"));
    let status = probe.run(with_missing_secret).await;
    assert_eq!(status.state(), TaskState::TaskFailed, "{status:?}");
    assert!(status.message().contains("has no secret 'db/password'"), "{}", status.message());
}
