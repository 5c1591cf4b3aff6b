//! Mezzo: a master and an agent with the default isolators.

use anyhow::Result;
use mezzo_tests_harness::{Cluster, Options};

use super::framework::{AGENT_RESOURCES, Framework};
use super::system::System;

/// Describes how Mezzo is configured. The text appears in the note of each benchmark result.
pub const SETUP: &str = "Mezzo with cgroups, namespaces and seccomp";

pub struct Mezzo {
    framework: Framework,
    cluster: Cluster,
}

impl Mezzo {
    pub fn start() -> Result<Mezzo> {
        let options = Options { resources: AGENT_RESOURCES.to_owned(), ..Options::default() };
        let mut cluster = Cluster::prepare(options)?;
        cluster.start_master()?;
        cluster.start_agent_alone()?;
        Ok(Mezzo { framework: Framework::subscribe(cluster.address())?, cluster })
    }
}

impl System for Mezzo {
    fn submit(&mut self, script: &str, count: usize) -> Result<()> {
        self.framework.launch(script, count)
    }

    fn logs(&self) -> String {
        self.cluster.logs()
    }
}
