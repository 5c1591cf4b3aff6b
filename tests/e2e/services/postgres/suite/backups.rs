//! Backups and the archive of WAL, during faults of the primary and of the storage.
//!
//! Backups run on the primary, and an update or a drain waits for them. One backup a week is full.
//! A backup and its WAL expire when a later full backup is older than `backup_days`, so the bucket
//! holds up to a week more. Each service that has had a name writes only to its own stanza.
//!
//! - A new primary archives the WAL that the old primary has left out, and keeps a sixteenth of
//!   `disk` for that. A backup follows 30 s after a failover, or after the first failure to
//!   archive.
//! - A gap in the archive starts a backup. No copy can recover to the times from the gap until the
//!   end of that backup, or to a time at which backups were off.
//! - After a change of the storage, the servers follow without a restart. Older backups stay in the
//!   old bucket.
//! - `restore=NAME` takes the newest backup before `restore_time` among all services of that name,
//!   and `restore=NAME/ID` only those of one service. Without a time or an id, several such
//!   services are an error, because the newest may have started empty.
//! - A recovery waits 75 s for WAL that a running source has yet to send. Without `restore_time`,
//!   the copy can lack the source's last minute.
//! - A copy keeps the passwords of other users, and the source's `ALTER SYSTEM` settings. Its
//!   subscriptions are disabled, so that they take no changes away from the source.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{
    JoinedServiceCluster, S3Server, ServiceTestbed, Wait, output, retry, scaled_timeout,
};
use nix::sys::signal::{Signal, kill};

use crate::services::postgres::{
    as_superuser, create, process_of, query, query_with, servers, software_and_sizes, start,
};

const NUMBERS: &str = "SELECT string_agg(number::text, ' ' ORDER BY number) FROM records";
const NOW: &str = r#"SELECT to_char(now(), 'YYYY-MM-DD"T"HH24:MI:SS.USZ')"#;
const START_TIME: &str = "SELECT pg_postmaster_start_time()";
const TIMELINE: &str = "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)";
const SUBSCRIBE: &str =
    "CREATE SUBSCRIPTION news CONNECTION 'host=elsewhere' PUBLICATION news WITH (connect = false)";
/// More segments than the quarter of the volume in which WAL may wait for the archive.
const OVERFLOW_SEGMENTS: u32 = 20;

#[test]
fn copy_recovers_wal_that_the_lost_primary_never_archived() -> Result<()> {
    let mut cluster = start(3)?;
    let line = format!("service create postgres --name db {}", software_and_sizes(&cluster));
    let refusal = cluster.mezzo(&format!("{line} --set backups=true")).unwrap_err().to_string();
    assert!(refusal.contains("the role 'shop' has no backup storage"), "{refusal}");
    let future = format!("{line} --set restore=old --set restore_time=2999-01-01T00:00Z --dry-run");
    let refusal = cluster.mezzo(&future).unwrap_err().to_string();
    assert!(refusal.contains("is in the future"), "{refusal}");

    let storage = create_with_backups(&cluster, "")?;

    // Only the replica gets these segments.
    let [primary, _] = servers(&cluster)?;
    storage.signal(Signal::SIGSTOP)?;
    for number in 1..=3 {
        insert_and_end_segment(&cluster, number)?;
    }
    cluster.agent_of(&primary)?.power_off()?;
    storage.signal(Signal::SIGCONT)?;

    retry("the new primary", || query(&cluster, "db", NUMBERS))?;
    insert_and_end_segment(&cluster, 4)?;
    let time = query(&cluster, "db", NOW)?;
    insert_and_end_segment(&cluster, 5)?;

    let flags = format!("--set restore=db --set restore_time={time} --set backups=true");
    create(&cluster, "copy", &format!("--set servers=1 {flags}"))?;
    assert_eq!(query(&cluster, "copy", NUMBERS)?, "1 2 3 4\n");
    assert_eq!(&cluster.endpoint("copy", "restored_until")?[..10], &time[..10]);

    // A backup follows the failover, and finds no gap.
    Wait { timeout: scaled_timeout(300), ..Wait::default() }.until("the second backup", || {
        let first = cluster.endpoint("db", "first_backup")?;
        ensure!(cluster.endpoint("db", "last_backup")? != first, "the only backup is {first}");
        Ok(())
    })?;
    assert!(!has_gap(&cluster)?);

    // The copy has written nothing to the repository of its source.
    let keys = keys_below(&storage, "shop/_postgres/db/")?;
    let timeline = format!("/{}", query(&cluster, "copy", TIMELINE)?.trim());
    assert!(!keys.iter().any(|key| key.contains(&timeline)), "{timeline}: {keys:#?}");
    for key in keys.iter().filter(|key| key.contains("/archive/")) {
        assert!(storage.read(key)?.starts_with(b"Salted__"), "{key} is not encrypted");
    }
    Ok(())
}

