//! Stand-ins for the services that a reader has outside the cluster: [`Internet`].

use std::fs;

use anyhow::Result;
use mezzo_tests_harness::{
    BackupTools, BuildTools, JoinedCluster, Machine, Registry, S3Server, Webhook,
};

use super::substitutions::Substitutions;
use crate::comparisons::engine::build_image;

/// The images that the pages name, each with the recipe of its stand-in.
const IMAGES: [(&str, &str); 2] = [("python:3.13-slim", "orders"), ("postgres:17", "postgres")];

pub(super) struct Internet {
    pub(super) chat: Webhook,
    /// The variables with which an agent finds images and tools without the real internet.
    pub(super) variables: Vec<(&'static str, String)>,
    storage: S3Server,
    /// The address of the router, to which the reader's DNS record points.
    router: String,
    _hub: Registry,
    _machine: Machine,
}

impl Internet {
    /// Starts the servers on a further machine in the network of `cluster`.
    pub(super) fn start(cluster: &mut JoinedCluster) -> Result<Self> {
        let machine = cluster.machine()?;
        let hub = Registry::start()?;
        for (name, recipe) in IMAGES {
            hub.push_from(&build_image(recipe), &format!("library/{name}"))?;
        }

        let backup_tools = BackupTools::install()?;
        let variables = vec![
            ("MEZZO_REGISTRY_HOSTS_DIR", hub.mirror_docker_hub_on(&machine)?),
            ("MEZZO_BUILD_PACKAGES", BuildTools::install()?.packages().display().to_string()),
            ("MEZZO_RESTIC", backup_tools.restic_package().display().to_string()),
        ];

        // The reader's chat has a public address, which needs no permission.
        cluster.first.run(&["notify", "allow", &machine.ip().to_string()])?;
        Ok(Self {
            chat: Webhook::on(&machine)?,
            variables,
            storage: S3Server::start_on(&backup_tools, &machine)?,
            router: cluster.first.router_address(),
            _hub: hub,
            _machine: machine,
        })
    }

    /// Returns the values that replace the pages' examples.
    pub(super) fn substitutions(&self) -> Substitutions {
        let mut substitutions = Substitutions::default();
        substitutions.insert("https://s3.example.com", &self.storage.endpoint());
        substitutions.insert("ACCESS_KEY", S3Server::ACCESS_KEY);
        substitutions
    }

    /// Writes the files that the pages ask the reader to save, and lets curl find the app.
    pub(super) fn prepare_home(&self, machine: &Machine) -> Result<()> {
        let home = machine.directory();
        fs::write(home.join("secret-key.txt"), S3Server::SECRET_KEY)?;
        fs::write(home.join("webhook-url.txt"), self.chat.url())?;

        let record = format!("connect-to = notes.example.org:80:{}", self.router);
        Ok(fs::write(home.join(".curlrc"), format!("silent\nshow-error\nnoproxy = *\n{record}\n"))?)
    }
}
