//! Machines whose addresses change.

use std::fs;
use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, eventually, http_request, retry};
use serde_json::Value;

use super::assert_contains;

const NEW_IP: Ipv4Addr = Ipv4Addr::new(10, 78, 0, 100);
const READDRESS: &[&str] = &["cluster", "readdress"];

/// Deploys an app on `machine` that counts its starts in a persistent volume.
fn create_database(master: &Machine, machine: &Machine) -> Result<()> {
    let flags = format!(
        "app create db --network=cluster -p 8000 --route=db.test --persistent-volume=data:10M \
         --constraint=hostname:IS:{} --wait -- sh -c",
        machine.ip()
    );
    let script = "cd data; echo start >> starts; exec python3 -m http.server 8000";
    master.run(&Vec::from_iter(flags.split(' ').chain([script])))?;
    wait_for_starts(master, 1)
}

fn wait_for_starts(master: &Machine, count: usize) -> Result<()> {
    let router = master.router_address();
    retry("the database", || {
        let reply = master.host().run(|| http_request(&router, "db.test", "GET", "/starts", ""))?;
        ensure!(reply.body == "start\n".repeat(count), "{reply:?}");
        Ok(())
    })
}

/// Waits for the active agent at the address of `machine`, and returns its id.
fn agent_id(master: &Machine, machine: &Machine) -> Result<Value> {
    let address = machine.ip().to_string();
    eventually("an active agent", || {
        let mut rows = master.rows(&["agents"]).ok()?.into_iter();
        let row = rows.find(|row| row["hostname"] == *address && row["state"] == "active")?;
        row.get("agent_id").cloned()
    })
}

#[test]
fn agent_returns_at_a_new_address_with_its_id_and_volume() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let mut agent = cluster.add_agent()?;
    let mut newcomer = cluster.machine()?;
    let master = &cluster.first;
    create_database(master, &agent)?;
    let id = agent_id(master, &agent)?;
    let old_ip = agent.ip();

    agent.power_off()?;
    agent.set_ip(NEW_IP)?;
    assert_contains(&agent.power_on().unwrap_err().to_string(), "mezzo cluster readdress");
    let daemon = ["agent", "--insecure", &format!("--ip={old_ip}")];
    assert_contains(&agent.error_of(&daemon)?, "mezzo cluster readdress");

    newcomer.set_ip(old_ip)?;
    let refusal = newcomer.start(&["cluster", "join", &cluster.token(&["agent"])?]).unwrap_err();
    assert_contains(&refusal.to_string(), "run `mezzo cluster readdress` there");

    agent.start(READDRESS)?;
    assert_eq!(agent_id(master, &agent)?, id);
    wait_for_starts(master, 2)?;

    // A task on the machine with the old address reaches the database through the tunnel.
    newcomer.start_again()?;
    let constraint = format!("--constraint=hostname:IS:{old_ip}");
    let call = "curl -sSf -m 2 --noproxy db http://db:8000/starts";
    let run = ["run", "--network=cluster", &constraint, "--", "sh", "-c", call];
    retry("a call", || master.run(&run))?;

    master.remove_member(&newcomer)?;
    assert_eq!(agent_id(master, &agent)?, id);
    master.run(&["run", "--", "true"]).map(drop)
}

#[test]
fn agents_swap_their_addresses_without_a_reboot() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let token = cluster.token(&["agent"])?;
    let mut first = cluster.join(&token)?;
    let mut second = cluster.join(&token)?;
    let master = &cluster.first;
    create_database(master, &first)?;
    let ids = [agent_id(master, &first)?, agent_id(master, &second)?];

    first.stop()?;
    second.stop()?;
    let first_ip = first.ip();
    first.set_ip(second.ip())?;
    second.set_ip(first_ip)?;

    first.launch(READDRESS)?;
    eventually("the wait", || first.log().contains("on that machine too").then_some(()))?;
    second.start(&["cluster", "join", &token, &format!("--ip={first_ip}")])?;
    first.wait_until_ready()?;

    assert_eq!([agent_id(master, &first)?, agent_id(master, &second)?], ids);
    wait_for_starts(master, 2)
}

