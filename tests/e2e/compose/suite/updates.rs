//! The order in which an update stops and starts containers.

use anyhow::Result;
use mezzo_tests_harness::Visitors;

use super::testbed::{on_both, on_mezzo};

/// The services stop slowly, so that a successor that starts too early reports first.
const FILE: &str = r#"
x-server: &server
  <<: *base
  command:
    - |
      trap 'sleep 2; report $$NAME stop $VERSION; exit' TERM
      report $$NAME start $VERSION
      serve $$NAME &
      wait
  restart: always
  expose: [80]
volumes: {data: }
services:
  single: {<<: *server, environment: {NAME: single}}
  pair: {<<: *server, environment: {NAME: pair}, deploy: {replicas: 2}}
  stateful: {<<: *server, environment: {NAME: stateful}, volumes: ["data:/data"]}
"#;

#[test]
fn service_without_route_stops_before_its_successor_starts() -> Result<()> {
    on_both(FILE, |bed| {
        bed.up("--wait")?;
        bed.laptop.set_variable("VERSION", "2");
        bed.up("--wait")?;

        bed.witness.expect("single", &["start 1", "stop 1", "start 2"])?;
        bed.witness.expect("stateful", &["start 1", "stop 1", "start 2"])?;

        // Mezzo replaces one replica at a time.
        let replacement = if bed.is_mezzo() {
            ["stop 1", "start 2", "stop 1", "start 2"]
        } else {
            ["stop 1", "stop 1", "start 2", "start 2"]
        };
        bed.witness.expect("pair", &[&["start 1"; 2][..], &replacement].concat())
    })
}

#[test]
fn routed_service_loses_no_request_and_starts_first_unless_it_has_a_volume() -> Result<()> {
    on_mezzo(FILE, |bed| {
        bed.up("--route single=http://single.test --route stateful=http://stateful.test --wait")?;
        let routers = vec![bed.cluster.first.router_address()];
        let of_single = Visitors::start(&bed.laptop, routers.clone(), "single.test", "/")?;
        let of_stateful = Visitors::start(&bed.laptop, routers, "stateful.test", "/")?;

        bed.laptop.set_variable("VERSION", "2");
        bed.up("--wait")?;
        bed.witness.expect("single", &["start 1", "start 2", "stop 1"])?;
        bed.witness.expect("stateful", &["start 1", "stop 1", "start 2"])?;
        of_single.check_no_failure()?;
        of_stateful.check_no_failure()
    })
}
