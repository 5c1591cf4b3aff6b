//! The addresses that an agent claims when it joins and when it registers.

use anyhow::{Result, ensure};
use mezzo_tests_harness::{JoinedCluster, eventually, http_request, ip, retry};

use super::assert_contains;

#[test]
fn join_needs_proof_of_each_address() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--no-router"])?;
    let token = cluster.token(&["agent"])?;
    let mut machine = cluster.machine()?;

    for (flag, reason) in [
        ("--ip=127.0.0.1", "special address"),
        ("--hostname=localhost", "special address"),
        ("--hostname=::ffff:169.254.169.254", "special address"),
        ("--hostname=203.0.113.7", "--addresses 203.0.113.7/32"),
    ] {
        let refusal = machine.start(&["cluster", "join", &token, flag]).expect_err(flag);
        assert_contains(&refusal.to_string(), reason);
    }

    let token = cluster.token(&["agent", "--addresses=203.0.113.7/32"])?;
    machine.start(&["cluster", "join", &token, "--hostname=203.0.113.7"])?;
    eventually("the agent", || cluster.first.rows(&["agents"]).ok()?.pop().map(drop))
}

#[test]
fn false_address_of_an_agent_gets_no_requests() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let mut newcomer = cluster.machine()?;
    newcomer.set_variable("MEZZO_ADVERTISE_IP", "127.0.0.1");
    newcomer.launch(&["cluster", "join", &cluster.token(&["agent"])?])?;
    eventually("the refusal", || newcomer.log().contains("announces '127.0.0.1'").then_some(()))?;

    // An agent that has stored its id stays in the cluster, at its real address.
    let mut agent = cluster.add_agent()?;
    let first = &cluster.first;
    first.run(&["run", "--", "true"])?;
    agent.stop()?;
    agent.set_variable("MEZZO_ADVERTISE_IP", "203.0.113.7");
    agent.start_again()?;

    let server = "exec python3 -m http.server $PORT0";
    first.run(&["app", "create", "web", "--route=web.test", "--wait", "--", "sh", "-c", server])?;
    let router = first.router_address();
    retry("the page", || {
        let reply = first.host().run(|| http_request(&router, "web.test", "GET", "/", ""))?;
        ensure!(reply.status == 200, "{reply:?}");
        Ok(())
    })
}

#[test]
fn agent_behind_nat_joins_only_with_a_private_route() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--no-router"])?;
    let token = cluster.token(&["agent", "--addresses=192.168.7.0/24"])?;
    let mut machine = cluster.machine()?;
    // As behind NAT, the masters see the machine only under its other address.
    machine.host().run(|| ip("address add 192.168.7.2/32 dev lo"))?;
    cluster.first.host().run(|| ip("route add 192.168.7.0/24 via 10.78.0.254"))?;

    let public = machine.ip().to_string();
    let join = ["cluster", "join", &token, "--ip=192.168.7.2", "--hostname", &public];
    let refusal = machine.start(&join).unwrap_err().to_string();
    assert_contains(&refusal, "cannot reach this machine at 192.168.7.2");
    assert_contains(&refusal, "WireGuard");
    assert_eq!(cluster.first.rows(&["cluster", "ls"])?.len(), 1);

    cluster.first.host().run(|| ip(&format!("route replace 192.168.7.0/24 via {public}")))?;
    machine.start_again()
}

#[test]
fn removed_agent_cannot_join_again_behind_nat() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--no-router"])?;
    let mut machine = cluster.add_agent()?;
    machine.stop()?;
    cluster.first.remove_member(&machine)?;

    machine.host().run(|| ip("address add 192.168.7.2/32 dev lo"))?;
    cluster.first.host().run(|| ip("route add 192.168.7.0/24 via 10.78.0.254"))?;
    let token = cluster.token(&["agent", "--addresses=192.168.7.0/24"])?;
    let refusal = machine.start(&["cluster", "join", &token, "--ip=192.168.7.2"]).unwrap_err();
    assert_contains(&refusal.to_string(), "cannot reach this machine at 192.168.7.2");
    Ok(())
}

#[test]
fn machine_without_ipv4_needs_a_flag_for_its_first_start() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--no-router"])?;
    let token = cluster.token(&["agent"])?;
    let mut machine = cluster.machine()?;
    machine.host().run(|| {
        ip("-4 address flush dev wire")?;
        ip("address add fd00::2/64 dev wire nodad")?;
        ip("-6 route add default dev wire")
    })?;

    for command in [["cluster", "init", "--agent"], ["cluster", "join", &token]] {
        assert_contains(&machine.start(&command).unwrap_err().to_string(), "need IPv4");
    }

    machine.start(&["cluster", "init", "--no-router", "--skip-address-check"])?;
    machine.stop()?;
    machine.start(&["cluster", "init"]).map(drop)
}
