//! Changes of a running service.

use anyhow::{Result, ensure};
use mezzo_tests_harness::{ServiceTestbed, retry};

use crate::enrollment::assert_contains;
use crate::services::postgres::{
    UNCONFIRMED, as_superuser, create_and_write, query, query_with, servers, start,
};
use crate::services::{faults, nodes, text, waits_because};

#[test]
fn single_server_grows_to_three_and_back() -> Result<()> {
    let cluster = start(3)?;
    let mut ledger = create_and_write(&cluster, "--set servers=1")?;
    assert_eq!(nodes(&cluster.status("db")?, "etcd").len(), 0);

    let refusal = cluster.mezzo("service update db --set version=18").unwrap_err();
    assert_contains(&refusal.to_string(), "pg_dump");

    // The only server must not stop for a setting with which it could not start.
    let [before] = servers(&cluster)?;
    cluster.mezzo("service update db --set settings=work_men=8MB")?;
    let status = cluster.wait_for("db", |status| waits_because(status, "work_men"))?;
    assert_eq!(nodes(&status, "server")[0]["task"], before["task"]);

    let buffers = query(&cluster, "db", "SHOW shared_buffers")?;
    let changes = "--set settings=work_mem=8MB --set memory=512 --set disk=1536";
    ledger.operate(&cluster, &format!("update db {changes}"))?;
    assert_eq!(query(&cluster, "db", "SHOW work_mem")?, "8MB\n");
    assert_ne!(query(&cluster, "db", "SHOW shared_buffers")?, buffers);

    ledger.operate(&cluster, "update db --set servers=3")?;
    assert_eq!(nodes(&cluster.status("db")?, "etcd").len(), 3);

    // With three servers, the primary never confirms a commit that has only one copy.
    let [_, second, third] = servers(&cluster)?;
    let replicas = format!("{} {}", text(&second["name"]), text(&third["name"]));
    cluster.mezzo(&format!("service node stop db {replicas} --force --wait"))?;
    let error = query(&cluster, "db", "CREATE TABLE alone ()").unwrap_err();
    assert_contains(&error.to_string(), UNCONFIRMED);
    ledger.operate(&cluster, &format!("node start db {replicas}"))?;

    let [primary, _, _] = servers(&cluster)?;
    ledger.operate(&cluster, &format!("node remove db {}", text(&primary["name"])))?;
    ledger.operate(&cluster, "update db --set servers=1")?;
    let status = cluster.status("db")?;
    assert_eq!((nodes(&status, "server").len(), nodes(&status, "etcd").len()), (1, 0));
    ledger.verify(&cluster)
}

#[test]
fn replacements_wait_at_gates_and_keep_commits() -> Result<()> {
    let cluster = start(4)?;
    let mut ledger = create_and_write(&cluster, "")?;

    // Two of three members are the least that etcd needs.
    ledger.operate(&cluster, "node stop db etcd-1")?;
    cluster.mezzo("service node replace db etcd-0")?;
    cluster.wait_for("db", |status| waits_because(status, "etcd-1 is down"))?;
    ledger.operate(&cluster, "node start db etcd-1")?;
    for member in ["etcd-1", "etcd-2"] {
        ledger.operate(&cluster, &format!("node replace db {member}"))?;
    }

    // The primary has the only current copy while its replica is stopped.
    let [primary, replica] = servers(&cluster)?.map(|server| text(&server["name"]).to_owned());
    ledger.operate(&cluster, &format!("node stop db {replica}"))?;
    cluster.mezzo(&format!("service node replace db {primary}"))?;
    cluster.wait_for("db", |status| waits_because(status, "no other suitable node"))?;
    ledger.operate(&cluster, &format!("node start db {replica}"))?;

    // The failover needs the new members of etcd, and the new server's copy.
    let [successor, _] = servers(&cluster)?;
    assert_eq!(successor["name"], replica);
    faults::partition_leader(&cluster, &mut ledger, "server")?;
    ledger.verify(&cluster)
}

#[test]
fn replica_that_has_missed_too_much_is_copied_again() -> Result<()> {
    let cluster = start(3)?;
    let mut ledger = create_and_write(&cluster, "")?;
    let [_, replica] = servers(&cluster)?;
    let replica = text(&replica["name"]);
    ledger.operate(&cluster, &format!("node stop db {replica}"))?;

    // The primary gives the replica's WAL up before that WAL fills the volume.
    let superuser = as_superuser(&cluster)?;
    let run = |sql| query_with(&cluster, "db", &superuser, sql);
    let newest_file = run("SELECT pg_walfile_name(pg_current_wal_lsn())")?;
    retry("the removal of the replica's WAL", || {
        run("SELECT pg_switch_wal()")?;
        run("CHECKPOINT")?;
        let files = run("SELECT name FROM pg_ls_waldir()")?;
        ensure!(!files.contains(&newest_file), "the primary has the files {files}");
        Ok(())
    })?;

    ledger.operate(&cluster, &format!("node start db {replica}"))?;

    // After the switchover, the client reads the new copy.
    let [primary, _] = servers(&cluster)?;
    ledger.operate(&cluster, &format!("node stop db {}", text(&primary["name"])))?;
    ledger.verify(&cluster)
}
