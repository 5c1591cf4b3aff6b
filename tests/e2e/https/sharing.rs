//! One team cannot keep the other teams from getting certificates.

use anyhow::{Result, ensure};
use mezzo_tests_harness::{HttpsSite, JoinedCluster, retry};

use super::pebble::Pebble;
use super::{printed, words};
use crate::enrollment::assert_contains;

#[test]
fn padded_version_of_secret_stops_no_certificate() -> Result<()> {
    let cluster = JoinedCluster::init(&[])?;
    let first = &cluster.first;
    retry("the app scheduler", || first.run(&words("app ls")))?;

    for (host, version) in [("shop.test", format!("{:01101}", 1)), ("bank.test", "1".to_owned())] {
        let site = HttpsSite::generate(host)?;
        first.run_with_input(&["secret", "set", host], site.pem())?;
        first.run(&words(&format!(
            "app create {host} --instances 0 --route https://{host} --certificate {host}@{version} -- true"
        )))?;
    }
    assert_contains(&printed(first, "status")?, "certificates: 2 valid");
    Ok(())
}

#[test]
fn group_gets_only_its_share_of_weekly_certificates() -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let pebble = Pebble::start(cluster.machine()?, 3600)?;
    let first = &cluster.first;
    retry("the app scheduler", || first.run(&["app", "ls"]))?;
    first.run(&words(&format!("{} --weekly-limit 5", pebble.command)))?;

    for (group, name) in [("shop", "a"), ("shop", "b"), ("shop", "c"), ("shop", "d"), ("bank", "e")]
    {
        let host = format!("{name}.example.org");
        pebble.point_to(&host, first)?;
        first.run(&words(&format!(
            "app create /{group}/{name} --instances 0 --route https://{host} -- true"
        )))?;
    }

    let status = retry("the certificates", || {
        let status = printed(first, "status")?;
        ensure!(status.contains("4 valid"), "{status}");
        Ok(status)
    })?;
    assert_contains(&status, "d.example.org: the order waits until");
    assert_eq!(pebble.count("Added order"), 4);
    Ok(())
}
