//! Failures and refusals, each of which must give a clear error and change no volume.

use anyhow::{Context, Result, ensure};
use mezzo_enrollment::Holder;
use mezzo_tests_harness::{Disk, Machine, S3Server, retry};

use super::fixture::{Fixture, SMALL_LEDGERS};
use super::running_step::{RunningStep, StepKind};
use crate::enrollment::{Curl, url};

#[test]
fn wrong_password_or_key_leaves_the_storage_as_it_was() -> Result<()> {
    Fixture::with(1, |fixture| {
        let password = fixture.set_storage()?;
        let ledgers = fixture.deploy(SMALL_LEDGERS)?;
        let set = fixture.s3.storage_command("shop");

        let wrong_key = set.replace(S3Server::SECRET_KEY, "wrong-secret-key");
        check_refusal(&fixture.laptop, &wrong_key, "refused the request")?;
        let with_password =
            |text: &str| format!("echo '{text}' >password; {set} --password-file password");
        check_refusal(&fixture.laptop, &with_password("a wrong password"), "password")?;
        let (backup, _) = fixture.back_up("books", &ledgers)?;

        ensure!(fixture.set_storage()?.is_empty(), "the password was replaced");
        fixture.run("backup storage rm")?;
        fixture.begin("app backup books")?.failure("mezzo backup storage set")?;
        fixture.laptop.script(&with_password(&password))?;
        ensure!(fixture.snapshot_ids()? == [backup.id]);
        Ok(())
    })
}

#[test]
fn password_is_printed_once_it_is_in_use_also_after_an_interruption() -> Result<()> {
    Fixture::with(1, |fixture| {
        let laptop = &fixture.laptop;
        let set = fixture.s3.storage_command("shop");
        let mistyped = set.replace("s3://bucket", "s3://bukcet");
        ensure!(laptop.script(&format!("! {{ {mistyped}; }}"))?.is_empty(), "printed a password");

        // The command fails after the storage has taken effect, and before it shows the password.
        check_refusal(laptop, &format!("{set} >/dev/full"), "could not write to stdout")?;
        fixture.run("backup storage show")?;
        let password = fixture.set_storage()?;
        ensure!(!password.is_empty() && fixture.set_storage()?.is_empty());

        fixture.run("backup storage rm")?;
        laptop.script(&format!("echo {password} >password; {set} --password-file password"))?;
        Ok(())
    })
}

#[test]
fn other_role_reaches_neither_the_storage_nor_the_snapshots() -> Result<()> {
    Fixture::with(1, |fixture| {
        fixture.set_storage()?;
        let ledgers = fixture.deploy(SMALL_LEDGERS)?;
        fixture.back_up("books", &ledgers)?;
        let volumes = fixture.volumes()?;
        let stranger = fixture.cluster.add_user("bob", &["--role", "blog"])?;

        // The keys of the bucket are not enough.
        let set = fixture.s3.storage_command("shop");
        check_refusal(&stranger, &set, "the password does not open the backups")?;
        stranger.script(&fixture.s3.storage_command("blog"))?;
        check_refusal(
            &stranger,
            "mezzo app restore loot --from /shop/books --wait",
            "no snapshot",
        )?;

        check_refusal(&stranger, &format!("{set} --role shop"), "'bob' may not")?;
        for command in [
            "backup storage show --role shop",
            "backup storage rm --role shop",
            "app backups /shop/books --role shop",
            "app restore loot --from /shop/books --role shop --wait",
            "app restore /shop/books --role shop --wait",
            "app backup /shop/books --wait",
            "app move /shop/books --wait",
        ] {
            let error = stranger.error_of(&Vec::from_iter(command.split(' ')))?;
            ensure!(error.contains("'bob' may not"), "mezzo {command}: {error}");
        }

        fixture.wait_for_only(&volumes)?;
        ledgers.wait_for_commits().map(drop)
    })
}

