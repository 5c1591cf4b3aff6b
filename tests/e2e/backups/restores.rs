//! Restores in place, into another project, and in a new cluster.

use anyhow::{Result, ensure};
use mezzo_apps_model::api::VolumeState;
use mezzo_tests_harness::{S3Object, retry};

use super::fixture::{ALL_LEDGERS, Fixture, SMALL_LEDGERS};
use super::ledgers::Ledgers;

const BALLAST_BYTES: u64 = 16 << 20;

/// Files whose owners, modes, links and holes a naive copy loses.
const CREATE_TREE: &str = "mkdir -m 1770 /data/tree; cd /data/tree
    echo text >file; chown 1000:50 file; chmod 2751 file; touch -d 2020-02-02 file
    ln file hard; ln -s /etc/passwd soft; mkfifo pipe; truncate -s 100M sparse";
const DESCRIBE_TREE: &str =
    r#"cd /data; stat -c "%N %F %u:%g %a %h %s %b %Y" tree/*; stat -c %a tree; md5sum ballast"#;

#[test]
fn restore_returns_to_the_chosen_snapshot_and_keeps_the_old_volumes() -> Result<()> {
    Fixture::with(1, |fixture| {
        fixture.set_storage()?;
        let ledgers = fixture.deploy(ALL_LEDGERS)?;
        fixture.add_ballast(BALLAST_BYTES)?;
        fixture.exec(CREATE_TREE)?;
        let tree = fixture.exec(DESCRIBE_TREE)?;

        let (first, first_window) = fixture.back_up("books", &ledgers)?;
        fixture.exec("rm -r /data/tree; touch /data/later")?;
        let (second, second_window) = fixture.back_up("books/postgres", &ledgers)?;
        ensure!(fixture.snapshot_ids()? == [first.id.clone(), second.id]);

        let old_volumes = fixture.volumes()?;
        fixture.complete("app restore books")?;
        let ledgers = ledgers.restored(&fixture.agents, &second_window)?;
        fixture.exec("test -e /data/later; test ! -e /data/tree")?;

        let volumes = fixture.volumes()?;
        let replaced = volumes.iter().filter(|volume| volume.state == VolumeState::Replaced);
        let old_ids = old_volumes.iter().map(|volume| &volume.id);
        ensure!(replaced.map(|volume| &volume.id).eq(old_ids), "{volumes:#?}");

        fixture.complete(&format!("app restore books --snapshot {}", &first.id.as_str()[..8]))?;
        ledgers.restored(&fixture.agents, &first_window)?;
        fixture.exec("test ! -e /data/later")?;
        let restored = fixture.exec(DESCRIBE_TREE)?;
        ensure!(restored == tree, "the files are\n{restored}instead of\n{tree}");
        Ok(())
    })
}

#[test]
fn backups_are_incremental_and_encrypted() -> Result<()> {
    Fixture::with(1, |fixture| {
        fixture.set_storage()?;
        let ledgers = fixture.deploy(SMALL_LEDGERS)?;
        fixture.add_ballast(BALLAST_BYTES)?;

        // Compression leaves random bytes as they are.
        let sample = "app exec books/ring -- dd if=/data/ballast bs=32 skip=100 count=1";
        let sample = fixture.laptop.mezzo(&Vec::from_iter(sample.split(' ')))?.stdout;
        ensure!(sample.len() == 32, "{sample:?}");

        let (first, _) = fixture.back_up("books", &ledgers)?;
        let first_size = fixture.s3.size()?;
        ensure!(first.added_bytes > BALLAST_BYTES && first_size > BALLAST_BYTES, "{first:?}");
        for S3Object { key, .. } in fixture.s3.objects()? {
            let is_readable = fixture.s3.read(&key)?.windows(32).any(|bytes| bytes == sample);
            ensure!(!is_readable, "{key} is not encrypted");
        }

        let (second, _) = fixture.back_up("books", &ledgers)?;
        let growth = fixture.s3.size()?.saturating_sub(first_size);
        ensure!(second.added_bytes.max(growth) < BALLAST_BYTES / 4, "{growth} bytes: {second:?}");
        Ok(())
    })
}

