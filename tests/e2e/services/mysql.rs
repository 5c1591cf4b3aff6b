//! The package `mysql`, with PyMySQL as the client.
//!
//! The suite runs 8.4.2 from conda-forge, and no upgrades.
//!
//! # Behaviour of the package
//! - A member stops only if all other servers are online. The primary hands its role over first. A
//!   single server needs a minute to stop while clients write.
//! - A new server replays a peer's binary logs. If logs are missing, it clones the peer and
//!   restarts once.
//! - Without a majority, the plan `recover` waits for all servers, and starts the group on a server
//!   that has all transactions.
//! - Servers encrypt their traffic with self-signed certificates, which they do not verify.
//! - restic uploads backups to `PREFIX/_mysql/NAME`. Agents download it only for x86-64; other
//!   machines need it in `path`. A restore checks the files and the GTID set, and starts a new
//!   group.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{ServiceTestbed, installed, output};

fn software(path: &str) -> Result<PathBuf> {
    let install = Path::new(env!("CARGO_MANIFEST_DIR")).join("services/mysql_install.sh");
    Ok(installed("mysql", &install)?.join(path))
}

/// Copies MySQL out of the target directory, to which the servers' user may have no access. Returns
/// the directory of the programs.
pub(super) fn copy_server(cluster: &impl ServiceTestbed) -> Result<PathBuf> {
    let mut copy = Command::new("cp");
    let result = output(copy.arg("--archive").arg(software("server")?).arg(cluster.directory()))?;
    ensure!(result.status.success(), "{result:?}");
    Ok(cluster.directory().join("server/bin"))
}

mod suite {
    use std::process::Command;

    use anyhow::{Context, Result, ensure};
    use mezzo_tests_harness::{
        JoinedServiceCluster, ServiceCluster, ServiceOptions, ServiceTestbed, output,
    };

    use super::{copy_server, software};
    use crate::services::ledger::Ledger;
    use crate::services::{faults, nodes, run_on_schedule, waits_because};

    const RECORDS: &str = "SELECT number FROM app.records ORDER BY number";

    fn start(agents: usize, packages: Vec<&'static str>) -> Result<ServiceCluster> {
        let options = ServiceOptions { agents, packages, ..Default::default() };
        let cluster = ServiceCluster::start(ServiceOptions { separate_hosts: true, ..options })?;
        copy_server(&cluster)?;
        Ok(cluster)
    }

    fn create(cluster: &ServiceCluster, name: &str, flags: &str) -> Result<()> {
        let path = cluster.master.directory().join("server/bin");
        cluster.create("mysql", name, &format!("--set path={} {flags}", path.display())).map(drop)
    }

    fn create_and_write(cluster: &ServiceCluster, flags: &str) -> Result<Ledger> {
        create(cluster, "db", flags)?;
        Ledger::start(cluster, "db", &software("bin/python")?, "mysql_client.py")
    }

    /// Runs `sql` as root on the newest member.
    fn query(cluster: &impl ServiceTestbed, service: &str, sql: &str) -> Result<String> {
        query_as(cluster, service, "root", &cluster.endpoint(service, "root_password")?, sql)
    }

    fn query_as(
        cluster: &impl ServiceTestbed,
        service: &str,
        user: &str,
        password: &str,
        sql: &str,
    ) -> Result<String> {
        let addresses = cluster.endpoint(service, "addresses")?;
        let newest = addresses.rsplit(',').next().and_then(|member| member.split_once(':'));
        let (host, port) = newest.context("no member")?;
        let mut command = Command::new(software("server/bin/mysql")?);
        command.args(["--no-defaults", "-N", "-u", user, "-h", host, "-P", port, "-e", sql]);
        command.env("MYSQL_PWD", password);
        let result = cluster.as_client(|| output(&mut command))?;
        ensure!(result.status.success(), "{sql}: {result:?}");
        Ok(String::from_utf8(result.stdout)?)
    }

    #[test]
    fn operations_keep_commits() -> Result<()> {
        let mut cluster = start(5, Vec::new())?;
        let mut ledger = create_and_write(&cluster, "--set servers=1")?;
        ledger.operate(&cluster, "node restart db server")?;
        ledger.operate(&cluster, "update db --set servers=3")?;
        ledger.operate(&cluster, "update db --set port=3307")?;

        ledger.operate(&cluster, "node stop db server-1")?;
        cluster.mezzo("service node remove db server-0")?;
        cluster.wait_for("db", |status| waits_because(status, "server-1 is not online"))?;
        ledger.operate(&cluster, "node start db server-1")?;
        let servers = nodes(&cluster.status("db")?, "server");
        assert_eq!(servers.len(), 2);

        // One of two members is no majority, so only the operator can make the survivor continue.
        let lost = servers.iter().find(|node| node["leader"] != true).context("no secondary")?;
        let name = lost["name"].as_str().context("no name")?;
        cluster.destroy_agent(lost)?;
        cluster
            .wait_for("db", |status| waits_because(status, &format!("{name} does not answer")))?;
        ledger.operate(&cluster, &format!("node replace db {name} --force --delete-data"))?;
        ledger.verify(&cluster)
    }

