//! A restore of the masters changes nothing for running tasks.

use std::fs;

use anyhow::{Result, ensure};
use mezzo_tests_harness::retry;
use serde_json::json;

use crate::cluster_network::testbed::{FAR, NEAR, SERVER, Testbed};

const ALIAS: &str = "my_late";
const VIP: &str = "shoplate.marathon.l4lb.thisdcos.directory:5432";
const SET_POLICY: &str = "cluster network set --default-policy own-role";

#[test]
fn tasks_keep_backends_names_and_filters_that_the_backup_lacks() -> Result<()> {
    Testbed::with_two_agents(|bed| {
        bed.admit_all_roles()?;
        bed.serve("web", FAR, "")?;
        let backup = bed.cluster.first.directory().join("backup").display().to_string();
        bed.cluster.first.run(&["log", "backup", &backup])?;

        bed.operate(SET_POLICY)?;
        bed.run("app update web -e PAGE=second --wait")?;
        create_late_app(bed)?;
        let in_image = format!("--image {}", bed.busybox);
        let client = bed.client("shop", NEAR, &in_image)?;
        let stranger = bed.client("other", NEAR, &in_image)?;
        for (location, page) in [("web", "second"), (ALIAS, "late"), (VIP, "late")] {
            client.wait_for_page(location, page)?;
        }
        let address = client.resolve("web.shop.mezzo.internal")?.concat();

        client.load("web", || {
            client.load(VIP, || {
                // The servers' agent returns last, so the masters first know only its old task.
                bed.agents[FAR].kill();
                restore_master(bed, &backup)?;
                wait_for_warnings(bed, 1)?;
                ensure!(client.page("web")? == "second");

                bed.agents[FAR].start_again()?;
                wait_for_warnings(bed, 2)?;
                retry("the names of the held app", || {
                    client.page("late-0.late.shop.mezzo.internal").map(drop)
                })
            })
        })?;
        stranger.check_is_dropped(&address)?;

        bed.agents[NEAR].kill();
        bed.agents[NEAR].start_again()?;
        wait_for_warnings(bed, 2)?;
        for location in [ALIAS, VIP] {
            ensure!(client.page(location)? == "late");
        }

        bed.operate(SET_POLICY)?;
        wait_for_warnings(bed, 0)?;
        bed.run("app rm late")?;
        retry("the end of the alias", || {
            let answer = client.run(&format!("nslookup {ALIAS}.shop.mezzo.internal || true"))?;
            ensure!(answer.contains("NXDOMAIN"), "{answer}");
            Ok(())
        })
    })
}

fn create_late_app(bed: &Testbed) -> Result<()> {
    let mapping = json!({"containerPort": 80, "labels": {"VIP_0": "/shop/late:5432"}});
    let definition = json!({
        "id": "late",
        "cmd": SERVER[2],
        "env": {"PAGE": "late"},
        "cpus": 0.1,
        "mem": 32,
        "constraints": [["hostname", "IS", bed.agents[FAR].ip().to_string()]],
        "networks": [{"mode": "container"}],
        "container": {"type": "MESOS", "docker": {"image": bed.busybox}, "portMappings": [mapping]},
        "mezzo": {"aliases": [ALIAS]},
    });
    let apply = ["app", "apply", "-f", "-", "--wait"];
    bed.laptop.run_with_input(&apply, &definition.to_string()).map(drop)
}

fn restore_master(bed: &mut Testbed, backup: &str) -> Result<()> {
    let master = &mut bed.cluster.first;
    master.kill();
    fs::remove_dir_all(master.master_work_dir())?;
    let work_dir = format!("--work-dir={}", master.master_work_dir().display());
    master.run(&["log", "restore", backup, &work_dir])?;
    master.start(&["cluster", "init"])?;
    Ok(())
}

/// Waits until `count` machines tell the operator to set the default policy again.
fn wait_for_warnings(bed: &Testbed, count: usize) -> Result<()> {
    retry(&format!("{count} warnings about the default policy"), || {
        let table = bed.operate("cluster network")?;
        ensure!(table.matches(SET_POLICY).count() == count, "{table}");
        Ok(())
    })
}
