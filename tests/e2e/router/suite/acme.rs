//! Orders and renewals with Pebble.

use anyhow::Result;
use mezzo_enrollment::Holder;
use mezzo_tests_harness::{JoinedCluster, eventually, retry};

use crate::enrollment::{Curl, assert_contains, url};
use crate::https::pebble::Pebble;
use crate::https::{ADD_ROUTE, HOST, assert_key_is_private, create_app, printed, words};

#[test]
fn next_leader_finishes_order_and_three_routers_serve_certificate() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let second = cluster.add_master()?;
    let third = cluster.add_master()?;
    let _agent = cluster.add_agent()?;
    let pebble = Pebble::start(cluster.machine()?, 3600)?;
    let first = &mut cluster.first;

    pebble.point_to(HOST, &third)?;
    create_app(&second)?;
    second.run(&words(&pebble.command))?;
    let leader =
        Curl::with_certificate(first, Holder::Admin)?.run(&[&url(first, "8080/v2/leader")]);
    assert_contains(&leader, &format!("{}:", first.ip()));

    // The validation hangs until the leader is dead.
    third.drop_incoming(&["tcp dport 80"])?;
    second.run(&words(ADD_ROUTE))?;
    eventually("the validation", || (pebble.count("Attempting to validate") > 0).then_some(()))?;
    first.kill();
    third.drop_incoming(&[])?;

    let chain = retry("the certificate", || pebble.visit(HOST, &second))?;
    first.start_again()?;
    for master in [&*first, &second, &third] {
        assert_eq!(retry("each router", || pebble.visit(HOST, master))?, chain);
        assert_key_is_private(master)?;
    }

    second.run(&words("app rm web --wait"))?;
    create_app(&second)?;
    second.run(&words(ADD_ROUTE))?;
    assert_eq!(retry("the kept certificate", || pebble.visit(HOST, &third))?, chain);
    assert_eq!(pebble.count("Added order"), 1);
    Ok(())
}

#[test]
fn renews_certificate_and_keeps_it_while_renewal_fails() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--agent"])?;
    let pebble = Pebble::start(cluster.machine()?, 75)?;
    let stranger = cluster.machine()?;
    let first = &cluster.first;

    pebble.point_to(HOST, first)?;
    create_app(first)?;
    first.run(&words(&pebble.command))?;
    first.run(&words(ADD_ROUTE))?;

    let successor = |old: &str| {
        eventually("the renewal", || match pebble.visit(HOST, first) {
            Ok(chain) if chain == old => None,
            outcome => Some(outcome),
        })?
    };
    let renewed = successor(&retry("the certificate", || pebble.visit(HOST, first))?)?;

    pebble.point_to(HOST, &stranger)?;
    let admin = Curl::with_certificate(first, Holder::Admin)?;
    eventually("the metric of the alert", || {
        let metrics = admin.run(&[&url(first, "8080/metrics/prometheus")]);
        metrics.contains("\nmezzo_marathon_certificates_renewal_failed 1").then_some(())
    })?;
    assert_eq!(pebble.visit(HOST, first)?, renewed);
    for command in ["status", "routes"] {
        assert_contains(&printed(first, command)?, "port 80 of the routers");
    }

    pebble.point_to(HOST, first)?;
    first.run(&words("cluster acme --retry"))?;
    successor(&renewed).map(drop)
}