#[test]
fn outage_of_the_storage_is_reported_and_its_gap_is_closed() -> Result<()> {
    let cluster = start(1)?;
    let storage = create_with_backups(&cluster, "--set servers=1")?;
    let wait = Wait { timeout: scaled_timeout(300), ..Wait::default() };
    let shows = |line: &str, text: &str| {
        wait.until(text, || {
            let answer = cluster.mezzo(line)?;
            ensure!(answer.contains(text), "{answer}");
            Ok(())
        })
    };

    storage.signal(Signal::SIGSTOP)?;
    restart_during_upload(&cluster)?;

    for number in 1..=OVERFLOW_SEGMENTS {
        insert_and_end_segment(&cluster, number)?;
    }
    shows("service status db", "backups: the latest backup failed")?;
    let report = cluster.try_mezzo("status")?;
    assert!(!report.status.success(), "{report:?}");
    assert!(String::from_utf8(report.stdout)?.contains("backup failed: the service db"));
    shows("events db", "OPEN PROBLEM: backup failed")?;

    storage.signal(Signal::SIGCONT)?;
    shows("service status db", "backups: up to date")?;
    assert!(has_gap(&cluster)?);

    create(&cluster, "copy", "--set servers=1 --set restore=db")?;
    assert_eq!(query(&cluster, "copy", NUMBERS)?, query(&cluster, "db", NUMBERS)?);
    Ok(())
}

#[test]
fn backups_follow_the_storage_and_outlive_a_reused_name() -> Result<()> {
    let cluster = start(1)?;
    let flags = "--set servers=1 --set settings=shared_preload_libraries=pg_stat_statements";
    let storage = create_with_backups(&cluster, flags)?;
    query_with(&cluster, "db", &as_superuser(&cluster)?, SUBSCRIBE)?;
    insert_and_end_segment(&cluster, 1)?;
    let refusal = cluster.mezzo("backup storage rm").unwrap_err().to_string();
    assert!(refusal.contains("the backups of the service db would fail"), "{refusal}");

    // The running server moves to another place, over HTTPS.
    let start_time = || query(&cluster, "db", START_TIME);
    let started = start_time()?;
    let first_backup = cluster.endpoint("db", "first_backup")?;
    let command =
        storage.storage_command("new").replace(&storage.endpoint(), &storage.https_endpoint());
    cluster.laptop.script(&format!("{command} --ca-file {}", storage.certificate().display()))?;
    cluster.wait_for("db", |_| {
        cluster.endpoint("db", "first_backup").is_ok_and(|time| time != first_backup)
    })?;
    assert_eq!(start_time()?, started);
    check_no_file_has_the_key(&cluster)?;

    // Services need no app scheduler, although it owns the storage.
    let app_scheduler = cluster.operator().pid("app-scheduler").context("no app scheduler")?;
    kill(app_scheduler, Signal::SIGSTOP)?;
    cluster.mezzo("service delete db --data --wait")?;
    let saved = keys_below(&storage, "new/_postgres/db/")?;
    create(&cluster, "db", "--set servers=1 --set backups=true --set backup_days=1")?;
    let keys = keys_below(&storage, "new/_postgres/db/")?;
    assert!(saved.iter().all(|key| keys.contains(key)), "{saved:#?} {keys:#?}");

    let id = saved[0].split('/').nth(4).context("the key has no stanza")?;
    create(&cluster, "copy", &format!("--set servers=1 --set restore=db/{id}"))?;
    assert_eq!(query(&cluster, "copy", NUMBERS)?, "1\n");
    assert_eq!(query(&cluster, "copy", "SELECT subslotname FROM pg_subscription")?, "None\n");
    kill(app_scheduler, Signal::SIGCONT)?;

    // Without the storage, backups fail, but the database still starts.
    retry("the app scheduler", || cluster.mezzo("backup storage rm --force"))?;
    restart(&cluster)
}