#[test]
fn agent_keeps_its_id_if_it_starts_during_an_interrupted_move() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--no-router"])?;
    let token = cluster.token(&["agent"])?;
    let mut agent = cluster.join(&token)?;
    let id = agent_id(&cluster.first, &agent)?;
    let old_ip = agent.ip();
    agent.stop()?;

    // The command fails after the masters have accepted the move.
    let settings = agent.config_dir().join("agent.env");
    let hidden = settings.with_extension("hidden");
    fs::rename(&settings, &hidden)?;
    agent.set_ip(NEW_IP)?;
    assert_contains(&agent.start(READDRESS).unwrap_err().to_string(), "agent.env");
    fs::rename(&hidden, &settings)?;

    agent.set_ip(old_ip)?;
    agent.start(&["cluster", "join", &token])?;
    eventually("the refusal", || agent.log().contains("has moved to").then_some(()))?;
    agent.stop()?;

    agent.set_ip(NEW_IP)?;
    agent.start(READDRESS)?;
    assert_eq!(agent_id(&cluster.first, &agent)?, id);
    Ok(())
}

#[test]
fn removals_find_a_moved_agent_that_has_not_registered_again() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--no-router"])?;
    let token = cluster.token(&["agent"])?;
    let mut moved = cluster.join(&token)?;
    let mut newcomer = cluster.machine()?;
    let master = &cluster.first;
    let id = agent_id(master, &moved)?;
    let old_ip = moved.ip();
    let is_gone = || -> Result<bool> {
        let rows = master.rows(&["agents"])?;
        Ok(rows.iter().all(|row| row["agent_id"] != id || row["state"] == "gone"))
    };

    // The command fails after the masters have accepted the move.
    moved.stop()?;
    fs::remove_file(moved.config_dir().join("agent.env"))?;
    moved.set_ip(NEW_IP)?;
    assert_contains(&moved.start(READDRESS).unwrap_err().to_string(), "agent.env");

    newcomer.set_ip(old_ip)?;
    newcomer.start(&["cluster", "join", &token])?;
    master.remove_member(&newcomer)?;
    assert!(!is_gone()?);

    master.remove_member(&moved)?;
    assert!(is_gone()?);
    Ok(())
}

#[test]
fn only_master_moves_and_its_agents_follow() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--agent"])?;
    let mut agent = cluster.add_agent()?;
    let master = &mut cluster.first;
    create_database(master, master)?;

    master.power_off()?;
    master.set_ip(NEW_IP)?;
    assert_contains(&master.power_on().unwrap_err().to_string(), "mezzo cluster readdress");
    master.start(READDRESS)?;
    wait_for_starts(master, 2)?;

    agent.stop()?;
    agent.start(&["cluster", "readdress", "--masters", &master.master_address()])?;
    agent_id(master, &agent).map(drop)
}

#[test]
fn one_of_three_masters_moves_and_keeps_its_vote() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--no-router"])?;
    let mut second = cluster.add_master()?;
    let _third = cluster.add_master()?;

    second.stop()?;
    second.set_ip(NEW_IP)?;
    second.start(READDRESS)?;

    cluster.first.stop()?;
    retry("a write", || second.run(&["cluster", "token", "create", "agent"]))?;
    assert_contains(&second.run(&["masters"])?, &second.master_address());
    Ok(())
}

#[test]
fn reset_at_a_new_address_needs_no_force() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--no-router"])?;
    let mut agent = cluster.add_agent()?;
    agent.stop()?;
    agent.set_ip(NEW_IP)?;

    assert_contains(&agent.error_of(&["cluster", "reset"])?, "mezzo cluster readdress");
    agent.run(&["cluster", "reset", "--yes"])?;
    assert_eq!(cluster.first.rows(&["cluster", "ls"])?.len(), 1);
    Ok(())
}
