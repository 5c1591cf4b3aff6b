//! The packaged Grafana dashboard.

use anyhow::Result;

use super::instances::resident_app;
use super::prometheus::Prometheus;
use super::{Fixture, routed, wait};

#[test]
fn every_query_of_the_dashboard_finds_series_in_prometheus() -> Result<()> {
    let fixture = Fixture::start();
    let prometheus = Prometheus::start(fixture.cluster.directory(), |config| {
        let lines = config.lines().filter(|line| !line.contains("tls_config"));
        let without_tls = Vec::from_iter(lines).join("\n").replace("https", "http");
        without_tls.replace("10.0.0.1:5050", fixture.cluster.address()).replace("10s", "1s")
    })?;
    fixture.deploy(&resident_app());

    // A rate needs a sample from before the request.
    prometheus.wait_for("mezzo_marathon_route_requests_total")?;
    wait("the page", || routed(fixture.marathon.router_address(), "db.localhost"));
    prometheus.check_dashboard()
}
