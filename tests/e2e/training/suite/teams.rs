//! Two teams share a cluster.

use std::fs;

use anyhow::Result;
use mezzo_tests_harness::retry;

use crate::training::MEETING;
use crate::training::testbed::{Developer, MOST_OF_AN_AGENT, Testbed, check_contains};

/// Serves the page `secret` on port 8000.
const SERVER: &str = "echo secret >index.html; exec busybox httpd -f -p 8000";
const PACKAGE: &str = "
name: db
nodes: {main: {count: 1, resources: {cpus: 1, mem: 64, volume: 64}, run: exec sleep 3600}}
";

#[test]
fn gangs_that_each_need_the_whole_cluster_take_turns() -> Result<()> {
    Testbed::start(2, &[], |bed| {
        let bob = Developer::add(&mut bed.cluster, "bob", "bank")?;
        let ann = &bed.developer;
        ann.run(&format!(
            "app create blocker {MOST_OF_AN_AGENT} --instances 2 --wait -- exec sleep infinity"
        ))?;
        for team in [ann, &bob] {
            team.run(&format!("job create pair --gang 2 {MOST_OF_AN_AGENT} -- {MEETING}"))?;
            team.run("job run pair")?;
            team.run("job run pair")?;
        }

        // The agents become free one by one, so fair shares would give one agent to each team.
        ann.run("app scale blocker 1 --wait")?;
        ann.run("app scale blocker 0 --wait")?;
        for team in [ann, &bob] {
            team.wait_for_success("pair")?;
        }
        Ok(())
    })
}

#[test]
fn gang_reserves_the_agents_that_another_team_would_keep_busy() -> Result<()> {
    Testbed::start(2, &[("MEZZO_MARATHON_GANG_RESERVE_AFTER", "1secs")], |bed| {
        let bob = Developer::add(&mut bed.cluster, "bob", "bank")?;
        let ann = &bed.developer;
        let await_explanation = |team: &Developer, job: &str, text: &str| {
            retry(text, || check_contains(&team.run(&format!("job explain {job}"))?, text))
        };

        bob.run(&format!("job create small {MOST_OF_AN_AGENT} -- exec sleep infinity"))?;
        bob.run("job run small")?;
        await_explanation(&bob, "small", "2 tasks running")?;
        ann.run(&format!("job create pair --gang 2 {MOST_OF_AN_AGENT} -- {MEETING}"))?;
        ann.run("job run pair")?;
        await_explanation(ann, "pair", "keeps resources on 2 agents")?;

        // The later runs would take each agent as soon as it is free.
        bob.run("job run small")?;
        bob.run("job run small")?;
        bob.run("job stop small --run 1")?;
        await_explanation(ann, "pair", "complete on 1 agent")?;
        bob.run("job stop small --run 2")?;
        ann.wait_for_success("pair")?;

        // Another role gets these resources only once the reservation is freed.
        await_explanation(&bob, "small", "2 tasks running")
    })
}

#[test]
fn reservation_gives_way_to_a_service() -> Result<()> {
    Testbed::start(2, &[("MEZZO_MARATHON_GANG_RESERVE_AFTER", "1secs")], |bed| {
        let ann = &bed.developer;
        let await_explanation = |job: &str, text: &str| {
            retry(text, || check_contains(&ann.run(&format!("job explain {job}"))?, text))
        };
        ann.run("job create small --cpus 1 -- exec sleep infinity")?;
        await_explanation("small", "1 task running")?;
        ann.run("job create pair --gang 2 --cpus 3 -- true")?;
        ann.run("job run pair")?;
        await_explanation("pair", "complete on 1 agent")?;

        let package = bed.cluster.first.directory().join("db");
        fs::create_dir(&package)?;
        fs::write(package.join("package.yaml"), PACKAGE)?;
        fs::write(package.join("software.lock"), "")?;
        let package = package.display().to_string();
        let create = ["service", "create", &package, "--set", "runtime=host", "--wait"];
        bed.cluster.first.run(&create).map(drop)
    })
}

#[test]
fn only_the_own_role_can_connect_to_a_rank() -> Result<()> {
    Testbed::start(2, &[], |bed| {
        let bob = Developer::add(&mut bed.cluster, "bob", "bank")?;
        let ann = &bed.developer;
        ann.run(&format!("job create pair --gang 2 {MOST_OF_AN_AGENT} -- {SERVER}"))?;
        ann.run("job run pair")?;
        ann.wait_for_attempt("pair", 1)?;

        for rank in 0..2 {
            let host = format!("pair-{rank}.pair.shop.mezzo.internal");
            let fetch = format!("run --network cluster -- busybox wget -Y off -qO- {host}:8000");
            check_contains(&retry("the page", || ann.run(&fetch))?, "secret")?;

            let connect = format!("run --network cluster -- busybox nc -w 2 {host} 8000");
            check_contains(&bob.error_of(&connect)?, "timed out")?;
        }
        Ok(())
    })
}
