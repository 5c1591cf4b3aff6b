//! One team cannot keep the other teams from getting certificates.

use anyhow::Result;
use mezzo_tests_harness::{HttpsSite, JoinedCluster, retry};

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
