//! A move without a backup storage. The suite `backups` has the tests that need restic.

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Registry};

#[test]
fn agent_can_be_given_up_once_a_drain_has_moved_its_volume() -> Result<()> {
    let registry = Registry::start()?;
    let image = registry.push_busybox("busybox", "", &[])?;
    let mut cluster = JoinedCluster::init(&["--agent"])?;
    registry.serve_to(&cluster.first)?;

    let notes = "mezzo app exec /wiki/notes -- sh -c";
    cluster.first.script(&format!(
        "mezzo app create /wiki/notes --role wiki --image {image} --mount data:/data --wait -- sleep 600
        {notes} 'echo first >/data/note; chown 1000 /data/note'"
    ))?;
    let target = cluster.add_agent()?;
    registry.serve_to(&target)?;

    let operator = &cluster.first;
    let host = operator.ip().to_string();
    for command in [
        &["cluster", "rm"][..],
        &["mark-agent-gone", "--force"],
        &["drain", "--mark-gone", "--allow-downtime"],
    ] {
        let refusal = operator.error_of(&[command, &[&host]].concat())?;
        ensure!(refusal.contains("the volume data of /wiki"), "{command:?}: {refusal}");
    }

    let found = operator.script(&format!(
        "mezzo drain {host} --move-volumes >&2
        {notes} 'cat /data/note; stat -c %u /data/note'"
    ));
    let found = found.with_context(|| operator.diagnosis([operator, &target]))?;

    ensure!(found == "first\n1000\n", "{found}");
    ensure!(target.inits().iter().any(|init| init.task.starts_with("wiki_notes.")));
    operator.run(&["mark-agent-gone", &host]).map(drop)
}
