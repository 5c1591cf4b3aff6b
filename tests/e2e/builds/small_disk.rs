//! Releases on an agent whose disk cannot hold them all.

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Disk, retry};
use serde_json::Value;

use super::fixture::{Fixture, check_failure, text, write_context};

const DISK_MB: u64 = 800;
const LAYER_MB: u64 = 25;
const RELEASES: usize = 50;
const DOCKERFILE: &str = r#"FROM busybox
RUN echo installing $((6 * 7))
COPY blob version /
CMD ["sleep", "9999"]
"#;
/// Makes each release quick.
const QUICK: &str = "--min-healthy-time 0 --grace 1ms --wait";

/// Runs `test` on a cluster whose only agent has a small disk.
fn with_small_disk(test: impl FnOnce(&Fixture) -> Result<()>) -> Result<()> {
    // The disk must outlive the agent.
    let mut disk = None;

    Fixture::with(0, |fixture| {
        let machine = fixture.cluster.machine()?;
        disk = Some(Disk::mount(&machine.agent_work_dir(), DISK_MB)?);
        fixture.join(machine)?;
        write_context(&fixture.laptop, "web", DOCKERFILE)?;
        test(fixture)
    })
}

fn change_sources(fixture: &Fixture, version: usize, layer_mb: u64) -> Result<()> {
    let script = format!("head -c {layer_mb}M /dev/urandom >web/blob; echo {version} >web/version");
    fixture.laptop.script(&script).map(drop)
}

/// Returns the command's output.
fn release(fixture: &Fixture, version: usize) -> Result<String> {
    change_sources(fixture, version, LAYER_MB)?;
    let verb = if version == 1 { "create" } else { "update" };
    let output = fixture.transcript(&format!("app {verb} web --build web {QUICK}"));
    output.with_context(|| format!("release {version}"))
}

fn running_version(fixture: &Fixture) -> Result<usize> {
    Ok(fixture.run("exec web -- cat /version")?.trim().parse()?)
}

fn disk_findings(fixture: &Fixture) -> Result<String> {
    let status = fixture.laptop.script("mezzo status || true")?;
    Ok(if status.contains("enlarge the disk") { status } else { String::new() })
}

#[test]
fn old_images_give_way_to_fifty_releases() -> Result<()> {
    with_small_disk(|fixture| {
        write_context(&fixture.laptop, "tool", "FROM busybox\nCOPY Dockerfile /")?;
        let pinned = fixture.build("tool --name tool")?;
        fixture.run(&format!(
            "app create db --image busybox --mount data:/data {QUICK} -- sleep 9999"
        ))?;
        fixture.run("exec db -- sh -c 'echo 4711 >/data/orders'")?;
        for name in ["named", "unnamed"] {
            fixture.hub.push_busybox(&format!("library/{name}"), &format!("touch {name}"), &[])?;
        }
        fixture.run("job create report --image named --wait -- /bin/true")?;
        fixture.run("run --image unnamed -- /bin/true")?;

        let mut cold_builds = 0;
        for version in 1..=RELEASES {
            cold_builds += usize::from(release(fixture, version)?.contains("installing 42"));
        }
        ensure!(cold_builds == 1, "{cold_builds} builds have repeated the first step");
        ensure!(disk_findings(fixture)?.is_empty());
        let pulled = fixture.operator().run(&["images", "ls"])?;
        ensure!(pulled.contains("/named") && !pulled.contains("/unnamed"), "{pulled}");

        let is_gone = |row: &Value| row["image_gone"] == true;
        let versions = retry("the gone images", || {
            let rows = fixture.laptop.rows(&["app", "versions", "web"])?;
            ensure!(rows.last().is_some_and(is_gone), "{rows:#?}");
            Ok(rows)
        })?;
        ensure!(versions.is_sorted_by_key(is_gone) && !is_gone(&versions[2]), "{versions:#?}");
        ensure!(fixture.run("app versions web")?.contains(" gone "));
        let oldest = text(versions.last().context("no version")?, "version");
        check_failure(
            &fixture.laptop,
            &format!("app rollback web --to {oldest}"),
            "no agent keeps",
        )?;

        for version in [RELEASES - 1, RELEASES - 2] {
            fixture.run("app rollback web --wait")?;
            ensure!(running_version(fixture)? == version);
        }
        ensure!(fixture.run("exec db -- cat /data/orders")? == "4711\n");
        fixture.run(&format!("run --image {pinned} -- true")).map(drop)
    })
}

#[test]
fn large_release_takes_the_space_of_the_cache_and_of_old_releases() -> Result<()> {
    with_small_disk(|fixture| {
        for version in 1..=10 {
            release(fixture, version)?;
        }

        change_sources(fixture, 11, 60)?;
        fixture.run(&format!("app update web --build web {QUICK}"))?;

        ensure!(running_version(fixture)? == 11);
        Ok(())
    })
}

#[test]
fn error_and_status_name_the_largest_user_until_it_is_gone() -> Result<()> {
    with_small_disk(|fixture| {
        release(fixture, 1)?;
        fixture.run("run --image busybox -v junk:/junk -- fallocate -l 250M /junk/file")?;

        change_sources(fixture, 2, 100)?;
        let update = format!("app update web --build web {QUICK}");
        let error = check_failure(&fixture.laptop, &update, "free space: volumes take 250 MiB")?;
        ensure!(error.contains("`mezzo volumes`"), "{error}");
        let status = disk_findings(fixture)?;
        ensure!(status.contains("volumes take 250 MiB"), "{status}");
        ensure!(running_version(fixture)? == 1);

        fixture.operator().run(&["volumes", "rm", "junk", "--role", "shop", "--force"])?;
        retry("the end of the warning", || {
            let findings = disk_findings(fixture)?;
            ensure!(findings.is_empty(), "{findings}");
            Ok(())
        })?;
        release(fixture, 3).map(drop)
    })
}
