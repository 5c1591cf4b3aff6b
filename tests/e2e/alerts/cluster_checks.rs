//! The checks of `mezzo status` as notifications: each fault gives one message and one end.

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, Webhook, retry};
use nix::sys::signal::{Signal, kill};

/// Makes a silent agent unreachable after 30 s, while its fault is not yet a problem.
const SHORT_PINGS: [(&str, &str); 2] =
    [("MEZZO_MASTER_AGENT_PING_TIMEOUT", "10secs"), ("MEZZO_MASTER_MAX_AGENT_PING_TIMEOUTS", "3")];

fn run(machine: &Machine, command: &str) -> Result<String> {
    machine.run(&Vec::from_iter(command.split(' ')))
}

/// Waits for the end of the problem of `name`, and checks that the target has heard nothing else.
fn expect_only_end(webhook: &Webhook, name: &str) -> Result<()> {
    webhook.wait_for(&["RESOLVED", name])?;
    let entries = webhook.entries();
    ensure!(entries.len() == 2 && entries[0]["id"] == entries[1]["id"], "{entries:#?}");
    ensure!(webhook.messages().len() == 2, "{:#?}", webhook.messages());
    Ok(())
}

#[test]
fn lost_machine_is_one_problem_until_it_is_removed() -> Result<()> {
    let mut cluster = JoinedCluster::init_with(&["--agent"], &SHORT_PINGS)?;
    let mut lost = cluster.add_agent()?;
    lost.stop()?;
    lost.start(&["cluster", "join", &cluster.token(&["router"])?])?;
    let admin = &cluster.first;
    let host = lost.ip().to_string();

    let create =
        "app create web --instances 2 --constraint hostname:UNIQUE --route web.test --wait";
    let server = ["--", "sh", "-c", "exec python3 -m http.server $PORT0"];
    admin.run(&Vec::from_iter(create.split(' ').chain(server)))?;
    let webhook = Webhook::subscribe(admin, admin, &["ops", "--cluster"])?;

    lost.power_off()?;
    let message =
        webhook.wait_for(&["PROBLEM", &format!("the agent on {host} does not answer")])?;
    assert_eq!(message["entries"][0]["hint"], "mezzo agents");

    admin.remove_member(&lost)?;
    expect_only_end(&webhook, &host)
}

#[test]
fn new_leader_keeps_a_lost_router_open_and_a_drained_machine_quiet() -> Result<()> {
    let mut cluster = JoinedCluster::init_with(&["--agent"], &SHORT_PINGS)?;
    let mut drained = cluster.add_agent()?;
    let mut router = cluster.add_router()?;
    let mut second = cluster.add_agent()?;
    let admin = &cluster.first;
    run(admin, "app create web --instances 0 --route web.test -- sleep 1d")?;
    run(admin, &format!("drain {}", drained.ip()))?;
    retry("the drain", || {
        ensure!(admin.rows(&["agents"])?.iter().any(|agent| agent["state"] == "drained"));
        Ok(())
    })?;
    let webhook = Webhook::subscribe(admin, admin, &["ops", "--cluster"])?;

    drained.power_off()?;
    router.power_off()?;
    webhook.wait_for(&["PROBLEM", &format!("the router {} does not answer", router.ip())])?;
    retry("the stored delivery", || {
        ensure!(admin.rows(&["notify", "ls"])?[0]["last_delivery_at"].is_string());
        Ok(())
    })?;

    // The news of a second machine shows that the new leader has run the checks for a minute.
    admin.restart_daemon("app-scheduler", Signal::SIGKILL)?;
    second.power_off()?;
    webhook.wait_for(&["PROBLEM", &format!("the agent on {} ", second.ip())])?;
    assert_eq!(webhook.entries().len(), 2, "{:#?}", webhook.entries());
    Ok(())
}

#[test]
fn hung_service_scheduler_is_one_problem() -> Result<()> {
    let cluster = JoinedCluster::init(&[])?;
    let admin = &cluster.first;
    retry("the service scheduler", || run(admin, "service ls"))?;
    let webhook = Webhook::subscribe(admin, admin, &["ops", "--cluster"])?;

    let scheduler = admin.pid("service-scheduler").context("no service scheduler runs")?;
    kill(scheduler, Signal::SIGSTOP)?;
    webhook.wait_for(&["PROBLEM", "service scheduler"])?;

    kill(scheduler, Signal::SIGCONT)?;
    expect_only_end(&webhook, "service scheduler")
}

#[test]
fn service_scheduler_that_is_lost_with_both_leaders_is_one_problem() -> Result<()> {
    let cluster = JoinedCluster::init(&[])?;
    let admin = &cluster.first;
    retry("the service scheduler", || run(admin, "service ls"))?;
    let webhook = Webhook::subscribe(admin, admin, &["ops", "--cluster"])?;

    let scheduler = admin.pid("service-scheduler").context("no service scheduler runs")?;
    kill(scheduler, Signal::SIGSTOP)?;
    admin.restart_daemon("master", Signal::SIGKILL)?;
    admin.restart_daemon("app-scheduler", Signal::SIGKILL)?;
    webhook.wait_for(&["PROBLEM", "service scheduler"])?;

    kill(scheduler, Signal::SIGCONT)?;
    expect_only_end(&webhook, "service scheduler")
}

/// A developer's app with a volume of 20 MiB, and the target of the developer's role.
struct Database {
    laptop: Machine,
    webhook: Webhook,
    _agent: Machine,
    _cluster: JoinedCluster,
}

impl Database {
    fn filled_with(size: &str) -> Result<Self> {
        let mut cluster = JoinedCluster::init(&[])?;
        let agent = cluster.add_agent()?;
        let laptop = cluster.add_user("ann", &["--role", "shop"])?;
        agent.wait_for_user("ann")?;
        run(&laptop, "app create /shop/db --persistent-volume data:20M --wait -- sleep 1d")?;
        let webhook = Webhook::subscribe(&cluster.first, &laptop, &["chat"])?;

        run(&laptop, &format!("app exec /shop/db -- fallocate -l {size} data/rows"))?;
        Ok(Database { laptop, webhook, _agent: agent, _cluster: cluster })
    }
}

#[test]
fn nearly_full_volume_tells_its_team_how_to_grow_it() -> Result<()> {
    let database = Database::filled_with("18M")?;
    let message = database.webhook.wait_for(&["PROBLEM", "/shop/db", "90% full"])?;

    let hint = message["entries"][0]["hint"].as_str().context("the entry has no hint")?;
    run(&database.laptop, hint.trim_start_matches("mezzo "))?;
    expect_only_end(&database.webhook, "/shop/db")
}

#[test]
fn volume_that_stops_its_task_is_one_problem() -> Result<()> {
    let Database { laptop, webhook, .. } = &Database::filled_with("30M")?;
    webhook.wait_for(&["PROBLEM", "/shop/db", "Disk limit exceeded: the volume", "grow it"])?;

    // A volume that fills later shows that the first volume has been full for a minute.
    run(laptop, "app create /shop/later --persistent-volume data:20M --wait -- sleep 1d")?;
    run(laptop, "app exec /shop/later -- fallocate -l 18M data/rows")?;
    webhook.wait_for(&["PROBLEM", "/shop/later"])?;

    run(laptop, "app update /shop/db --persistent-volume data:60M")?;
    webhook.wait_for(&["RESOLVED", "/shop/db"])?;
    let entries = webhook.entries();
    let names = Vec::from_iter(entries.iter().map(|entry| &entry["subject"]["name"]));
    assert_eq!(names, ["/shop/db", "/shop/later", "/shop/db"], "{entries:#?}");
    Ok(())
}
