//! Autoscaling and rebalancing on a joined cluster, as a developer.

use anyhow::{Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, retry};

use crate::enrollment::assert_contains;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn wait_for_text(user: &Machine, command: &str, text: &str) -> Result<String> {
    retry(text, || {
        let output = user.run(&words(command))?;
        ensure!(output.contains(text), "{output}");
        Ok(output)
    })
}

#[test]
fn app_scales_with_its_cpu_use_and_spreads_to_a_new_agent() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let _first = cluster.add_agent()?;
    let ann = cluster.add_user("ann", &["--role", "shop"])?;
    retry("the app scheduler", || ann.run(&["app", "ls"]))?;

    let mut create = words(
        "app create worker --cpus 0.1 --pre-stop-wait 0 --autoscale 1-2 --target cpu=1% --wait -- sh -c",
    );
    create.push("while :; do sleep 0.02; done");
    ann.run(&create)?;
    let explanation = wait_for_text(&ann, "app explain worker", "2 of 2 instances ready")?;
    assert_contains(&explanation, "from 1 to 2: cpu averages");

    assert_contains(&ann.error_of(&words("app scale worker 1"))?, "--autoscale off");
    let plan = ann.run(&words("app update worker --autoscale off --wait"))?;
    assert_contains(&plan, "now fixed at 2");

    let _second = cluster.add_agent()?;
    // A new agent may still be setting up its network.
    retry("a move", || {
        ann.run(&words("app rebalance worker --wait"))?;
        let status = ann.run(&words("app show worker"))?;
        ensure!(status.contains("moved 1 instance; the app runs on 2 agents"), "{status}");
        Ok(())
    })
}
