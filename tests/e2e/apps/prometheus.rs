//! A real Prometheus with the packaged configuration, rules and dashboard.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{http_request, retry};
use serde_json::Value;

use super::clients::Tool;
use super::{items, text};

const CONFIG: &str = include_str!("../../../packaging/prometheus/prometheus.yml");
const RULES: &str = include_str!("../../../packaging/prometheus/mezzo-rules.yml");
const DASHBOARD: &str = include_str!("../../../packaging/grafana-dashboard.json");

pub struct Prometheus(Tool);

impl Prometheus {
    /// Starts the server in this thread's network namespace. `edit` adapts the configuration.
    pub fn start(directory: &Path, edit: impl FnOnce(&str) -> String) -> Result<Self> {
        fs::write(directory.join("prometheus.yml"), edit(CONFIG))?;
        fs::write(directory.join("mezzo-rules.yml"), RULES)?;
        Ok(Self(Tool::start("prometheus", directory, "--web.listen-address", &[])))
    }

    /// Returns the data of an endpoint below `/api/v1`.
    pub fn get(&self, path: &str) -> Result<Value> {
        let path = format!("/api/v1/{path}");
        let reply = http_request(&self.0.address, "localhost", "GET", &path, "")?;
        ensure!(reply.status == 200, "{reply:?}");
        Ok(reply.json()["data"].take())
    }

    /// Waits until `query` has a result, and returns the labels of its first series.
    pub fn wait_for(&self, query: &str) -> Result<Value> {
        let encoded = String::from_iter(query.bytes().map(|byte| format!("%{byte:02X}")));
        retry(query, || {
            let data = self.get(&format!("query?query={encoded}"))?;
            Ok(data["result"].get(0).context("no series matches")?["metric"].clone())
        })
    }

    /// Waits until each query of the dashboard finds a series with the labels of its legend.
    pub fn check_dashboard(&self) -> Result<()> {
        let dashboard: Value = serde_json::from_str(DASHBOARD)?;
        let panels = items(&dashboard["panels"]).iter().filter(|panel| panel["type"] != "row");
        let targets = Vec::from_iter(panels.flat_map(|panel| items(&panel["targets"])));
        assert_eq!(targets.len(), DASHBOARD.matches(r#""expr""#).count());

        for target in targets {
            let query = text(&target["expr"]).replace("$__rate_interval", "1m");
            let labels = self.wait_for(&query)?;
            let legend = text(&target["legendFormat"]);
            for (label, _) in legend.split("{{").filter_map(|part| part.split_once("}}")) {
                ensure!(labels[label].is_string(), "{query} has no label '{label}' for its legend");
            }
        }
        Ok(())
    }
}