#[test]
fn snapshot_starts_in_another_project_and_in_a_new_cluster() -> Result<()> {
    Fixture::with(1, |fixture| {
        let password = fixture.set_storage()?;
        let ledgers = fixture.deploy(ALL_LEDGERS)?;
        let (_, window) = fixture.back_up("books", &ledgers)?;

        fixture.complete("app restore staging --from /shop/books")?;
        fixture.ledgers("staging", ALL_LEDGERS)?.check_opened_in(&window)?;
        ledgers.wait_for_commits()?;

        fixture.agents.remove(0).power_off()?;
        fixture.cluster.first.power_off()?;
        let mut server = fixture.cluster.machine()?;
        fixture.registry.serve_to(&server)?;
        server.start(&["cluster", "init", "--agent"])?;
        fixture.agents.push(server);

        let server = &fixture.agents[0];
        retry("the scheduler", || server.run(&["app", "ls"]))?;
        server.script(&format!(
            "echo '{password}' >password.txt
            {} --role shop --password-file password.txt
            mezzo app restore /shop/books --role shop --wait",
            fixture.s3.storage_command("shop")
        ))?;
        ledgers.restored(&fixture.agents, &window).map(drop)
    })
}

#[test]
fn restore_waits_until_the_lost_agent_is_marked_as_gone() -> Result<()> {
    Fixture::with(2, |fixture| {
        fixture.set_storage()?;
        let ledgers = fixture.deploy(SMALL_LEDGERS)?;
        let (_, window) = fixture.back_up("books", &ledgers)?;
        let host = ledgers.host().to_string();

        // The ledgers still take writes, which a second copy would lose.
        let index = fixture.index_of(ledgers.host())?;
        fixture.agents[index].disconnect()?;
        retry("the silence of the agent", || {
            let agents = fixture.operator().rows(&["agents"])?;
            ensure!(agents.iter().any(|agent| agent["state"] != "active"), "{agents:#?}");
            Ok(())
        })?;
        fixture.begin("app restore books")?.failure("mark-agent-gone")?;
        ensure!(ledgers.successors(&fixture.agents)? == ledgers);

        fixture.agents[index].power_off()?;
        fixture.operator().run(&["mark-agent-gone", &host, "--delete-data"])?;
        retry("the remedy", || {
            let explanation = fixture.run("app explain books/ring")?;
            ensure!(explanation.contains("mezzo app restore"), "{explanation}");
            Ok(())
        })?;
        fixture.complete("app restore books")?;
        ledgers.restored(&fixture.agents, &window).map(drop)
    })
}

#[test]
fn persistent_volume_is_restored_and_moved() -> Result<()> {
    Fixture::with(2, |fixture| {
        fixture.set_storage()?;
        fixture.run(&format!(
            "app create till --image {} --persistent-volume /data:64M --wait -- sh /bin/sqlite.sh",
            fixture.image
        ))?;
        let ledgers = Ledgers::wait_for(&["/shop/till".to_owned()], &fixture.agents)?;

        let (_, window) = fixture.back_up("till", &ledgers)?;
        fixture.complete("app restore till")?;
        let restored = ledgers.restored(&fixture.agents, &window)?;

        fixture.complete("app move till")?;
        let moved = restored.continued(&fixture.agents)?;
        ensure!(moved.host() != restored.host());

        // A new instance must not inherit one of the two former volumes.
        fixture.run("app scale till 0 --wait")?;
        fixture.run("app scale till 1 --wait")?;
        moved.continued(&fixture.agents)?;
        ensure!(fixture.volumes()?.len() == 3, "{:#?}", fixture.volumes()?);
        Ok(())
    })
}
