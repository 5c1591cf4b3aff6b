//! The backup of the masters' state.

use std::fs;
use std::os::unix::fs::MetadataExt;

use anyhow::{Context, Result};
use mezzo_tests_harness::{BackupTools, JoinedCluster, Machine, S3Server, retry};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::fixture::{Fixture, SMALL_LEDGERS};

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
fn state_reaches_the_bucket_and_returns_with_only_the_password() -> Result<()> {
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

    // All masters lose their state and their keys, and a machine outside the cluster fetches both.
    master.stop()?;
    fs::remove_dir_all(master.master_work_dir())?;
    master.script("rm -r etc contexts.yaml")?;
    assert_contains(&format!("{:#}", spare.script(&set).unwrap_err()), "pass --password-file");
    fs::write(spare.directory().join("password"), password)?;
    spare
        .script(&format!("{set} --password-file password; mezzo backup masters download state"))?;
    assert_eq!(spare.object(&["backup", "masters", "storage", "show"])?["keep"], "1");
    assert_eq!(spare.directory().join("state.keys").metadata()?.mode() & 0o777, 0o600);

    let file = spare.directory().join("state");
    let work_dir = master.master_work_dir();
    let report = master.script(&format!("mezzo log restore {file:?} --work-dir {work_dir:?}"))?;
    assert_contains(&report, &master.ip().to_string());
    let spare_dir = spare.master_work_dir();
    spare.script(&format!("mezzo log restore state --work-dir {spare_dir:?}"))?;
    let refusal = format!("{:#}", spare.start(&["cluster", "init"]).unwrap_err());
    assert_contains(&refusal, "give this machine that address");

    assert!(!master.start(&["cluster", "init"])?.contains("mezzo login"), "`admin` is added again");
    assert_contains(&retry("the restored apps", || master.run(&["app", "ls"]))?, "kept");
    Ok(())
}

/// The backup comes from a master that has joined, and whose token is used up.
#[test]
fn project_returns_after_the_loss_of_all_machines_without_an_adoption() -> Result<()> {
    Fixture::with(1, |fixture| {
        fixture.set_storage()?;
        fixture.deploy(SMALL_LEDGERS)?;
        fixture.run("app backup books --wait")?;

        let mut master = fixture.cluster.add_master()?;
        supply(&mut master, &BackupTools::install()?);
        let set = fixture.s3.storage_command("masters");
        let set = set.replace("backup storage", "backup masters storage");
        master.script(&format!("{set} > password"))?;

        let mut agent = fixture.agents.remove(0);
        agent.power_off()?;
        fixture.cluster.first.power_off()?;
        master.kill();
        let work_dir = master.master_work_dir();
        master.script(&format!(
            "rm -rf etc contexts.yaml {work_dir:?}; {set} --password-file password; \
             mezzo backup masters download state; mezzo log restore state --work-dir {work_dir:?}"
        ))?;
        master.start(&["cluster", "init"])?;
        master.run(&["users", "admit"])?;
        fixture.cluster.first = master;

        let machine = fixture.cluster.machine()?;
        fixture.add_agent(machine)?;
        let operator = fixture.operator();
        let adoption = ["app", "adopt", "/shop/books", "--dry-run"];
        let plan = retry("the plan", || operator.run(&adoption))?;
        for service in SMALL_LEDGERS {
            assert_contains(&plan, &format!("/shop/books/{service}: end the hold"));
        }

        operator.run(&["mark-agent-gone", &agent.ip().to_string(), "--delete-data"])?;
        let refusal = retry("the end of the holds", || operator.error_of(&adoption))?;
        assert_contains(&refusal, "is not held");
        operator.run(&["app", "restore", "/shop/books", "--role", "shop", "--wait"])?;
        fixture.ledgers("books", SMALL_LEDGERS).map(drop)
    })
}
