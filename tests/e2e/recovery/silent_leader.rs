//! The leader's machine goes silent, and so closes no connection.
//!
//! The logs show that clients switch because of the long poll, and not after a timeout.

use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Site, SiteOptions, eventually, retry};

const SWITCH: &str = "has become the leader";

#[test]
fn agents_schedulers_and_commands_follow_the_next_leader() -> Result<()> {
    // Only a probe can end the lease of the first machine's scheduler.
    let environment = &[("MEZZO_MARATHON_LEASE_TIMEOUT", "1hrs")];
    Site::with(SiteOptions { masters: 3, agents: 1, environment }, |site| {
        let first = site.masters[0];
        let second = site.masters[1];
        let agent = site.agents[0];
        let switches = |ip| site.machine(ip).log().matches(SWITCH).count();

        hand_over(site, second)?;
        launch(site, "before")?;
        let earlier = (switches(agent), switches(first));
        site.machine(second).disconnect()?;
        launch(site, "without-leader")?;
        eventually("the agent and the scheduler to log the switch", || {
            (switches(agent) > earlier.0 && switches(first) > earlier.1).then_some(())
        })?;
        ensure!(site.laptop.leading_scheduler()? == first, "a live scheduler has lost its lease");

        site.machine(second).reconnect()?;
        site.wait_for_members()?;
        hand_over(site, first)?;
        launch(site, "between")?;
        site.machine_mut(first).power_off()?;
        launch(site, "without-scheduler")
    })
}

fn hand_over(site: &Site, successor: Ipv4Addr) -> Result<()> {
    retry("the handover", || {
        let address = site.machine(successor).master_address();
        site.machine(site.masters[0]).run(&["master", "hand-over", "--to", &address])?;
        ensure!(site.laptop.leading_master()? == successor, "another master leads");
        Ok(())
    })
}

/// Creates an app, and waits until its instance runs.
fn launch(site: &Site, app: &str) -> Result<()> {
    // On a busy machine, the election can take longer than a command waits.
    retry("the app to be created", || {
        let created = site.run(&format!("app create {app} -- sleep 1000"));
        created.or_else(|error| site.run(&format!("app show {app}")).map_err(|_| error))
    })?;
    retry("the instance", || {
        let instances = site.instances(app)?;
        ensure!(instances.iter().any(|instance| instance["state"] == "ready"), "{instances:#?}");
        Ok(())
    })
}
