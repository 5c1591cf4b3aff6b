//! Builds that lose their client or their agent.

use anyhow::{Result, ensure};
use mezzo_tests_harness::retry;
use nix::sys::signal::Signal;

use super::fixture::{Fixture, all, check_failure};
use super::running_build::RunningBuild;

#[test]
fn interrupted_build_ends_clearly_and_leaves_nothing_running() -> Result<()> {
    Fixture::with(2, |fixture| {
        all([
            interrupt_client(fixture),
            kill_client(fixture),
            close_port_between_agents(fixture),
            cut_power_of_builder(fixture),
            restart_daemons(fixture),
        ])
    })
}

fn interrupt_client(fixture: &Fixture) -> Result<()> {
    let build = RunningBuild::start(fixture, 0)?;
    build.signal(Signal::SIGINT)?;
    build.check_end(130, "the build of endless was interrupted")?;
    fixture.wait_until_no_build_runs()
}

fn kill_client(fixture: &Fixture) -> Result<()> {
    RunningBuild::start(fixture, 0)?.signal(Signal::SIGKILL)?;
    fixture.wait_until_no_build_runs()
}

/// A build with one copy must not succeed, and must not count as up to date afterwards.
fn close_port_between_agents(fixture: &Fixture) -> Result<()> {
    fixture.write_site("firewall")?;
    let arguments = "site --name firewall --agent agent0";
    let command = format!("images build {arguments}");

    fixture.agents[0]
        .drop_incoming(&[&format!("ip saddr {} tcp dport 5051", fixture.agents[1].ip())])?;
    let port = format!("{}:5051", fixture.agents[0].ip());
    let failures = all([(); 2].map(|()| check_failure(&fixture.laptop, &command, &port).map(drop)));
    fixture.agents[0].drop_incoming(&[])?;
    failures?;

    fixture.wait_for_copies(&fixture.build(arguments)?, &[0, 1])
}

fn cut_power_of_builder(fixture: &mut Fixture) -> Result<()> {
    let build = RunningBuild::start(fixture, 0)?;
    fixture.agents[0].power_off()?;
    build.check_end(1, "lost the agent agent0")?;

    // The lost agent has built the role's latest image, so it would be the first choice.
    fixture.write_site("elsewhere")?;
    let output = fixture.transcript("images build site --name site")?;
    ensure!(output.contains("building site on agent1"), "{output}");

    // The cache of the interrupted builds must still work.
    fixture.agents[0].power_on()?;
    fixture.wait_until_no_build_runs()?;
    fixture.write_site("returned")?;
    let image = fixture.build("site --name site --agent agent0")?;
    let page = fixture.run(&format!("run --image {image} -- cat /index.html"))?;
    ensure!(page == "returned", "{page}");

    let images = fixture.images()?;
    ensure!(images.iter().all(|row| row["name"] != "endless"), "{images:#?}");
    Ok(())
}

/// The master relays the client's session with the task, so each restart breaks that session.
fn restart_daemons(fixture: &Fixture) -> Result<()> {
    let build = RunningBuild::start(fixture, 1)?;

    fixture.agents[1].restart_daemon("agent", Signal::SIGKILL)?;
    build.wait_for("lost the connection to agent1")?;
    fixture.operator().restart_daemon("master", Signal::SIGKILL)?;
    build.wait_for("connection to the master lost")?;

    retry("the agents' return", || {
        let agents = fixture.operator().rows(&["agents"])?;
        ensure!(agents.iter().all(|agent| agent["state"] == "active"), "{agents:#?}");
        fixture.images()
    })?;

    // A second build must not disturb the first, whose client reconnects meanwhile.
    build_with_ci_login(fixture)?;

    build.release(&fixture.agents[1])?;
    build.check_end(0, "built endless as")
}

fn build_with_ci_login(fixture: &Fixture) -> Result<()> {
    fixture.write_site("pipeline")?;
    let login = fixture.run("logins create deploy --role shop --ttl 1d | tail -n 1")?;
    let run = |line| fixture.laptop.script(&format!("MEZZO_LOGIN={} mezzo {line}", login.trim()));

    // The scheduler learns of the login only when it has found the restarted master again.
    retry("the login's access", || run("app create probe --dry-run -- true"))?;
    let image = run("images build site --name site")?;
    ensure!(image.starts_with("mezzo://shop/site@sha256:"), "{image}");
    Ok(())
}
