//! A developer's view of a machine without power.

use anyhow::{Result, ensure};
use mezzo_tests_harness::{JoinedCluster, retry};

use super::Report;

#[test]
fn commands_show_tasks_on_silent_machine_as_unknown() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let mut lost = cluster.add_agent()?;
    let ann = cluster.add_user("ann", &["--role", "shop"])?;
    let run = |line: &str| ann.run(&Vec::from_iter(line.split(' ')));
    let wait_for = |line: &str, texts: &[&str]| {
        retry(line, || {
            let output = run(line)?;
            ensure!(texts.iter().all(|text| output.contains(text)), "{texts:?}:\n{output}");
            Ok(())
        })
    };

    wait_for("app ls", &[])?;
    run("app create web --spare true --wait -- sleep 1000")?;
    run("job create report -- sleep 1000")?;
    wait_for("status", &["2 running"])?;
    let _survivor = cluster.add_agent()?;

    lost.power_off()?;
    let silence = &format!("{} has not answered for", lost.ip());
    let summary = &format!("1 of 1 ready, 1 unknown: {silence}");
    wait_for("app show web", &[summary, "ready (spare)"])?;
    wait_for("status", &[summary, "1 suspect", "check the power", "1 running, 2 unknown"])?;
    wait_for("agents", &["suspect (machine)"])?;
    for line in ["ps", "app ls", "job ls", "job show report"] {
        wait_for(line, &["unknown", silence])?;
    }

    let history = ann.mezzo(&["explain", "task", "report.shop"])?;
    assert!(String::from_utf8_lossy(&history.stderr).contains(silence), "{history:?}");
    Ok(())
}

#[test]
fn status_fails_and_first_names_the_app_that_is_down() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let mut lost = cluster.add_agent()?;
    let ann = cluster.add_user("ann", &["--role", "shop"])?;
    let run = |line: &str| ann.run(&Vec::from_iter(line.split(' ')));

    retry("the app scheduler", || run("app ls"))?;
    run("app create api --spare true --wait -- sleep 1000")?;
    run("app create db --persistent-volume data:10M --wait -- sleep 1000")?;
    let _survivor = cluster.add_agent()?;

    lost.power_off()?;
    retry("the error", || {
        let report = Report::parse(&ann.mezzo(&["status", "--output=json"])?)?;
        let message = "1 down (/shop/db), 1 degraded (/shop/api); /shop/db: 0 of 1 ready";
        ensure!(report.find("apps", "error", message).is_some(), "{report:#?}");
        Ok(())
    })?;
    assert_eq!(ann.rows(&["app", "ls"])?[1]["state"], "down");
    Ok(())
}
