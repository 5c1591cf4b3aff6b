//! Passwords that change, and certificates from the secret store.

use std::fs;

use anyhow::Result;
use mezzo_sdk::Master;
use mezzo_tests_harness::{ServiceCluster, ServiceOptions};

const PACKAGE: &str = r#"
name: safe
parameters:
  password: {type: password, plan: set, overlap: true}
  certificate: {type: secret}
nodes: {main: {count: 1, resources: {cpus: 0.1, mem: 64, volume: 64, hook_mem: 32}, run: exec sleep 3600}}
plans:
  set: {phases: [{any: main, run: test "$NEW_PASSWORD" = sesame}]}
  read: {phases: [{any: main, run: cat "$CONF/certificate", output: certificate}]}
endpoints: {password: '{{ parameters.password }}'}
"#;

#[test]
fn update_renews_a_certificate_and_changes_a_password() -> Result<()> {
    let cluster = ServiceCluster::start(ServiceOptions { agents: 1, ..Default::default() })?;
    let package = cluster.master.directory().join("safe");
    fs::create_dir(&package)?;
    fs::write(package.join("package.yaml"), PACKAGE)?;
    fs::write(package.join("software.lock"), "")?;
    let runtime = tokio::runtime::Runtime::new()?;
    let master = runtime.block_on(Master::connect(cluster.master.address()))?;
    let store =
        |value: &'static str| runtime.block_on(master.set_secret("services/safe", "tls", value));
    let read = || {
        cluster.mezzo("service run safe read --wait")?;
        anyhow::Ok(cluster.status("safe")?["nodes"][0]["outputs"]["certificate"].clone())
    };

    store("first")?;
    let flags = "--set runtime=host --set certificate=tls --wait";
    cluster.mezzo(&format!("service create {} {flags}", package.display()))?;
    let refusal = cluster.mezzo("service update safe --set certificate=typo").unwrap_err();
    assert!(refusal.to_string().contains("secret set typo --role services/safe"), "{refusal}");
    store("second")?;
    assert_eq!(read()?, "first");
    cluster.mezzo("service update safe --set certificate=tls --wait")?;
    assert_eq!(read()?, "second");

    let file = cluster.master.directory().join("password");
    fs::write(&file, "sesame\n")?;
    let change = format!("service update safe --set-file password={} --wait", file.display());
    let printed = String::from_utf8(cluster.try_mezzo(&change)?.stderr)?;
    assert!(printed.contains("--retire password"), "{printed}");
    assert_eq!(cluster.endpoints("safe")?["endpoints"]["password"], "sesame");
    Ok(())
}
