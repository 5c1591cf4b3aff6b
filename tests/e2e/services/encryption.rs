//! Passwords of services while the master's key changes.

use std::fs;

use anyhow::Result;
use mezzo_sdk::Master;
use mezzo_tests_harness::{ServiceCluster, ServiceOptions, ServiceTestbed};
use serde_json::Value;

use super::packages::VAULT;

fn restart_master(cluster: &mut ServiceCluster, key: &str) -> Result<()> {
    let path = cluster.master.directory().join("secrets-key");
    fs::write(&path, key.repeat(32))?;
    cluster.master.options().master_flags = vec![format!("--secrets-key={}", path.display())];
    cluster.master.kill_master()?;
    cluster.master.start_master()
}

/// Tolerates errors, because the scheduler does not answer between two terms.
fn wait_for_state(cluster: &mut ServiceCluster, state: &str) -> Result<Value> {
    cluster.master.wait(state, |master| {
        let output = master.mezzo(&["service", "status", "vault", "--output=json"]).ok()?;
        let status: Value = serde_json::from_slice(&output.stdout).ok()?;
        (status["state"] == state).then_some(status)
    })
}

async fn is_encrypted(address: &str) -> Result<bool> {
    let namespace = Master::connect(address).await?.namespace("services");
    Ok(namespace.get("service/vault").await?.is_some_and(|entry| entry.encrypted))
}

#[test]
fn password_is_encrypted_once_there_is_a_key_and_survives_a_wrong_key() -> Result<()> {
    let options = ServiceOptions { agents: 1, without_secrets_key: true, ..Default::default() };
    let mut cluster = ServiceCluster::start(options)?;
    let package = cluster.master.directory().join("vault");
    fs::create_dir(&package)?;
    fs::write(package.join("package.yaml"), VAULT)?;
    fs::write(package.join("software.lock"), "")?;
    cluster.mezzo(&format!("service create {} --set runtime=host --wait", package.display()))?;
    let endpoints = cluster.endpoints("vault")?;
    let task = cluster.status("vault")?["nodes"][0]["task"].clone();
    assert!(task.is_string());

    restart_master(&mut cluster, "right")?;
    let runtime = tokio::runtime::Runtime::new()?;
    cluster.master.wait("the encryption", |master| {
        runtime.block_on(is_encrypted(master.address())).ok()?.then_some(())
    })?;

    cluster.kill_scheduler();
    restart_master(&mut cluster, "wrong")?;
    cluster.start_scheduler()?;
    assert!(wait_for_state(&mut cluster, "failed")?.to_string().contains("lacks the key"));
    let refusal = cluster.mezzo("service delete vault --data --force").unwrap_err().to_string();
    assert!(refusal.contains("cannot be encrypted"), "{refusal}");

    restart_master(&mut cluster, "right")?;
    assert_eq!(wait_for_state(&mut cluster, "ready")?["nodes"][0]["task"], task);
    assert_eq!(cluster.endpoints("vault")?, endpoints);
    Ok(())
}
