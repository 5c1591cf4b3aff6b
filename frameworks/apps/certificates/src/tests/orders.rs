//! Certificates from ACME.

use super::*;

const REJECTED: Option<FailureKind> = Some(FailureKind::Rejected);

#[test]
fn orders_only_within_domains() {
    let mut leader = Leader::new();
    leader.route("/shop/more", &["example.org", "badexample.org", "example.org.test"], None);
    assert_eq!(leader.settle(None), ["example.org", HOST]);
    assert_eq!(
        leader.core.obstacle("badexample.org"),
        Some(OrderObstacle::OutsideDomains("example.org".to_owned()))
    );
}

#[test]
fn renews_after_two_thirds_of_lifetime() {
    let mut leader = Leader::new();
    leader.settle(None);
    leader.fail_over();
    let second = Duration::from_secs(1);
    leader.wait(60 * DAY - second);
    assert!(leader.settle(None).is_empty());
    assert_eq!(leader.core.poll_timeout(leader.now), second);
    leader.wait(second);
    assert_eq!(leader.settle(None), [HOST]);

    let backdated = Certificate { not_before: Timestamp::default(), ..leader.certificate(HOST) };
    assert_eq!(backdated.renewal_time(leader.now), leader.now.plus(45 * DAY));
}

#[test]
fn next_leader_finishes_stored_order() {
    let mut leader = Leader::new();
    leader.round();
    leader.core.handle(leader.now, JobOutcome::Opened { host: HOST.to_owned(), order: order() });
    leader.round();
    leader.fail_over();
    assert!(
        matches!(&leader.round()[..], [CertificateJob::Finish { order: stored, .. }] if *stored == order())
    );
    assert_eq!(leader.core.published().answer(HOST, "token"), Some("answer"));
    assert_eq!(leader.state(), CertificateState::Pending);
}

#[test]
fn continues_order_after_temporary_failure_or_rate_limit() {
    for (kind, seconds) in [(FailureKind::Temporary, 15), (FailureKind::RateLimited, 3 * 3600)] {
        let mut leader = Leader::new();
        leader.settle(Some(kind));
        leader.wait(Duration::from_secs(seconds - 1));
        assert!(leader.round().is_empty());
        leader.wait(Duration::from_secs(1));
        assert!(matches!(leader.round()[..], [CertificateJob::Finish { .. }]));
    }
}

#[test]
fn first_certificate_stays_pending_through_two_temporary_failures() {
    use CertificateState::{Missing, Pending};
    let mut leader = Leader::new();
    for state in [Pending, Pending, Missing] {
        leader.settle(Some(FailureKind::Temporary));
        leader.fail_over();
        leader.round();
        assert_eq!(leader.state(), state);
        assert!(leader.problem(HOST).starts_with("refused; the next attempt"));
        leader.wait(Duration::from_mins(2));
    }
}

#[test]
fn first_certificate_is_missing_if_waiting_will_not_help() {
    for kind in [FailureKind::Rejected, FailureKind::RateLimited] {
        let mut leader = Leader::new();
        leader.settle(Some(kind));
        assert_eq!(leader.state(), CertificateState::Missing);
    }

    let mut leader = Leader::new();
    leader.settle(Some(FailureKind::Temporary));
    leader.core.disable_acme();
    assert_eq!(leader.state(), CertificateState::Missing);
}

#[test]
fn fails_four_times_per_hour_despite_failovers_retries_and_removals() {
    let mut leader = Leader::new();
    let mut attempts = 0;
    for _ in 0..120 {
        attempts += leader.settle(REJECTED).len();
        leader.remove("/shop/web");
        leader.round();
        leader.fail_over();
        leader.route("/shop/web", &[HOST], None);
        leader.core.enable_acme(account("ca"));
        leader.wait(Duration::from_mins(1));
    }
    assert_eq!(attempts, 8);
}

#[test]
fn clock_that_jumps_back_does_not_extend_delay() {
    let mut leader = Leader::new();
    let start = leader.now;
    leader.wait(365 * DAY);
    leader.settle(REJECTED);

    leader.now = start;
    leader.round();

    let mut ordered = Vec::new();
    for _ in 0..2 {
        leader.wait(Duration::from_mins(1));
        ordered.extend(leader.settle(None));
    }
    assert_eq!(ordered, [HOST]);
}

#[test]
fn failed_renewal_keeps_certificate_and_grows_more_urgent() {
    use CertificateState::{Expired, Expiring, RenewalFailed, Valid};
    let mut leader = Leader::new();
    leader.settle(None);
    for (days, state) in [(59, Valid), (1, RenewalFailed), (16, Expiring), (15, Expired)] {
        leader.wait(days * DAY);
        leader.settle(REJECTED);
        assert_eq!((leader.state(), leader.served(HOST)), (state, Some(HOST)));
    }
}

#[test]
fn keeps_certificate_of_removed_app_until_expiry() {
    let mut leader = Leader::new();
    leader.settle(None);
    leader.remove("/shop/web");
    leader.round();
    assert_eq!(leader.served(HOST), None);
    leader.fail_over();
    leader.route("/shop/web", &[HOST], None);
    assert!(leader.round().is_empty());
    assert_eq!(leader.served(HOST), Some(HOST));

    leader.remove("/shop/web");
    leader.wait(91 * DAY);
    assert!(leader.round().is_empty());
    assert!(!leader.store.keys().any(|key| key.contains(HOST)));
}

#[test]
fn serves_without_renewal_while_off() {
    let mut leader = Leader::new();
    leader.settle(None);
    leader.core.disable_acme();
    leader.round();
    assert_eq!(leader.state(), CertificateState::Valid);

    leader.fail_over();
    leader.wait(61 * DAY);
    assert!(leader.round().is_empty());
    assert_eq!(
        (leader.state(), leader.served(HOST)),
        (CertificateState::RenewalFailed, Some(HOST))
    );
}

#[test]
fn new_authority_replaces_certificates_and_ignores_earlier_jobs() {
    let mut leader = Leader::new();
    leader.settle(None);
    leader.core.enable_acme(account("second"));
    assert_eq!(leader.round().len(), 1);
    leader.core.enable_acme(account("third"));
    leader.core.handle(leader.now, JobOutcome::Opened { host: HOST.to_owned(), order: order() });
    assert!(matches!(leader.round()[..], [CertificateJob::Open { .. }]));
    assert_eq!(leader.served(HOST), Some(HOST));
}

#[test]
fn flood_of_routes_is_limited_and_does_not_starve_other_group() {
    let mut leader = Leader::new();
    let hosts = Vec::from_iter((0..=1500).map(|number| format!("a{number:04}.example.org")));
    leader.route("/greedy/web", &hosts[..120], None);
    assert_eq!(leader.settle(REJECTED).len(), 112);
    leader.fail_over();
    leader.route("/greedy/web", &hosts, None);
    leader.wait(Duration::from_mins(1));
    assert_eq!(leader.settle(None), [HOST]);
    assert!(matches!(leader.core.obstacle(&hosts[1500]), Some(OrderObstacle::TooMany(_))));
}

#[test]
fn refuses_wildcard_domain_and_missing_agreement() {
    let settings = account("ca").settings;
    assert_eq!(validate_settings(&settings), Ok(()));
    let wildcard = AcmeSettings { domains: vec!["*.example.org".to_owned()], ..settings.clone() };
    assert!(matches!(validate_settings(&wildcard), Err(SettingsError::Domain(_))));
    let unagreed = AcmeSettings { agree_tos: false, ..settings };
    assert!(matches!(validate_settings(&unagreed), Err(SettingsError::Terms(_))));
}
