//! `mezzo events` in a joined cluster.

use std::fs;
use std::io::{BufRead, BufReader};

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, retry};

use super::Fixture;
use crate::enrollment::assert_contains;
use crate::https::words;

const PACKAGE: &str = "
name: db
nodes: {main: {count: 1, resources: {cpus: 0.1, mem: 64, volume: 64, hook_mem: 32}, run: exec sleep 3600}}
plans: {backup: {phases: [{any: main, run: fail sesame}]}}
";

fn wait_for_event(user: &Machine, name: &str, text: &str) -> Result<String> {
    retry(text, || {
        let table = user.run(&["events", name, "--since", "1h"])?;
        ensure!(table.contains(text), "{table}");
        Ok(table)
    })
}

#[test]
fn developer_reads_and_follows_the_events_of_both_schedulers() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let _agent = cluster.add_agent()?;
    let ann = cluster.add_user("ann", &["--role", "shop"])?;
    let bob = cluster.add_user("bob", &["--role", "blog"])?;
    cluster.first.wait_for_user("bob")?;

    let package = cluster.first.directory().join("db");
    fs::create_dir(&package)?;
    fs::write(package.join("package.yaml"), PACKAGE)?;
    fs::write(package.join("software.lock"), "")?;
    let flags = "--set role=shop --set runtime=host --wait";
    cluster.first.run(&words(&format!("service create {} {flags}", package.display())))?;

    ann.run(&words("service run db backup"))?;
    ann.run(&words("job create report --retries 0 -- false"))?;
    let of_service = wait_for_event(&ann, "db", "OPEN PROBLEM: backup failed")?;
    assert!(!of_service.contains("sesame") && !of_service.contains("report"), "{of_service}");
    wait_for_event(&ann, "report", "next: mezzo job logs /shop/report --run 1")?;

    let rows = ann.rows(&["events", "shop"])?;
    let own = rows.iter().filter(|row| row["author"] == "ann").map(|row| &row["summary"]);
    assert_eq!(Vec::from_iter(own), ["backup started", "created"]);
    assert!(bob.rows(&["events"])?.is_empty());
    assert_contains(&cluster.first.log(), r#"changed="/shop/report""#);

    // The problem and its reader outlast the leader.
    let mut follower = ann.spawn(&words("events report --problems --follow"))?;
    let mut lines = BufReader::new(follower.stdout.take().context("no pipe")?).lines();
    assert_contains(&lines.next().context("no problem")??, "run 1 failed");
    cluster.first.stop()?;
    cluster.first.start_again()?;

    retry("the removal", || ann.run(&words("job rm report")))?;
    let end = lines.next().context("no end")??;
    follower.kill()?;
    follower.wait()?;
    assert_contains(&end, "resolved: removed");
    Ok(())
}

#[test]
fn only_a_stop_that_ends_with_sigkill_is_an_event() {
    let fixture = Fixture::start();
    for (name, script) in [("deaf", "trap '' TERM"), ("polite", "true")] {
        let flags = format!("app create {name} --grace 1s --wait -- sh -c");
        fixture.mezzo(&[words(&flags), vec![&format!("{script}; exec sleep 600")]].concat());
        fixture.mezzo(&["app", "scale", name, "0", "--wait"]);
    }

    let of_deaf = fixture.mezzo(&["events", "deaf"]);
    assert!(of_deaf.contains("an instance got SIGKILL"), "{of_deaf}");
    assert!(!fixture.mezzo(&["events", "polite"]).contains("SIGKILL"));
}
