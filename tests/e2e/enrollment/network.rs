//! The cluster network in `init`, `join`, `rm` and `mezzo cluster network`.

use std::process::Command;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, eventually, output};
use serde_json::Value;

use super::assert_contains;

/// Waits until the agents have exactly these subnets, and no problems.
fn wait_for_subnets(admin: &Machine, expected: &[&str]) -> Result<()> {
    eventually(&format!("the subnets {expected:?}"), || {
        let json = admin.run(&["cluster", "network", "--output", "json"]).ok()?;
        let network: Value = serde_json::from_str(&json).ok()?;
        let machines = network["machines"].as_array()?;
        let subnets = Vec::from_iter(machines.iter().filter_map(|it| it["subnet"].as_str()));
        (subnets == expected && machines.iter().all(|it| it["problem"].is_null())).then_some(())
    })
}

#[test]
fn overlapping_range_is_refused_and_can_be_corrected() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--agent", "--network-port", "4800"])?;
    assert_contains(&cluster.instructions, "UDP port 4800");
    wait_for_subnets(&cluster.first, &["10.192.0.0/22"])?;

    let mut machine = cluster.machine()?;
    let route = ["route", "add", "10.200.0.0/16", "via", &cluster.first.ip().to_string()];
    let added = machine.host().run(|| output(Command::new("ip").args(route)))?;
    ensure!(added.status.success(), "{added:?}");
    let error = machine.error_of(&["cluster", "init", "--foreground"])?;
    assert_contains(&error, "--network 10.160.0.0/12");
    let token = cluster.token(&["agent"])?;
    let error = machine.error_of(&["cluster", "join", &token, "--foreground"])?;
    assert_contains(&error, "route to 10.200.0.0/16");
    let admin = &cluster.first;
    assert_eq!(admin.rows(&["cluster", "ls"])?.len(), 1);

    admin.run(&["cluster", "network", "set", "--range", "172.30.0.0/16"])?;
    machine.start(&["cluster", "join", &token])?;
    wait_for_subnets(admin, &["172.30.0.0/22", "172.30.4.0/22"])?;
    let error = admin.error_of(&["cluster", "network", "set", "--range", "10.192.0.0/12"])?;
    assert_contains(&error, &format!("route to 10.200.0.0/16 on {}", machine.ip()));

    admin.remove_member(&machine)?;
    wait_for_subnets(admin, &["172.30.0.0/22"])
}
