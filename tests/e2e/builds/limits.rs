//! The space that images and builds may take.

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Disk, Visitors, retry};

use super::fixture::{
    Fixture, SITE_FLAGS, SITE_HOST, all, build, check_failure, has_copy, write_context,
};

/// Room for two images of [`BALLAST_MB`], beside the site.
const ROLE_LIMIT: (&str, &str) = ("MEZZO_MARATHON_IMAGE_STORAGE_PER_ROLE", "11MB");
const BALLAST_MB: u32 = 4;

/// More than the app scheduler keeps for rollbacks, if each definition has [`PADDING_BYTES`].
const LATER_VERSIONS: u32 = 7;
const PADDING_BYTES: usize = 8 << 10;

const DISK_MB: u64 = 1024;

#[test]
fn role_keeps_only_needed_images_within_its_limit() -> Result<()> {
    Fixture::with_settings(&[ROLE_LIMIT], 1, |fixture| {
        all([remove_image_with_last_version(fixture), exceed_limit(fixture)])
    })
}

#[test]
fn build_that_fills_the_disk_fails_and_spares_the_apps() -> Result<()> {
    // The disk must outlive the agent.
    let mut disk = None;

    Fixture::with(0, |fixture| {
        let machine = fixture.cluster.machine()?;
        disk = Some(Disk::mount(&machine.agent_work_dir(), DISK_MB)?);
        fixture.join(machine)?;

        fixture.write_site("before")?;
        fixture.run(&format!("app create site --build site {SITE_FLAGS}"))?;
        let tasks = fixture.task_ids("site.")?;
        let routers = vec![fixture.operator().router_address()];
        let visitors = Visitors::start(&fixture.laptop, routers, SITE_HOST, "/")?;

        write_context(&fixture.laptop, "huge", "FROM busybox\nRUN dd if=/dev/zero of=/huge bs=1M")?;
        check_failure(&fixture.laptop, "images build huge --name huge", "disk is full")?;
        fixture.wait_until_no_build_runs()?;
        ensure!(fixture.task_ids("site.")? == tasks, "the app has restarted");

        // The failed build must return its space without an administrator.
        fixture.write_site("after")?;
        fixture.run("app update site --build site --wait")?;
        fixture.wait_for_page(SITE_HOST, "after")?;
        visitors.check_no_failure()
    })
}

fn remove_image_with_last_version(fixture: &Fixture) -> Result<()> {
    fixture.write_site("first")?;
    fixture.run(&format!("app create site --build site {SITE_FLAGS}"))?;
    let first = fixture.image_of("site")?;
    fixture.write_site("second")?;
    fixture.run("app update site --build site --wait")?;
    let second = fixture.image_of("site")?;

    check_failure(&fixture.laptop, &format!("images rm {second} --force"), "uses the image")?;
    check_failure(&fixture.laptop, &format!("images rm {first}"), "a rollback of /shop/site")?;
    ensure!(has_copy(&fixture.agents[0], &first), "the image of the rollback is gone");

    for version in 0..LATER_VERSIONS {
        let variable = format!("VERSION={version:0PADDING_BYTES$}");
        fixture.run(&format!("app update site -e {variable} --pre-stop-wait 0 --wait"))?;
    }
    retry("the removal of the first image", || {
        let images = fixture.images()?;
        ensure!(images.len() == 1, "{images:#?}");
        ensure!(!has_copy(&fixture.agents[0], &first), "the agent still has the image");
        Ok(())
    })?;

    // The removal must spare the layer that both images had.
    fixture.run("app scale site 0 --wait")?;
    fixture.operator().run(&["images", "prune"])?;
    fixture.run("app scale site 1 --wait")?;
    fixture.wait_for_page(SITE_HOST, "second")
}

fn exceed_limit(fixture: &mut Fixture) -> Result<()> {
    let stranger = fixture.add_stranger()?;
    let laptop = &fixture.laptop;
    for (machine, name) in [(laptop, "a"), (laptop, "b"), (laptop, "c"), (&stranger, "c")] {
        write_context(machine, name, "FROM scratch\nCOPY ballast /\n")?;
        machine.script(&format!("head -c {BALLAST_MB}M /dev/urandom >{name}/ballast"))?;
    }

    fixture.build("a --name a")?;
    fixture.build("b --name b")?;
    for role in ["shop", "shop/team"] {
        check_failure(
            laptop,
            &format!("images build c --name c --role {role}"),
            "mezzo images rm",
        )?;
    }
    build(&stranger, "c --name c")?;

    fixture.run("images rm mezzo://shop/a")?;
    fixture.build("c --name c").map(drop)
}
