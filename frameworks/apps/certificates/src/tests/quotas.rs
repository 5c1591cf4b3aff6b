//! The shares of the authority's rate limits.

use super::*;

fn hosts(count: usize, domain: &str) -> Vec<String> {
    (0..count).map(|number| format!("h{number:03}.{domain}")).collect()
}

#[test]
fn share_of_domain_survives_failover_and_removal_of_routes() {
    let mut leader = Leader::new();
    leader.route("/shop/web", &hosts(64, "a.example.org"), None);
    assert_eq!(leader.settle(None).len(), 37);
    let until = leader.now.plus(7 * DAY);

    leader.remove("/shop/web");
    leader.round();
    leader.fail_over();
    leader.wait(6 * DAY);
    leader.route("/shop/eu/web", &[HOST], None);
    leader.route("/bank/web", &["bank.example.org"], None);
    assert_eq!(leader.settle(None), ["bank.example.org"]);
    let problem = leader.problem(HOST);
    assert!(problem.contains(&format!("until {until}")), "{problem}");
    assert!(problem.contains("50 new certificates per week for example.org"), "{problem}");

    leader.wait(DAY);
    assert_eq!(leader.settle(None), [HOST]);
}

#[test]
fn counts_each_domain_below_public_suffix_and_each_authority_separately() {
    let mut leader = Leader::new();
    leader.route("/shop/web", &[hosts(4, "a.co.uk"), hosts(4, "b.co.uk")].concat(), None);

    for (directory, orders) in [("ca", 6), ("other", 6), ("ca", 0)] {
        let mut account = account(directory);
        account.settings.domains = vec!["uk".to_owned()];
        account.settings.weekly_limit = Some(4);
        leader.core.enable_acme(account);
        assert_eq!(leader.settle(None).len(), orders);
    }
}

#[test]
fn rejected_order_uses_no_certificate_of_domain() {
    let mut leader = Leader::new();
    leader.route("/shop/web", &hosts(37, "example.org"), None);
    leader.settle(Some(FailureKind::Rejected));
    leader.wait(Duration::from_mins(1));
    assert_eq!(leader.settle(None).len(), 37);
}

#[test]
fn renewal_does_not_wait_for_quotas_of_new_hosts() {
    for failure in [None, Some(FailureKind::Rejected)] {
        let mut leader = Leader::new();
        leader.settle(None);
        let hour = Duration::from_hours(1);
        leader.wait(60 * DAY - hour);
        leader.route("/shop/flood", &hosts(120, "example.org"), None);
        leader.settle(failure);

        leader.wait(hour);
        assert_eq!(leader.settle(None), [HOST]);
    }
}
