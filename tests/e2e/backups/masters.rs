//! The backup of the masters' state.

use std::fs;
use std::os::unix::fs::MetadataExt;

use anyhow::{Context, Result};
use mezzo_tests_harness::{BackupTools, JoinedCluster, Machine, S3Server, retry};
use nix::sys::signal::Signal;
use serde_json::Value;

const RUN: [&str; 3] = ["backup", "masters", "run"];

fn supply(machine: &mut Machine, tools: &BackupTools) {
    let cache = machine.directory().join("cache");
    machine.set_variable("MEZZO_BACKUP_CACHE_DIR", &cache.to_string_lossy());
    machine.set_variable("MEZZO_RESTIC", &tools.restic_package().to_string_lossy());
}

/// Returns the level and the message with which `mezzo status` judges the backup.
fn verdict(machine: &Machine) -> Result<String> {
    retry("the finding of the masters' state", || {
        let output = machine.mezzo(&["status", "--output=json"])?;
        let findings: Vec<Value> = serde_json::from_slice(&output.stdout)?;
        let finding = findings.iter().find(|finding| finding["check"] == "state");
        let finding = finding.context("the report lacks the check")?;
        Ok(format!("{} {}", finding["level"], finding["message"]).replace('"', ""))
    })
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{text}");
}

#[test]
fn state_reaches_the_bucket_and_returns_with_only_the_password_and_the_keys() -> Result<()> {
    let tools = BackupTools::install()?;
    let mut cluster = JoinedCluster::init(&[])?;
    let mut spare = cluster.machine()?;
    let developer = cluster.add_user("ann", &["--role", "shop"])?;
    let s3 = S3Server::start_on(&tools, &spare)?;
    let set = s3.storage_command("masters").replace("backup storage", "backup masters storage");
    supply(&mut spare, &tools);
    supply(&mut cluster.first, &tools);
    let master = &mut cluster.first;
    assert_contains(&verdict(master)?, "warning the masters' state has no backup");

    master.run(&["app", "create", "kept", "--instances=0", "--", "true"])?;
    let wrong_key = set.replace(S3Server::SECRET_KEY, "wrong-secret-key");
    assert_eq!(master.script(&format!("! {{ {wrong_key}; }}"))?, "", "no password is in use yet");
    let password = master.script(&set)?;
    assert_contains(&verdict(master)?, "ok the masters' state is backed up");
    let settings = master.config_dir().join("masters-backup.json");
    assert_eq!(settings.metadata()?.mode() & 0o777, 0o600);
    assert_eq!(master.script(&set)?, "", "a second command should keep the password");

    master.script(&format!("{set} --keep 1"))?;
    master.run(&RUN)?;
    master.run(&RUN)?;
    assert_eq!(master.rows(&["backup", "masters", "ls"])?.len(), 1);
    assert_contains(&verdict(master)?, "ok the masters' state is backed up");
    let report = developer.mezzo(&["status"])?;
    assert!(!String::from_utf8(report.stdout)?.contains("masters' state"));

    // A failure is reported, and the scheduler remembers that.
    let good = fs::read_to_string(&settings)?;
    fs::write(&settings, good.replace(password.trim(), "wrong"))?;
    assert_contains(&master.error_of(&RUN)?, "the password does not open");
    master.restart_daemon("app-scheduler", Signal::SIGKILL)?;
    assert_contains(&verdict(master)?, "warning the latest backup");

    // All masters lose their state, and a machine outside the cluster fetches it.
    master.stop()?;
    fs::remove_dir_all(master.master_work_dir())?;
    fs::remove_file(master.directory().join("contexts.yaml"))?;
    assert_contains(&format!("{:#}", spare.script(&set).unwrap_err()), "pass --password-file");
    fs::write(spare.directory().join("password"), password)?;
    spare
        .script(&format!("{set} --password-file password; mezzo backup masters download state"))?;

    let file = spare.directory().join("state");
    let work_dir = master.master_work_dir();
    master.script(&format!("mezzo log restore {file:?} --work-dir {work_dir:?}"))?;
    master.start_again()?;
    assert_contains(&retry("the restored apps", || master.run(&["app", "ls"]))?, "kept");
    Ok(())
}
