//! Routers on machines of their own, beside agents, and in the place of a scheduler's router.

use std::fs;
use std::net::TcpListener;

use anyhow::{Result, ensure};
use mezzo_enrollment::Holder;
use mezzo_tests_harness::{JoinedCluster, Machine, Visitors, http_request, retry};
use nix::sys::signal::Signal;

use super::{Curl, assert_contains, url};

const HOST: &str = "web.example.org";

fn create_app(admin: &Machine) -> Result<()> {
    let server = "exec python3 -m http.server $PORT0";
    admin.run(&["app", "create", "web", "--route", HOST, "--wait", "--", "sh", "-c", server])?;
    Ok(())
}

fn wait_for_page(router: &Machine, port: u16) -> Result<()> {
    let address = format!("{}:{port}", router.ip());
    retry(&format!("the page at {address}"), || {
        let reply = router.host().run(|| http_request(&address, HOST, "GET", "/", ""))?;
        ensure!(reply.status == 200, "{reply:?}");
        Ok(())
    })
}

#[test]
fn router_machine_serves_through_restarts_and_leaves() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--no-router"])?;
    let mut agent = cluster.add_agent()?;
    agent.stop()?;
    agent.start(&["cluster", "join", &cluster.token(&["router"])?])?;
    let mut router = cluster.add_router()?;
    let first = &mut cluster.first;
    let rows = first.rows(&["cluster", "ls"])?;
    let kinds = Vec::from_iter(rows.iter().map(|row| &row["kind"]));
    assert_eq!(kinds, ["master", "agent,router", "router"]);
    create_app(first)?;
    wait_for_page(&agent, 80)?;
    let intruder = Curl::with_certificate(&router, Holder::Router)?;
    for path in ["5050/tasks", "8080/v2/apps"] {
        let response = intruder.run(&[&url(first, path)]);
        assert!(!response.is_empty() && !response.contains("web"), "{response}");
    }

    let visitors = Visitors::start(&agent, vec![router.router_address()], HOST, "/")?;
    first.kill();
    router.restart_daemon("router", Signal::SIGTERM)?;
    visitors.check_no_failure()?;
    drop(visitors);

    first.start_again()?;
    router.stop()?;
    router.run(&["cluster", "reset", "--yes"])?;
    assert_eq!(first.rows(&["cluster", "ls"])?.len(), 2);
    assert!(!router.directory().join("router/routes.json").exists());
    Ok(())
}

#[test]
fn separate_router_keeps_routes_and_port_of_embedded_router() -> Result<()> {
    let mut machine = JoinedCluster::init(&["--agent", "--no-router"])?.first;
    machine.stop()?;
    // Without these parts, the files are those of a release without `mezzo router`.
    for (name, part) in
        [("cluster.json", r#","router":"off""#), ("marathon.env", "MEZZO_MARATHON_NO_ROUTER=true")]
    {
        let path = machine.config_dir().join(name);
        fs::write(&path, fs::read_to_string(&path)?.replace(part, ""))?;
    }
    machine.start(&["cluster", "init"])?;
    create_app(&machine)?;
    wait_for_page(&machine, 8088)?;

    let command = ["cluster", "add-router"];
    for (address, remedy) in [("0.0.0.0:80", "--http-port"), ("0.0.0.0:8089", "ADMIN_PORT")] {
        let _other_program = machine.host().run(|| TcpListener::bind(address))?;
        assert_contains(&machine.error_of(&command)?, remedy);
    }
    assert!(!machine.config_dir().join("router").exists());
    machine.run(&command)?;
    machine.run(&command)?;
    machine.stop()?;
    machine.start_again()?;
    wait_for_page(&machine, 80)?;
    wait_for_page(&machine, 8088)
}
