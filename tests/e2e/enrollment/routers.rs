//! Routers on machines of their own, and beside agents.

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

fn wait_for_page(router: &Machine) -> Result<()> {
    let address = router.router_address();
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
    wait_for_page(&agent)?;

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
fn master_without_a_router_gets_one_later() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--agent", "--no-router"])?;
    let first = &mut cluster.first;
    assert!(first.pid("router").is_none());

    let command = ["cluster", "add-router"];
    for (address, remedy) in [("0.0.0.0:80", "--http-port"), ("0.0.0.0:8089", "ADMIN_PORT")] {
        let _other_program = first.host().run(|| TcpListener::bind(address))?;
        assert_contains(&first.error_of(&command)?, remedy);
    }
    assert!(!first.config_dir().join("router").exists());

    for _ in 0..2 {
        first.run(&command)?;
    }
    first.stop()?;
    first.start_again()?;

    create_app(first)?;
    wait_for_page(first)
}
