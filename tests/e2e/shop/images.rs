//! The registry with the images of the shop, and with the base image of its Dockerfile.

use anyhow::Result;
use mezzo_tests_harness::Registry;

use crate::comparisons::engine::build_image;

pub(super) struct Images {
    /// The full name of PostgreSQL's image.
    pub(super) database: String,
    /// The full name of the web app's image.
    pub(super) web: String,
    pub(super) registry: Registry,
}

impl Images {
    /// Builds the images unless they are cached, and pushes them to a new registry.
    pub(super) fn publish() -> Result<Self> {
        let registry = Registry::start()?;
        let database = registry.push_from(&build_image("postgres"), "postgres")?;
        let web = registry.push_from(&build_image("shop"), "shop")?;
        registry.push_from(&build_image("orders"), "library/python:3.13-slim")?;
        Ok(Self { database, web, registry })
    }
}
