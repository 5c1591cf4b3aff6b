//! An app under steady requests, while its agents do not answer the master.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Site, SiteOptions, eventually, retry};

#[test]
fn power_loss_starts_spare_and_fails_no_request() -> Result<()> {
    Site::with(SiteOptions { masters: 1, agents: 2, ..SiteOptions::default() }, |site| {
        site.deploy(Site::SERVER)?;
        let visitors = site.visit(&site.masters)?;
        let lost = site.agents[0];
        let survivor = site.agents[1];
        let lost_at = Instant::now();
        site.machine_mut(lost).power_off()?;

        let instances = site.wait_for_states(&["ready", "ready", "unknown"])?;
        let original = instances.iter().find(|instance| instance["host"] == lost.to_string());
        let spare = instances.iter().find(|instance| instance["spare"] == true);
        let (original, spare) = original.zip(spare).with_context(|| format!("{instances:#?}"))?;
        ensure!(
            original["state"] == "unknown" && original["index"] == spare["index"],
            "{instances:#?}"
        );

        for command in ["app show web", "app explain web", "status"] {
            // `mezzo status` prints its report also when it fails.
            let output = site.laptop.mezzo(&Vec::from_iter(command.split(' ')))?;
            let text = String::from_utf8(output.stdout)?;
            ensure!(
                text.contains(&format!("{lost} has not answered for")),
                "mezzo {command}: {text}"
            );
        }

        let page = format!("{survivor}:{}", spare["ports"][0]);
        eventually("a response of the spare", || {
            visitors.since(lost_at).into_iter().find(|visit| visit.text == page)
        })?;

        // The agent reports the end of the original, so the spare takes its place.
        let running = site.inits();
        site.machine_mut(lost).power_on()?;
        let instances = site.wait_for_states(&["ready", "ready"])?;
        ensure!(instances.iter().all(|instance| instance["spare"] == false), "{instances:#?}");
        ensure!(site.inits() == running, "instances were replaced: {instances:#?}");
        visitors.check_no_failure()
    })
}

#[test]
fn single_instance_on_the_leaders_machine_gets_a_spare() -> Result<()> {
    Site::with(SiteOptions { agents: 0, ..SiteOptions::default() }, |site| {
        let leader = site.laptop.leading_master()?;
        site.deploy_single(leader, Site::SERVER)?;
        let others = Vec::from_iter(site.masters.iter().copied().filter(|ip| *ip != leader));
        let visitors = site.visit(&others)?;

        site.machine_mut(leader).power_off()?;
        let lost_at = Instant::now();

        site.wait_for_states(&["ready", "unknown"])?;
        eventually("a response of the spare", || {
            let mut visits = visitors.since(lost_at).into_iter();
            visits.find(|visit| visit.started > lost_at && visit.succeeded()).map(drop)
        })
    })
}

#[test]
fn app_keeps_serving_while_all_agents_are_unreachable() -> Result<()> {
    // Ten seconds pass all timeouts that take 15 minutes by default.
    let environment = &[
        ("MEZZO_MASTER_AGENT_PING_TIMEOUT", "2secs"),
        ("MEZZO_MASTER_AGENT_REREGISTER_TIMEOUT", "10secs"),
    ];
    Site::with(SiteOptions { masters: 1, agents: 3, environment }, |site| {
        site.deploy(Site::SERVER)?;
        let visitors = site.visit(&site.masters)?;
        let originals = site.wait_for_states(&["ready"; 3])?;

        site.cut_off_agents()?;
        retry("three unreachable agents", || {
            let agents = site.laptop.rows(&["agents"])?;
            let unreachable = agents.iter().filter(|agent| agent["state"] == "unreachable");
            ensure!(unreachable.count() == 3, "{agents:#?}");
            Ok(())
        })?;
        visitors.check_no_failure()?;

        // The first agent that returns can get replacements for the instances of the other agents.
        site.drop_incoming(&[])?;
        let mut killed_early = None;
        retry("three ready instances and no other task", || {
            let inits = site.inits();
            let mut ready = site.instances("web")?;
            ready.retain(|instance| instance["state"] == "ready");
            for original in &originals {
                let runs = inits.iter().any(|init| original["task_id"] == init.task);
                let is_replaced = ready.iter().any(|instance| {
                    instance["index"] == original["index"]
                        && instance["task_id"] != original["task_id"]
                });
                if !runs && !is_replaced {
                    killed_early = Some(original);
                }
            }

            ensure!(
                ready.len() == 3 && inits.len() == 3,
                "{inits:#?} run, and {ready:#?} are ready"
            );
            Ok(())
        })?;
        ensure!(killed_early.is_none(), "{killed_early:?} ended before its replacement was ready");
        visitors.check_no_failure()
    })
}
