//! Access after a restore of the masters.

use std::fs;

use anyhow::{Result, ensure};
use mezzo_enrollment::Holder;
use mezzo_tests_harness::{JoinedCluster, eventually, retry};

use super::lockout::REMOVED;
use super::{ADMIN, Curl, assert_contains, deploy, directory, url};

/// Follows `docs/operate/restore.md`. The archive of keys is older than all users, so
/// only the surviving agent knows of the removals.
#[test]
fn restore_from_the_archive_of_keys_readmits_no_one() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    cluster.first.script("tar -czf mezzo-keys.tar.gz etc")?;
    let survivor = cluster.add_agent()?;
    let task = deploy(&cluster.first, "web")?;
    let mut removed = cluster.add_agent()?;
    let ann = cluster.add_user("ann", ADMIN)?;
    let bob = cluster.add_user("bob", ADMIN)?;
    ann.run(&["logins", "create", "deploy", "--role", "shop"])?;
    let token = cluster.user_token("bob", &[])?;
    cluster.first.script("mezzo log backup backup")?;

    // The backup lacks these changes.
    let newer_laptop = cluster.machine()?;
    newer_laptop.run(&["login", &token])?;
    let newer_agent = cluster.add_agent()?;
    let thief = cluster.machine()?;
    let first = &mut cluster.first;
    first.remove_member(&removed)?;
    assert_contains(&first.error_of(&["users", "rm", "ann"])?, "the CI logins of ann end: deploy");
    first.run(&["users", "rm", "ann", "--force"])?;
    let stored = directory(&survivor, Holder::Agent)?;
    eventually("the survivor's roster", || stored.roster().ok()?.cutoffs.remove("ann"))?;
    let tasks = survivor.inits();

    first.kill();
    let work_dir = first.master_work_dir();
    fs::remove_dir_all(&work_dir)?;
    let report = first.script(&format!(
        "rm -r etc contexts.yaml; tar -xzf mezzo-keys.tar.gz; \
         mezzo log restore backup --work-dir {work_dir:?}"
    ))?;
    assert_contains(&report, "mezzo users rm ann");
    assert_contains(&report, &format!("mezzo cluster rm {}", removed.ip()));

    // Users wait while the machines that know of the removals are out of reach.
    for agent in [&survivor, &newer_agent, &removed] {
        agent.disconnect()?;
    }
    first.launch(&["cluster", "init"])?;
    let version = url(first, "5050/version");
    let as_ann = Curl::with_certificate(&ann, Holder::User)?;
    eventually("the hold", || as_ann.run(&[&version]).contains("just restored").then_some(()))?;

    for agent in [&survivor, &newer_agent, &removed] {
        agent.reconnect()?;
    }
    first.wait_until_ready()?;
    as_ann.wait_for("401", &version)?;
    retry("the access of the remaining user", || bob.run(&["ps"]))?;
    assert_contains(&as_ann.run(&[&version]), REMOVED);
    Curl::with_certificate(&removed, Holder::Agent)?.wait_for("401", &version)?;
    assert_contains(&newer_laptop.error_of(&["ps"])?, "a backup that lacks this login");
    assert_contains(&thief.error_of(&["login", &token])?, "before a restore");
    assert_eq!(first.rows(&["logins", "ls"])?.len(), 1);

    let as_newer_agent = Curl::with_certificate(&newer_agent, Holder::Agent)?;
    as_newer_agent.wait_for("200", &version)?;
    first.run(&["cluster", "rm", "--force", &newer_agent.ip().to_string()])?;
    as_newer_agent.wait_for("401", &version)?;

    // The survivor keeps its task, and serves new logins.
    newer_laptop.run(&["login", &cluster.user_token("bob", &[])?])?;
    retry("a command in the task", || newer_laptop.run(&["exec", &task, "true"]))?;
    assert_eq!(survivor.inits(), tasks);

    // A removed agent gets its own revocation, unless it loses its connection first.
    removed.kill();
    let own = directory(&removed, Holder::Agent)?;
    fs::copy(stored.path().join("roster.json"), own.path().join("roster.json"))?;
    let reset = removed.mezzo(&["cluster", "reset", "--yes"])?;
    let errors = String::from_utf8(reset.stderr)?;
    ensure!(reset.status.success() && !errors.contains("ERROR"), "{errors}");
    Ok(())
}

#[test]
fn operator_admits_the_users_after_the_loss_of_all_machines() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let ann = cluster.add_user("ann", ADMIN)?;
    let bob = cluster.add_user("bob", ADMIN)?;
    let first = &mut cluster.first;
    first.script("tar -czf mezzo-keys.tar.gz etc; mezzo log backup backup")?;
    first.run(&["users", "rm", "ann"])?;

    first.kill();
    let work_dir = first.master_work_dir();
    fs::remove_dir_all(&work_dir)?;
    let report = first.script(&format!(
        "rm -r etc contexts.yaml; tar -xzf mezzo-keys.tar.gz; \
         mezzo log restore backup --work-dir {work_dir:?}"
    ))?;
    assert_contains(&report, "mezzo users admit");
    first.start(&["cluster", "init"])?;

    // A machine that joins now knows no more than the backup.
    let _replacement = cluster.add_agent()?;
    let first = &cluster.first;
    let version = url(first, "5050/version");
    let as_ann = Curl::with_certificate(&ann, Holder::User)?;
    assert_contains(&as_ann.run(&[&version]), "mezzo users admit");

    first.run(&["users", "rm", "ann"])?;
    first.run(&["users", "admit"])?;
    retry("the access of the remaining user", || bob.run(&["ps"]))?;
    assert_contains(&as_ann.run(&[&version]), REMOVED);
    Ok(())
}
