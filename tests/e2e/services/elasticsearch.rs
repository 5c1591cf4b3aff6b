//! The package `elasticsearch`, with Elastic's Python client.

use std::path::Path;

use anyhow::Result;
use mezzo_tests_harness::{ServiceCluster, ServiceOptions, python};

use super::ledger::Ledger;
use super::{faults, nodes, waits_because};

/// The agents share loopback. On other addresses, Elasticsearch demands more open files than some test machines allow.
fn start(flags: &str) -> Result<(ServiceCluster, Ledger)> {
    let install = Path::new(env!("CARGO_MANIFEST_DIR")).join("services/elasticsearch_install.sh");
    let python = python("elasticsearch-client", &install)?;
    let cluster = ServiceCluster::start(ServiceOptions {
        agents: 5,
        packages: vec!["elasticsearch"],
        ..Default::default()
    })?;
    cluster.create("elasticsearch", "search", flags)?;
    let ledger = Ledger::start(&cluster, "search", &python, "elasticsearch_client.py")?;
    Ok((cluster, ledger))
}

mod suite {
    use super::*;

    #[test]
    fn grows_from_one_node_and_shrinks() -> Result<()> {
        let (cluster, mut ledger) = start("--set nodes=1")?;
        ledger.operate(&cluster, "update search --set port=9201")?;
        ledger.operate(&cluster, "update search --set nodes=3 --set port=auto")?;
        ledger.operate(&cluster, "node remove search node-0")?;
        assert_eq!(nodes(&cluster.status("search")?, "node").len(), 2);

        cluster.mezzo("service update search --set nodes=1")?;
        cluster.wait_for("search", |status| waits_because(status, "needs 2 nodes"))?;
        ledger.operate(&cluster, "plan cancel search")?;
        ledger.verify(&cluster)
    }

    #[test]
    fn keeps_acknowledged_writes() -> Result<()> {
        let (mut cluster, mut ledger) = start("--set nodes=3")?;
        faults::survive_all(&mut cluster, &mut ledger, "node", "heap=272")?;
        ledger.verify(&cluster)
    }
}
