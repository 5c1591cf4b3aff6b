//! The package `elasticsearch`, with Elastic's Python client.
//!
//! The suite runs `integ-test-zip` on loopback, and writes with `wait_for_active_shards=2`.
//! Untested are upgrades, network partitions, racks, power loss and large amounts of data.
//!
//! # Behaviour of the package
//! - A node stops only if all other nodes are in the cluster, and each of its replicated shards has
//!   another active copy. A single node can always restart.
//! - A replacement also needs two other nodes, and no shard without replicas. A removal needs
//!   enough nodes for the replicas of each index. A dead node can go once every shard has an active
//!   copy.
//! - Checks and hooks log in as `mezzo`. They do not verify the certificate, so an expired
//!   certificate does not block its renewal.
//! - A change of the password begins only when all nodes answer.
//! - If `vm.max_map_count` is below 262144, the package turns memory-mapped indices off.
//! - `runtime=host` needs Java 17, `curl` and `openssl`. Its minimal distribution lacks Painless,
//!   reindexing, most analyzers and the API for further users, and answers `GET /` with 405.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use mezzo_tests_harness::{ServiceCluster, ServiceOptions, ServiceTestbed, output, python};

use super::ledger::Ledger;
use super::{certificates, faults, nodes, waits_because};

/// The agents share loopback. On other addresses, Elasticsearch demands more open files than some
/// test machines allow.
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

/// Returns the HTTP status of a login at each node, or `000` if the node does not answer.
fn log_in(cluster: &ServiceCluster, scheme: &str, password: &str) -> Result<Vec<String>> {
    let mut codes = Vec::new();
    for node in nodes(&cluster.status("search")?, "node") {
        let mut curl = Command::new("curl");
        curl.args(["--noproxy", "*", "--output", "/dev/null", "--write-out", "%{http_code}"]);
        if scheme == "https" {
            curl.arg("--cacert").arg(certificates::trusted_file(cluster));
        }
        let port = &node["ports"]["http"];
        curl.arg(format!("{scheme}://admin:{password}@127.0.0.1:{port}/_cat/master"));
        codes.push(String::from_utf8(output(&mut curl)?.stdout)?);
    }
    Ok(codes)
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
    fn changes_the_password_and_turns_tls_on() -> Result<()> {
        let (cluster, mut ledger) = start("--set nodes=2 --set password=former")?;
        ledger.operate(&cluster, "update search --set password=latter")?;
        assert_eq!(log_in(&cluster, "http", "former")?, ["401"; 2]);
        assert_eq!(log_in(&cluster, "http", "latter")?, ["200"; 2]);

        certificates::store(&cluster, "search")?;
        ledger.operate(&cluster, "update search --set certificate=tls")?;
        assert_eq!(log_in(&cluster, "http", "latter")?, ["000"; 2]);
        assert_eq!(log_in(&cluster, "https", "latter")?, ["200"; 2]);
        ledger.verify(&cluster)
    }

    #[test]
    fn keeps_acknowledged_writes() -> Result<()> {
        let (mut cluster, mut ledger) = start("--set nodes=3")?;
        faults::survive_all(&mut cluster, &mut ledger, "node", "heap=272")?;
        ledger.verify(&cluster)
    }
}
