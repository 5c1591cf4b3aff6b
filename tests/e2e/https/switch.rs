//! The switch of a live site from HTTP to HTTPS.

use anyhow::{Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, eventually, http_request, retry};
use nix::sys::signal::Signal;

use super::pebble::Pebble;
use super::{ADD_ROUTE, HOST, create_app, words};
use crate::enrollment::assert_contains;

/// Returns the status of a request without TLS.
fn plain_status(router: &Machine, host: &str) -> Result<u16> {
    let request = || http_request(&router.router_address(), host, "GET", "/", "");
    Ok(router.host().run(request)?.status)
}

#[test]
fn site_serves_http_until_all_routers_have_its_certificate() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--agent"])?;
    let pebble = Pebble::start(cluster.machine()?, 3600)?;
    let first = &cluster.first;
    create_app(first)?;
    first.run(&words(&format!(
        "app update web --route {HOST} --min-healthy-time 0 --wait --allow-downtime"
    )))?;

    // The second attempt changes nothing, and must fail too.
    let switch = format!("{ADD_ROUTE} --route https://new.example.org --wait");
    for _ in 0..2 {
        let outcome = first.error_of(&words(&switch));
        assert_eq!(plain_status(first, HOST)?, 200);
        assert_eq!(plain_status(first, "new.example.org")?, 308);
        assert_contains(&outcome?, "--certificate SECRET; the site keeps serving HTTP");
    }

    // A new leader gives a new router the same routes.
    first.restart_daemon("app-scheduler", Signal::SIGKILL)?;
    let second = cluster.add_router()?;
    let first = &cluster.first;
    retry("both routers", || {
        ensure!(first.run(&["routes"])?.matches(" connected ").count() == 2);
        Ok(())
    })?;
    assert_eq!([plain_status(first, HOST)?, plain_status(&second, HOST)?], [200, 200]);

    // The first redirect of one router may lead to the other router.
    pebble.point_to(HOST, first)?;
    pebble.point_to("new.example.org", first)?;
    first.run(&words(&pebble.command))?;
    let status = eventually("the redirect", || match plain_status(first, HOST) {
        Ok(200) => None,
        outcome => Some(outcome),
    })?;
    assert_eq!(status?, 308);
    pebble.visit(HOST, &second)?;

    first.run(&words(&switch))?;
    pebble.visit("new.example.org", first).map(drop)
}