#[test]
fn unreachable_storage_fails_backup_and_restore_without_a_pause() -> Result<()> {
    Fixture::with(1, |fixture| {
        fixture.set_storage()?;
        let ledgers = fixture.deploy(SMALL_LEDGERS)?;
        fixture.back_up("books", &ledgers)?;
        let volumes = fixture.volumes()?;
        fixture.run("app update books --backup @yearly --wait")?;

        fixture.s3_machine.disconnect()?;
        let clients = [fixture.begin("app backup books")?, fixture.begin("app restore books")?];
        ledgers.wait_for_commits()?;
        for client in clients {
            client.failure("could not reach the backup storage")?;
        }

        check_refusal(&fixture.laptop, "mezzo status", "could not reach the backup storage")?;
        check_failure_is_reported(fixture)?;
        fixture.wait_for_only(&volumes)?;
        ledgers.wait_for_commits().map(drop)
    })
}

#[test]
fn damaged_snapshot_is_not_restored() -> Result<()> {
    Fixture::with(1, |fixture| {
        fixture.set_storage()?;
        let ledgers = fixture.deploy(SMALL_LEDGERS)?;
        fixture.add_ballast(8 << 20)?;
        fixture.back_up("books", &ledgers)?;
        let volumes = fixture.volumes()?;

        // The largest pack consists mostly of the ballast.
        let objects = fixture.s3.objects()?;
        let pack =
            objects.iter().max_by_key(|object| object.size).context("the bucket is empty")?;
        let mut content = fixture.s3.read(&pack.key)?;
        for byte in content.iter_mut().step_by(3 << 20) {
            *byte ^= 1;
        }
        fixture.s3.write(&pack.key, &content)?;
        fixture.begin("app restore books")?.failure("the backups are damaged")?;
        fixture.wait_for_only(&volumes)?;

        fixture.s3.delete(&pack.key)?;
        fixture.begin("app restore books")?.failure("the backups are damaged")?;
        fixture.wait_for_only(&volumes)?;
        ledgers.wait_for_commits().map(drop)
    })
}

#[test]
fn full_disk_of_the_target_fails_the_move() -> Result<()> {
    Fixture::with(1, |fixture| {
        fixture.set_storage()?;
        let ledgers = fixture.deploy(SMALL_LEDGERS)?;
        fixture.add_ballast(64 << 20)?;
        let volumes = fixture.volumes()?;

        let target = fixture.cluster.machine()?;
        let _disk = Disk::mount(&target.agent_work_dir(), 4096)?;
        fixture.add_agent(target)?;

        let client = fixture.begin("app move books")?;
        let prefill = RunningStep::hold(StepKind::Prefill, &fixture.agents)?;
        // On ext4, a failed allocation keeps the blocks that it got.
        prefill.agent.script("! fallocate --length 4G agent/filler")?;
        prefill.release()?;
        client.failure("is full")?;
        ledgers.wait_for_commits()?;

        fixture.agents[1].script("rm agent/filler")?;
        fixture.wait_for_only(&volumes)?;
        fixture.complete("app move books")?;
        ensure!(ledgers.continued(&fixture.agents)?.host() != ledgers.host());
        Ok(())
    })
}

/// Runs a shell `script`, which must fail and print `text`.
pub(super) fn check_refusal(machine: &Machine, script: &str, text: &str) -> Result<()> {
    let error = machine.script(&format!("exec 2>&1; ! {{ {script}; }}"))?;
    ensure!(error.contains(text), "expected {text:?} from `{script}`, found: {error}");
    Ok(())
}

/// Checks that the metrics and the events report a failed backup, and the last good backup.
fn check_failure_is_reported(fixture: &Fixture) -> Result<()> {
    let curl = Curl::with_certificate(fixture.operator(), Holder::Admin)?;
    let metrics = curl.run(&[&url(fixture.operator(), "8080/metrics/prometheus")]);
    let sample = |name: &str| metrics.lines().find(|line| line.starts_with(name));
    let is_failing =
        sample("mezzo_marathon_backup_failing").is_some_and(|line| line.ends_with(" 1.0"));
    let has_time = sample("mezzo_marathon_backup_success_timestamp_seconds").is_some();
    ensure!(is_failing && has_time, "{metrics}");

    retry("the problem in the journal", || {
        let events = fixture.run("events books --problems")?;
        let is_open = events.contains("OPEN PROBLEM: the latest backup failed");
        ensure!(is_open && events.contains("(last good backup "), "{events}");
        Ok(())
    })
}