    #[test]
    fn faults_keep_commits() -> Result<()> {
        let mut cluster = start(5, Vec::new())?;
        let mut ledger = create_and_write(&cluster, "--set servers=3")?;
        faults::survive_all(&mut cluster, &mut ledger, "server", "max_connections=60")?;
        ledger.verify(&cluster)
    }

    #[test]
    fn accepts_the_old_password_until_it_is_retired() -> Result<()> {
        let cluster = start(1, Vec::new())?;
        let mut ledger = create_and_write(&cluster, "--set servers=2")?;
        let warning = String::from_utf8(cluster.try_mezzo("service endpoints db")?.stderr)?;
        assert!(warning.contains("the port of `primary` changes"), "{warning}");

        for (user, parameter) in [("app", "password"), ("root", "root_password")] {
            let log_in = |password: &str| query_as(&cluster, "db", user, password, RECORDS);
            let old = cluster.endpoint("db", parameter)?;
            ledger.operate(&cluster, &format!("update db --generate {parameter}"))?;
            let new = cluster.endpoint("db", parameter)?;
            log_in(&new)?;
            log_in(&old)?;

            ledger.operate(&cluster, &format!("update db --retire {parameter}"))?;
            assert!(log_in(&old).unwrap_err().to_string().contains("Access denied"));
            log_in(&new)?;
        }
        ledger.verify(&cluster)
    }

    #[test]
    fn restores_a_scheduled_backup_from_hdfs() -> Result<()> {
        let cluster = start(2, vec!["zookeeper", "hdfs"])?;
        let small = "--set journalnodes=1 --set datanodes=1 --set replication=1";
        cluster.create("hdfs", "files", small)?;
        let flags = "--set servers=2 --set hdfs=files";
        let mut ledger = create_and_write(&cluster, flags)?;
        cluster.wait_for("db", |_| {
            query(&cluster, "db", RECORDS).is_ok_and(|rows| !rows.is_empty())
        })?;

        let saved = query(&cluster, "db", RECORDS)?;
        let old = cluster.endpoint("db", "password")?;
        ledger.operate(&cluster, "update db --generate password")?;
        run_on_schedule(&cluster, "db", "backup")?;
        let url = cluster.endpoint("db", "last_backup")?;
        ledger.verify(&cluster)?;
        cluster.mezzo("service delete db --data")?;

        // A backup has no binary logs, so the second member must clone the first member.
        create(&cluster, "copy", &format!("{flags} --set restore={url}"))?;
        let restored = query(&cluster, "copy", RECORDS)?;
        assert!(restored.starts_with(&saved), "saved {saved:?}, restored {restored:?}");
        assert!(query_as(&cluster, "copy", "app", &old, RECORDS).is_err());
        Ok(())
    }

    #[test]
    fn restores_a_backup_from_the_storage_of_the_role() -> Result<()> {
        let cluster = JoinedServiceCluster::start(1, &["mysql"])?;
        let storage = cluster.start_storage()?;
        cluster.laptop.script(&storage.storage_command("shop"))?;

        let path = copy_server(&cluster)?;
        let mirror = cluster.mirror.url();
        let create = |name: &str, flags: &str| {
            cluster.mezzo(&format!(
                "service create mysql --name {name} --profile dev --set runtime=host \
                 --set path={} --set mirror={mirror} {flags}",
                path.display()
            ))?;
            cluster.wait_until_ready(name)
        };

        assert_eq!(create("db", "--set backups=true")?["backups"]["state"], "good");
        query(&cluster, "db", "CREATE TABLE app.records (number INT PRIMARY KEY) SELECT 1 number")?;
        cluster.mezzo("service run db backup --wait")?;
        let time = cluster.endpoint("db", "last_backup")?;
        cluster.mezzo("service delete db --data --wait")?;

        // The backups of an empty service with the same name neither replace nor hide that backup.
        create("db", "--set backups=true")?;
        let objects = storage.objects()?;
        create("copy", &format!("--set restore=db --set restore_before={time}"))?;
        assert_eq!(query(&cluster, "copy", RECORDS)?, "1\n");
        assert_eq!(storage.objects()?, objects);
        Ok(())
    }
}
