//! Networks of the unmodified reference CNI plugins.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use anyhow::Result;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Fixture, on_host, page, wait};
use crate::comparisons::engine::build_image;

/// Starts a cluster. The directory is for network configurations, additional plugins and address
/// leases.
fn start(timeout: &str) -> Result<(TempDir, Fixture)> {
    let directory = tempfile::tempdir()?;
    let path = directory.path().display();
    let fixture = Fixture::start(&[
        &format!("--network-cni-config-dir={path}"),
        &format!("--network-cni-plugins-dir=/usr/lib/cni:{path}"),
        &format!("--network-cni-timeout={timeout}"),
        "--image-local-dirs=/",
    ]);
    Ok((directory, fixture))
}

/// Defines the network `blue`: the plugin `bridge`, followed by `second_plugin`.
pub(super) fn define(directory: &TempDir, dns: &Value, second_plugin: &str) -> Result<()> {
    let ipam = json!({"type": "host-local", "subnet": "10.99.0.0/24", "dataDir": directory.path()});
    let list = json!({"cniVersion": "1.0.0", "name": "blue", "plugins": [
        {"type": "bridge", "bridge": "blue", "isDefaultGateway": true, "ipam": ipam, "dns": dns},
        {"type": second_plugin, "capabilities": {"portMappings": true}},
    ]});
    Ok(fs::write(directory.path().join("blue.conflist"), list.to_string())?)
}

fn leases(directory: &TempDir) -> usize {
    let files = fs::read_dir(directory.path().join("blue")).into_iter().flatten().flatten();
    files.filter(|file| file.file_name().as_encoded_bytes().starts_with(b"10.")).count()
}

#[test]
fn docker_task_joins_a_network_that_was_defined_after_the_agent_started() -> Result<()> {
    let (directory, mut fixture) = start("1mins")?;
    define(&directory, &json!({}), "portmap")?;
    let image = build_image("nginx");
    fixture.mezzo(&[
        "run",
        "-d",
        "--name=web",
        "--image",
        &image,
        "--network=blue",
        "-p",
        "31080:80",
    ]);
    assert_eq!(
        fixture.row("web")["addresses"],
        json!([{"network": "blue", "ip_address": "10.99.0.2"}])
    );

    fixture.cluster.kill_agent()?;
    fixture.cluster.start_agent()?;
    assert_eq!(page("10.99.0.1:31080"), "welcome\n");

    define(&directory, &json!({"nameservers": ["192.0.2.1"], "search": ["blue.test"]}), "portmap")?;
    let output = fixture.shell(&["--network=blue"], "curl -sS 10.99.0.2; head -2 /etc/resolv.conf");
    assert_eq!(output, "welcome\nnameserver 192.0.2.1\nsearch blue.test");

    fixture.mezzo(&["kill", "web"]);
    fixture.wait_until_clean();
    assert_eq!(leases(&directory), 0);
    assert!(!on_host("iptables-save").contains("31080"));
    Ok(())
}

#[test]
fn tasks_on_all_networks_resolve_the_names_of_the_cluster() -> Result<()> {
    let (directory, fixture) = start("1mins")?;
    define(&directory, &json!({}), "portmap")?;
    let image = build_image("nginx");
    for network in ["host", "bridge", "blue"] {
        fixture.shell(&["--network", network], "getent hosts leader.mesos");
        fixture.shell(&["--network", network, "--image", &image], "nslookup -type=a leader.mesos.");
    }
    Ok(())
}

#[test]
fn hanging_plugin_fails_its_task_and_leaves_nothing() -> Result<()> {
    let (directory, fixture) = start("5secs")?;
    let plugin = directory.path().join("hang");
    fs::write(
        &plugin,
        "#!/bin/sh\n[ $CNI_COMMAND != ADD ] || { ls ${0%/*}/blue/10.* && sleep 1000; }",
    )?;
    fs::set_permissions(&plugin, fs::Permissions::from_mode(0o755))?;
    define(&directory, &json!({}), "hang")?;

    fixture.assert_refused(&["--network=blue"], "timed out");
    fixture.wait_until_clean();
    wait("the address to be released", || (leases(&directory) == 0).then_some(()));
    Ok(())
}
