//! The defaults of all built-in packages, on a joined cluster and with a developer's rights.

mod suite {
    use std::collections::BTreeSet;
    use std::fs;

    use anyhow::{Context, Result};
    use mezzo_tests_harness::{JoinedServiceCluster, PostgresTools, ServiceTestbed};

    use crate::services::{mysql, text};

    const GUIDES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/databases");

    /// The packages, with sizes that fit a small machine. The services of a group run together.
    const GROUPS: [&[(&str, &str)]; 3] = [
        // Both packages need a port that is free on all their agents.
        &[("cassandra", "heap=384 disk=1024"), ("mysql", "buffer_pool=32 disk=1024")],
        &[
            ("postgres", "memory=256 disk=1024"),
            ("kafka", "heap=128 page_cache=32 disk=512 controller_heap=96 controller_disk=256"),
            ("elasticsearch", "nodes=1 heap=256 disk=512"),
        ],
        // Each package uses the earlier packages.
        &[
            ("zookeeper", "heap=32 disk=256"),
            (
                "hdfs",
                "journalnodes=1 namenode_heap=128 datanode_heap=64 disk=1024 metadata_disk=256",
            ),
            ("yarn", "nodemanagers=1 mem=2048 resourcemanager_heap=128 disk=1024"),
        ],
    ];

    #[test]
    fn first_command_of_each_guide_starts_its_service() -> Result<()> {
        let packages = Vec::from_iter(GROUPS.concat().into_iter().map(|(package, _)| package));
        let cluster = JoinedServiceCluster::start(3, &packages)?;
        let built_in = cluster.laptop.rows(&["service", "packages"])?;
        assert_eq!(
            BTreeSet::from_iter(packages),
            BTreeSet::from_iter(built_in.iter().map(|package| text(&package["name"])))
        );

        for group in GROUPS {
            let mut services = Vec::new();
            for (package, sizes) in group {
                services.push(create(&cluster, package, sizes)?);
            }

            for service in &services {
                cluster.wait_until_ready(service)?;
                let notes = cluster.try_mezzo(&format!("service endpoints {service}"))?.stderr;
                let notes = String::from_utf8(notes)?;
                assert!(!notes.contains("warning:"), "{service}: {notes}");
            }
            cluster.mezzo(&format!("service delete {} --data --wait", services.join(" ")))?;
        }
        Ok(())
    }

    /// Runs the first command of the package's guide, and returns the name of the service.
    fn create(cluster: &JoinedServiceCluster, package: &str, sizes: &str) -> Result<String> {
        let guide = fs::read_to_string(format!("{GUIDES}/{package}.md"))?;
        let command = guide.lines().find_map(|line| line.strip_prefix("    mezzo "));
        let command = command.with_context(|| format!("the guide of {package} has no command"))?;

        // Without `--wait`, the services of a group start at the same time.
        let words = command.split_whitespace().take_while(|word| *word != "#");
        let words = Vec::from_iter(words.filter(|word| *word != "--wait"));
        let software = supply_software(cluster, package)?;
        let sizes = sizes.replace(' ', " --set ");
        cluster.mezzo(&format!("{} {software} --set {sizes}", words.join(" ")))?;

        let name = words.windows(2).find(|pair| pair[0] == "--name").map(|pair| pair[1].to_owned());
        name.with_context(|| format!("`mezzo {command}` names no service"))
    }

    /// Provides the package's software without the internet, and returns the flags that select it.
    fn supply_software(cluster: &JoinedServiceCluster, package: &str) -> Result<String> {
        let on_host = format!("--set runtime=host --set mirror={}", cluster.mirror.url());
        Ok(match package {
            "postgres" => {
                cluster.add_image(&PostgresTools::install()?.image())?;
                PostgresTools::software_flags(cluster)
            }
            "mysql" => format!("{on_host} --set path={}", mysql::copy_server(cluster)?.display()),
            // With peers on other addresses, Elasticsearch demands more open files than some test
            // machines allow.
            "elasticsearch" => format!("{on_host} --set settings=transport.host=127.0.0.1"),
            _ => on_host,
        })
    }
}
