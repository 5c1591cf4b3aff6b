//! Passwords that change, and certificates from the secret store.

use std::fs;

use anyhow::Result;
use mezzo_sdk::Master;
use mezzo_tests_harness::{ServiceCluster, ServiceOptions, ServiceTestbed};

use super::waits_because;

const PACKAGE: &str = r#"
name: safe
parameters:
  password: {type: password, plan: set, overlap: true}
  certificate: {type: secret}
nodes:
  main:
    count: 1
    resources: {cpus: 0.1, mem: 64, volume: 64, hook_mem: 32}
    run: exec sleep 3600
    hooks: {gate: pem_gate certificate}
plans:
  set: {phases: [{any: main, run: test "$NEW_PASSWORD" = sesame}]}
  read: {phases: [{any: main, run: tail -n 1 "$CONF/certificate", output: certificate}]}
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
        |value: &str| runtime.block_on(master.set_secret("services/safe", "tls", value.to_owned()));
    let read = || {
        cluster.mezzo("service run safe read --wait")?;
        anyhow::Ok(cluster.status("safe")?["nodes"][0]["outputs"]["certificate"].clone())
    };

    store("first")?;
    let flags = "--set runtime=host --set certificate=tls --wait";
    cluster.mezzo(&format!("service create {} {flags}", package.display()))?;
    let refusal = cluster.mezzo("service update safe --set certificate=typo").unwrap_err();
    assert!(refusal.to_string().contains("secret set typo --role services/safe"), "{refusal}");

    // The second version has a key that does not match. The service keeps the first version.
    let issued = rcgen::generate_simple_self_signed(["safe".to_owned()])?;
    store(&(issued.cert.pem() + &rcgen::KeyPair::generate()?.serialize_pem()))?;
    assert_eq!(read()?, "first");

    runtime.block_on(master.remove_secret("services/safe", "tls@1"))?;
    let report = String::from_utf8(cluster.try_mezzo("status")?.stdout)?;
    assert!(report.contains("tls@1 is gone"), "{report}");

    // The update to the invalid version waits, and leaves the node running.
    let before = cluster.status("safe")?;
    cluster.mezzo("service update safe --set certificate=tls")?;
    let after = cluster.wait_for("safe", |status| waits_because(status, "does not belong"))?;
    assert_eq!(after["nodes"], before["nodes"]);

    store(&(issued.cert.pem() + &issued.signing_key.serialize_pem() + "second"))?;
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
