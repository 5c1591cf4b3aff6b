//! A developer recovers an app whose volume is on a lost machine.

use anyhow::{Result, ensure};
use mezzo_tests_harness::{JoinedCluster, eventually, retry};

#[test]
fn replaced_instance_starts_empty_and_its_files_outlast_the_return_of_the_machine() -> Result<()> {
    let timeouts = [
        ("MEZZO_MASTER_AGENT_PING_TIMEOUT", "2secs"),
        ("MEZZO_MASTER_MAX_AGENT_PING_TIMEOUTS", "3"),
    ];
    let mut cluster = JoinedCluster::init_with(&[], &timeouts)?;
    let mut lost = cluster.add_agent()?;
    let ann = cluster.add_user("ann", &["--role", "shop"])?;
    let run = |line: &str| ann.run(&Vec::from_iter(line.split(' ')));
    let wait_for = |line: &str, text: &str| {
        retry(line, || {
            let output = run(line)?;
            ensure!(output.contains(text), "{text}:\n{output}");
            Ok(())
        })
    };

    retry("the app scheduler", || run("app ls"))?;
    run("app create db --persistent-volume data:10M --wait -- sleep 1000")?;
    run("exec db -- touch data/orders")?;
    let mut volumes = std::fs::read_dir(lost.directory().join("agent/volumes/roles/shop"))?;
    let orders = volumes.next().unwrap()?.path().join("orders");
    let mut survivor = cluster.add_agent()?;

    lost.power_off()?;
    wait_for("app explain db", "`mezzo app replace /shop/db.0`")?;
    let refusal = ann.error_of(&["app", "replace", "db.0"])?;
    assert!(refusal.contains("/shop/db loses the data"), "{refusal}");
    run("app replace db.0 --force --dry-run")?;
    assert_eq!(ann.rows(&["app", "volumes", "ls"])?[0]["state"], "used");

    run("app replace db.0 --force --wait")?;
    run("exec db.0 -- test ! -e data/orders")?;

    // An instance on the returned machine shows that the scheduler has seen its offers.
    lost.power_on()?;
    run(&format!("app create web --constraint hostname:IS:{} --wait -- sleep 1000", lost.ip()))?;
    assert_eq!(ann.rows(&["app", "volumes", "ls"])?[1]["state"], "kept");
    assert!(orders.exists());

    // Each choice swaps the used and the kept volume.
    for check in ["test -e data/orders", "test ! -e data/orders"] {
        let table = run("app volumes ls")?;
        let kept = table.lines().find(|line| line.contains(" kept ")).unwrap();
        run(&format!("app volumes keep db {}", kept.split_whitespace().nth(3).unwrap()))?;
        eventually(check, || run(&format!("exec db.0 -- {check}")).ok())?;
        wait_for("app volumes ls", " kept ")?;
    }

    run("app volumes rm db --force")?;
    eventually("the deletion of the files", || (!orders.exists()).then_some(()))?;

    // The instance of an agent that is marked gone has no task any more.
    survivor.power_off()?;
    cluster.first.run(&["mark-agent-gone", &survivor.ip().to_string(), "--delete-data"])?;
    wait_for("app explain db", "`mezzo app replace /shop/db.0`")?;
    run("app replace db.0 --force --wait").map(drop)
}
