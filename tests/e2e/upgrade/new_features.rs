//! The upgrade in the documented order, and the features that the previous release lacks.

use anyhow::{Result, ensure};
use mezzo_tests_harness::{HttpsSite, Machine, Visitors, retry};
use serde_json::Value;

use super::fixture::Fixture;
use super::release::Release;
use super::run;
use super::workloads::{HOST, SERVER};

const SECURE_HOST: &str = "vault.example.org";
const PASSWORD: &str = "sesame";

#[test]
fn upgrade_restarts_no_task_and_brings_routers_secrets_and_the_network() -> Result<()> {
    Fixture::with_workloads(|fixture| {
        fixture.install_on_masters(Release::Current)?;
        Release::Current.wait_for_format(fixture.machines.operator())?;
        wait_for_release_warning(fixture, true)?;
        fixture.install_on_agents(Release::Current)?;
        wait_for_release_warning(fixture, false)?;

        add_routers(fixture)?;
        run(fixture.machines.operator(), "cluster network enable")?;
        serve_secret_over_https(fixture)?;
        fetch_secret_over_cluster_network(fixture)?;
        fixture.check()
    })
}

fn wait_for_release_warning(fixture: &Fixture, is_expected: bool) -> Result<()> {
    retry("the status to reflect the agents' release", || {
        let status = run(fixture.machines.operator(), "status")?;
        ensure!(status.contains("finish the upgrade") == is_expected, "{status}");
        Ok(())
    })
}

fn add_routers(fixture: &mut Fixture) -> Result<()> {
    for ip in Vec::from_iter(fixture.machines.masters().map(Machine::ip)) {
        fixture.restart_master(ip, |master| {
            run(master, "cluster add-router")?;
            master.stop()?;
            master.start_again()
        })?;
    }
    let machines = &fixture.machines;
    let routers = Vec::from_iter(machines.masters().map(Machine::router_address));
    retry("the embedded routers to leave the list", || {
        let list: Value = serde_json::from_str(&run(machines.operator(), "routes --output json")?)?;
        ensure!(list["routers"].as_array().map(Vec::len) == Some(routers.len()), "{list:#}");
        Ok(())
    })?;
    Visitors::start(&machines.laptop, routers, HOST, "/")?.check_no_failure()
}

/// Acts as the developer, whose permissions are older than the secret store.
fn serve_secret_over_https(Fixture { machines, image, .. }: &Fixture) -> Result<()> {
    let laptop = &machines.laptop;
    let site = HttpsSite::generate(SECURE_HOST)?;
    laptop.run_with_input(&["secret", "set", "certificate"], site.pem())?;
    laptop.run_with_input(&["secret", "set", "password"], PASSWORD)?;
    let flags = format!(
        "-p 80 --secret PAGE=password --route https://{SECURE_HOST} --certificate certificate"
    );
    run(laptop, &format!("app create vault --image {image} {flags} --wait -- {SERVER}"))?;
    for router in machines.routers() {
        let reply =
            retry("the certificate", || laptop.host().run(|| site.request(&router, "GET", "/")))?;
        ensure!(reply.body == PASSWORD, "{reply:?}");
    }
    Ok(())
}

/// No agent is drained before, so each agent still has tasks on its bridge network.
fn fetch_secret_over_cluster_network(Fixture { machines, image, .. }: &Fixture) -> Result<()> {
    for (index, agent) in machines.agents.iter().enumerate() {
        let flags =
            format!("--image {image} --network cluster --constraint hostname:IS:{}", agent.ip());
        let script = format!("wget -Y off -qO- http://vault | grep {PASSWORD}");
        run(
            &machines.laptop,
            &format!("job create client{index} {flags} --retries 3 --wait -- {script}"),
        )?;
    }
    Ok(())
}
