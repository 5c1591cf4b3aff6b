//! The copies of an image, while agents come and go.

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Visitors, retry};
use nix::sys::signal::Signal;

use super::fixture::{Fixture, SITE_FLAGS, SITE_HOST, check_failure, text};

#[test]
fn image_outlives_its_builder_and_a_drained_holder() -> Result<()> {
    Fixture::with(3, |fixture| {
        fixture.write_site("kept")?;
        let image = fixture.build("site --name site --agent agent0")?;
        fixture.agents[0].power_off()?;
        fixture.hub.stop()?;

        let placement = "--instances 2 --constraint hostname:UNIQUE";
        fixture.run(&format!("app create site --image {image} {placement} {SITE_FLAGS}"))?;
        fixture.wait_for_page(SITE_HOST, "kept")?;
        let routers = vec![fixture.operator().router_address()];
        let visitors = Visitors::start(&fixture.laptop, routers, SITE_HOST, "/")?;

        // The next leader knows the holders only from its records.
        fixture.operator().restart_daemon("app-scheduler", Signal::SIGKILL)?;
        retry("the app scheduler", || fixture.run("app ls"))?;

        // Only the new agent can take the third instance, and the dead builder is still a holder.
        fixture.add_agent()?;
        fixture.run("app scale site 3 --wait")?;
        ensure!(!fixture.agents[3].inits().is_empty(), "the new agent runs no task");
        fixture.wait_for_copies(&image, &[1, 2, 3])?;

        fixture.add_agent()?;
        fixture.operator().run(&["drain", "agent1", "--graceful"])?;
        fixture.wait_for_copies(&image, &[2, 3, 4])?;
        retry("the instance on the last agent", || {
            ensure!(!fixture.agents[4].inits().is_empty(), "the agent runs no task");
            Ok(())
        })?;
        visitors.check_no_failure()
    })
}

#[test]
fn lost_image_is_reported_and_built_again() -> Result<()> {
    Fixture::with(1, |fixture| {
        fixture.write_site("lost")?;
        fixture.run(&format!("app create site --build site {SITE_FLAGS}"))?;

        lose_files(fixture)?;
        lose_machine(fixture)?;
        check_failure(fixture.operator(), "drain agent1 --now --allow-downtime", "the only copies")
            .map(drop)
    })
}

/// The instance keeps running, also when the cache gives the same image again.
fn lose_files(fixture: &mut Fixture) -> Result<()> {
    let image = fixture.image_of("site")?;
    let tasks = fixture.task_ids("site.")?;

    fixture.agents[0].stop()?;
    fixture.agents[0].script("rm agent/images/kept/blobs/*")?;
    fixture.agents[0].start_again()?;
    wait_for_report_of_loss(fixture)?;
    fixture.wait_for_page(SITE_HOST, "lost")?;

    fixture.run("app update site --build site --wait")?;
    fixture.wait_for_copies(&image, &[0])?;
    ensure!(fixture.task_ids("site.")? == tasks, "the app has restarted");
    Ok(())
}

fn lose_machine(fixture: &mut Fixture) -> Result<()> {
    fixture.agents[0].power_off()?;
    fixture.operator().run(&["mark-agent-gone", "agent0", "--force", "--delete-data"])?;
    fixture.add_agent()?;

    wait_for_report_of_loss(fixture)?;
    retry("the explanation", || {
        let explanation = fixture.transcript("app explain site")?;
        ensure!(explanation.contains("mezzo://shop/site@"), "{explanation}");
        Ok(())
    })?;

    fixture.run("app update site --build site --wait")?;
    fixture.wait_for_page(SITE_HOST, "lost")?;
    let findings = fixture.laptop.rows(&["status"])?;
    let level = findings.iter().find(|row| row["check"] == "images").map(|row| text(row, "level"));
    ensure!(level == Some("ok"), "{findings:#?}");
    Ok(())
}

fn wait_for_report_of_loss(fixture: &Fixture) -> Result<()> {
    let report = "has the image of /shop/site";
    retry("the report", || check_failure(&fixture.laptop, "status", report)).map(drop)
}
