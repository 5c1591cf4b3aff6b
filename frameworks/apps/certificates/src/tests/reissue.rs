//! The replacement and revocation of certificates.

use super::*;

/// Completes the due revocations, and describes them.
fn revoke_all(leader: &mut Leader) -> Vec<String> {
    let mut revoked = Vec::new();
    while let Some(job) = leader.round().pop() {
        let CertificateJob::Revoke { host, account, pem } = job else {
            panic!("unexpected {job:?}")
        };
        revoked.push(format!("{} by {}", pem.expose(), account.unwrap().credentials));
        leader.core.handle(leader.now, JobOutcome::Revoked { host, pem });
    }
    revoked
}

#[test]
fn revokes_served_certificate_only_after_its_replacement() {
    let mut leader = Leader::new();
    leader.issue("leaked");
    assert!(leader.core.reissue(Some("other.example.org")).is_err());
    leader.core.reissue(Some(HOST)).unwrap();
    leader.settle(Some(FailureKind::Rejected));
    assert_eq!(
        (leader.state(), leader.served(HOST)),
        (CertificateState::RenewalFailed, Some("leaked"))
    );

    leader.fail_over();
    leader.wait(Duration::from_mins(1));
    leader.issue("new");
    leader.settle(Some(FailureKind::Temporary));
    assert_eq!(leader.served(HOST), Some("new"));
    assert!(leader.problem(HOST).contains("could not revoke"));

    leader.fail_over();
    assert!(leader.round().is_empty());
    leader.wait(Duration::from_mins(15));
    assert_eq!(revoke_all(&mut leader), ["leaked by account at ca"]);
    assert!(leader.core.pending_revocations(leader.now).is_empty());
}

#[test]
fn revokes_certificates_of_earlier_renewals_former_authorities_and_removed_routes() {
    let mut leader = Leader::new();
    leader.issue("first");
    leader.wait(60 * DAY);
    leader.issue("renewed");
    leader.core.enable_acme(account("other"));
    leader.issue("moved");
    leader.remove("/shop/web");
    leader.core.disable_acme();

    leader.core.reissue(None).unwrap();
    assert_eq!(
        revoke_all(&mut leader),
        ["moved by account at other", "first by account at ca", "renewed by account at ca"]
    );

    leader.route("/shop/web", &[HOST], None);
    leader.core.enable_acme(account("ca"));
    assert_eq!(leader.settle(None), [HOST]);
}

#[test]
fn reports_failed_revocation_of_removed_route() {
    let mut leader = Leader::new();
    leader.issue("leaked");
    leader.remove("/shop/web");
    leader.core.reissue(None).unwrap();
    leader.settle(Some(FailureKind::Temporary));
    let status = leader.core.unrevoked_without_route().next().unwrap();
    assert!(status.problem.unwrap().contains("could not revoke"));

    leader.wait(Duration::from_mins(15));
    leader.settle(None);
    assert_eq!(leader.core.unrevoked_without_route().count(), 0);
}

#[test]
fn reports_why_reissue_cannot_proceed() {
    let mut leader = Leader::new();
    leader.issue("leaked");
    leader.core.disable_acme();
    leader.core.reissue(None).unwrap();

    assert!(leader.round().is_empty());
    let pending = leader.core.pending_revocations(leader.now);
    assert_eq!(pending[0].problem, Some(OrderObstacle::Off.to_string()));
}
