//! The packaged Grafana dashboard.

use mezzo_tests_harness::http_request;
use serde_json::{Value, json};

use super::clients::Tool;
use super::{Fixture, items, text, wait, web_server};

const DASHBOARD: &str = include_str!("../../../packaging/grafana-dashboard.json");

#[test]
fn every_query_of_the_dashboard_finds_series_in_prometheus() {
    let fixture = Fixture::start();
    fixture.deploy(&web_server("/web", 1, "hello"));

    let Fixture { cluster, marathon } = &fixture;
    let daemons = [
        (cluster.address(), "/metrics"),
        (cluster.agent_address(), "/metrics"),
        (marathon.address(), "/metrics/prometheus"),
    ];
    let jobs = daemons.map(|(address, path)| {
        json!({ "job_name": address, "metrics_path": path, "static_configs": [{ "targets": [address] }] })
    });
    let config = json!({ "global": { "scrape_interval": "1s" }, "scrape_configs": jobs });
    std::fs::write(cluster.directory().join("prometheus.yml"), config.to_string())
        .expect("the write should succeed");
    let prometheus = Tool::start("prometheus", cluster.directory(), "--web.listen-address", &[]);

    let dashboard: Value = serde_json::from_str(DASHBOARD).expect("the dashboard should be JSON");
    let panels = items(&dashboard["panels"]).iter().filter(|panel| panel["type"] != "row");
    let targets = Vec::from_iter(panels.flat_map(|panel| items(&panel["targets"])));
    assert_eq!(targets.len(), DASHBOARD.matches(r#""expr""#).count());

    for target in targets {
        let query = text(&target["expr"]).replace("$__rate_interval", "1m");
        let encoded = String::from_iter(query.bytes().map(|byte| format!("%{byte:02X}")));
        let path = format!("/api/v1/query?query={encoded}");
        let series = wait(&query, || {
            let reply = http_request(&prometheus.address, "localhost", "GET", &path, "").ok()?;
            assert!(!(400..500).contains(&reply.status), "{query}: {}", reply.body);
            reply.json()["data"]["result"].get(0).cloned()
        });

        for (label, _) in
            text(&target["legendFormat"]).split("{{").filter_map(|part| part.split_once("}}"))
        {
            assert!(
                series["metric"][label].is_string(),
                "{query} has no label '{label}' for its legend"
            );
        }
    }
}
