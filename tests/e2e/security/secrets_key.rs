//! Backups of stored secrets, and a master with the wrong key.

use std::fs;

use anyhow::Result;
use mezzo_sdk::state::{Batch, StateError};
use mezzo_sdk::v1::TaskState;
use mezzo_sdk::v1::secrets::KeyState;
use mezzo_sdk::{Master, Secret, Task};
use mezzo_tests_harness::{Cluster, Options};
use tempfile::NamedTempFile;

use crate::api::http::{JSON, request_to};
use crate::framework::{Probe, task};
use crate::images::{assert_failed, succeeded};

const VALUE: &str = "marker-of-the-store";

/// Returns a file with a new key, and the flag that names the file.
pub(crate) fn new_key() -> Result<(NamedTempFile, String)> {
    let file = NamedTempFile::new()?;
    let flag = format!("--secrets-key={}", file.path().display());
    // The file's name is random.
    fs::write(&file, flag.repeat(2))?;
    Ok((file, flag))
}

fn reader(id: &str) -> Task {
    task(id).shell(format!("test $DB = {VALUE}")).secret("DB", Secret::named("db/password"))
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_checks_the_key_and_a_lost_key_can_be_replaced() -> Result<()> {
    let (_right_file, right) = new_key()?;
    let (_wrong_file, wrong) = new_key()?;
    let options = Options { master_flags: vec![right.clone()], ..Options::default() };
    let mut cluster = Cluster::start(options)?;
    let master = Master::connect(cluster.address()).await?;
    master.set_secret("*", "db/password", VALUE).await?;
    master.namespace("shop").write(Batch::new().put_encrypted("password", VALUE)).await?;

    // Neither the state API, an error message nor a backup reveals the value.
    let refusal = master.namespace("mezzo.secrets").list("").await.unwrap_err();
    assert!(refusal.to_string().contains("reserved"), "{refusal}");
    let malformed = format!(r#"{{"set": "{VALUE}"}}"#);
    let answer =
        request_to(cluster.address(), "POST", "/api/v1/secrets", &[JSON], malformed.as_bytes());
    assert!(answer.code == 400 && !answer.body().contains(VALUE));

    let backup = cluster.directory().join("backup").display().to_string();
    succeeded(&cluster.mezzo(&["log", "backup", &backup])?);
    assert!(!String::from_utf8_lossy(&fs::read(&backup)?).contains(VALUE));

    let work_dir = cluster.master_work_dir();
    let restore = |cluster: &Cluster, flag: &str| {
        cluster.mezzo(&["log", "restore", &backup, "--work-dir", &work_dir.to_string_lossy(), flag])
    };
    cluster.kill_master()?;
    fs::remove_dir_all(&work_dir)?;

    assert_failed(&restore(&cluster, "--config-dir=/nonexistent")?, "needs their key");
    assert_failed(&restore(&cluster, &wrong)?, "does not match");
    assert!(!work_dir.exists());

    succeeded(&restore(&cluster, "--without-secrets-key")?);
    fs::remove_dir_all(&work_dir)?;
    succeeded(&restore(&cluster, &right)?);
    cluster.start_master()?;
    let status = Probe::connect(&cluster).await.run(reader("restored")).await;
    assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");

    // With the wrong key, the master still runs the tasks that need no secrets.
    cluster.kill_master()?;
    cluster.options().master_flags = vec![wrong];
    cluster.start_master()?;
    let master = Master::connect(cluster.address()).await?;
    assert_eq!(master.secrets_status().await?.key(), KeyState::Wrong);
    assert_eq!(cluster.master_metric("master/secrets_key_wrong")?, 1.0);
    assert!(matches!(master.namespace("shop").get("password").await, Err(StateError::Key(_))));

    let mut probe = Probe::connect(&cluster).await;
    assert_eq!(probe.run(task("plain").shell("true")).await.state(), TaskState::TaskFinished);
    let status = probe.run(reader("locked")).await;
    assert_eq!(status.state(), TaskState::TaskFailed);
    assert!(status.message().contains("key does not match"), "{status:?}");

    succeeded(&cluster.mezzo(&["secret", "reset-key", "--force"])?);
    assert_eq!(master.set_secret("*", "db/password", VALUE).await?.version, 2);
    assert_eq!(probe.run(reader("reset")).await.state(), TaskState::TaskFinished);
    Ok(())
}