/// Restarts the only server while its upload to the storage hangs.
fn restart_during_upload(cluster: &JoinedServiceCluster) -> Result<()> {
    let [server] = servers(cluster)?;
    insert_and_end_segment(cluster, 0)?;

    // The pause disables pgBackRest's own timeouts, so a stop that awaits the upload never ends.
    retry("the upload", || {
        Ok(kill(process_of(cluster, &server, "pgbackrest archive-push")?, Signal::SIGSTOP)?)
    })?;
    restart(cluster)
}

/// Restarts the only server, and waits until it answers again.
fn restart(cluster: &JoinedServiceCluster) -> Result<()> {
    let started = query(cluster, "db", START_TIME)?;
    cluster.mezzo("service node restart db server")?;
    retry("the restart", || {
        ensure!(query(cluster, "db", START_TIME)? != started, "the server has not yet stopped");
        Ok(())
    })
}

/// Gives the role a storage, and creates the service `db` with the empty table `records`.
fn create_with_backups(cluster: &JoinedServiceCluster, flags: &str) -> Result<S3Server> {
    let storage = cluster.start_storage()?;
    cluster.laptop.script(&storage.storage_command("shop"))?;

    let status = create(cluster, "db", &format!("--set backups=true {flags}"))?;
    assert_eq!(status["backups"]["state"], "good");
    query(cluster, "db", "CREATE TABLE records (number int)")?;
    Ok(storage)
}

fn insert_and_end_segment(cluster: &JoinedServiceCluster, number: u32) -> Result<()> {
    query(cluster, "db", &format!("INSERT INTO records VALUES ({number})"))?;
    query_with(cluster, "db", &as_superuser(cluster)?, "SELECT pg_switch_wal()").map(drop)
}

fn has_gap(cluster: &JoinedServiceCluster) -> Result<bool> {
    let warnings = String::from_utf8(cluster.try_mezzo("service endpoints db")?.stderr)?;
    Ok(warnings.contains("the archive of WAL has gaps"))
}

fn keys_below(storage: &S3Server, prefix: &str) -> Result<Vec<String>> {
    let keys = storage.objects()?.into_iter().map(|object| object.key);
    Ok(keys.filter(|key| key.starts_with(prefix)).collect())
}

/// Searches the sandboxes, logs and volumes, which include the statements of `pg_stat_statements`.
fn check_no_file_has_the_key(cluster: &JoinedServiceCluster) -> Result<()> {
    // A hook sends the storage to a server in Base64, beginning with `declare -x STORAGE`.
    let patterns = ["-e", S3Server::SECRET_KEY, "-e", "ZGVjbGFyZSAteCBTVE9SQUdF"];
    let mut grep = Command::new("grep");
    grep.args(["--recursive", "--files-with-matches", "--devices=skip"]).args(patterns);
    let found = output(grep.arg(cluster.agents[0].agent_work_dir()))?;
    ensure!(found.stdout.is_empty(), "{}", String::from_utf8_lossy(&found.stdout));
    Ok(())
}
