//! Changes of the authority, and revocations.

use anyhow::{Result, ensure};
use mezzo_tests_harness::{JoinedCluster, retry};

use super::pebble::Pebble;
use super::{ADD_ROUTE, HOST, create_app, printed, words};
use crate::enrollment::assert_contains;

#[test]
fn trial_of_authority_is_reversible_and_reissue_revokes_at_both_authorities() -> Result<()> {
    let mut cluster = JoinedCluster::init(&["--agent"])?;
    let production = Pebble::start(cluster.machine()?, 3600)?;
    let staging = Pebble::start(cluster.machine()?, 3600)?;
    let first = &cluster.first;
    let switch_to = |authority: &Pebble| {
        authority.point_to(HOST, first)?;
        first.run(&words(&format!("{} --force", authority.command)))?;
        retry("the authority's certificate", || authority.visit(HOST, first))
    };

    production.point_to(HOST, first)?;
    create_app(first)?;
    first.run(&words(&production.command))?;
    first.run(&words(ADD_ROUTE))?;
    let original = retry("the certificate", || production.visit(HOST, first))?;

    assert_contains(&first.error_of(&words(&staging.command))?, "shop.example.org would switch");
    let trial = switch_to(&staging)?;
    assert_eq!(switch_to(&production)?, original);
    assert_eq!(production.count("Added order"), 1);

    assert_contains(&first.error_of(&words("cluster acme --reissue typo.test"))?, "found no");
    assert_contains(&first.run(&words("cluster acme --reissue"))?, HOST);
    retry("the end of the reissue", || {
        let settings = printed(first, "cluster acme")?;
        ensure!(!settings.contains("not revoked yet"), "{settings}");
        ensure!(!production.has_revoked(&production.visit(HOST, first)?)?);
        Ok(())
    })?;
    assert!(production.has_revoked(&original)? && staging.has_revoked(&trial)?);
    Ok(())
}
