//! Gang jobs, as a developer runs them on a joined cluster.
//!
//! - `testbed`: the machines
//! - `suite`: the suite `training`

mod testbed;
mod suite {
    mod faults;
    mod programs;
    mod teams;
}

use anyhow::{Result, ensure};

use self::testbed::{MOST_OF_AN_AGENT, Testbed, check_contains};

/// A script for two ranks that ends only if both run at the same time. Each rank must resolve all
/// names at its first try, and needs no outside resolver for their reverse names. Rank 1 then sends
/// `$GREETING` to rank 0, which prints the greeting.
const MEETING: &str = r#"
    for host in $(echo "$MEZZO_GANG_HOSTS" | tr , ' '); do
        entry=$(getent hosts "$host") && dig -x "${entry%% *}" | grep NXDOMAIN || exit 1
    done
    if [ "$PET_NODE_RANK" = 0 ]; then
        exec busybox nc -l -p "$PET_MASTER_PORT" -e sh -c 'cat >&2'
    fi
    until echo "$GREETING" | busybox nc "$PET_MASTER_ADDR" "$PET_MASTER_PORT"; do sleep 0.1; done"#;

#[test]
fn gang_starts_whole_and_its_runs_queue_with_their_own_variables() -> Result<()> {
    Testbed::start(2, &[], |bed| {
        let ann = &bed.developer;
        let refusal =
            ann.error_of(&format!("job create large --gang 3 {MOST_OF_AN_AGENT} -- true"))?;
        check_contains(&refusal, "only 2 of its 3 tasks fit")?;

        ann.run(&format!("app create blocker {MOST_OF_AN_AGENT} --wait -- exec sleep infinity"))?;
        let created = ann.run(&format!(
            "job create pair --gang 2 {MOST_OF_AN_AGENT} --overlap queue -e GREETING=hello -- {MEETING}"
        ))?;
        check_contains(&created, "`mezzo job run /shop/pair`")?;
        check_contains(&ann.run("job run pair")?, "start run 1")?;
        check_contains(&ann.run("job run pair -e GREETING=welcome")?, "queue run 2, place 2")?;
        let list = ann.run("job ls")?;
        check_contains(&list, "run 1, place 1: ")?;
        check_contains(&list, "; 1 further run queued")?;
        let tasks = ann.json("job show pair")?["instances"].take();
        ensure!(tasks[0].is_null(), "a part of the gang has started: {tasks:#}");

        ann.run("app rm blocker")?;
        ann.run("job run pair --wait")?;
        for (run, greeting) in [(1, "hello"), (2, "welcome"), (3, "hello")] {
            let logs = ann.run(&format!("job logs pair --run {run}"))?;
            check_contains(&logs, &format!("/shop/pair.0 | {greeting}"))?;
        }
        check_contains(&ann.run("logs /shop/pair.0")?, "hello")
    })
}

#[test]
fn commit_that_the_master_refuses_fails_the_run_with_the_reason() -> Result<()> {
    Testbed::start(1, &[], |bed| {
        let administrator = &bed.cluster.first;
        let create = ["job", "create", "pair", "--gang=2", "--user=root", "--wait", "--", "true"];
        let error = administrator.error_of(&create)?;
        check_contains(&error, "run 1")?;
        check_contains(&error, "does not run tasks as root")
    })
}
