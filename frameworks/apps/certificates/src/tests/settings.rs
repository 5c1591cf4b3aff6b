//! Changes of the ACME settings.

use super::*;

fn harm(leader: &Leader, new: Option<&AcmeSettings>) -> Option<String> {
    leader.core.check_acme_change(new, leader.now).err().map(|harm| harm.to_string())
}

fn with_domain(domain: &str) -> AcmeSettings {
    AcmeSettings { domains: vec![domain.to_owned()], ..account("ca").settings }
}

#[test]
fn refuses_to_end_renewals_of_working_site() {
    let mut leader = Leader::new();
    assert_eq!(harm(&leader, None), None);
    leader.settle(None);

    let expiry = leader.now.plus(90 * DAY);
    let expected =
        format!("{HOST} would get no renewal, and the first certificate expires at {expiry}");
    for new in [None, Some(&with_domain("bank.example.org"))] {
        assert!(harm(&leader, new).unwrap().contains(&expected));
    }
    assert_eq!(harm(&leader, Some(&with_domain(HOST))), None);

    leader.remove("/shop/web");
    leader.round();
    assert_eq!(harm(&leader, None), None);
    leader.core.set_recovering(true);
    assert!(harm(&leader, None).is_some(), "the routers may still have the route");
}

#[test]
fn refuses_each_path_to_another_authority() {
    let mut leader = Leader::new();
    leader.settle(None);
    let staging = account("staging").settings;
    assert!(harm(&leader, Some(&staging)).unwrap().contains("certificates from staging"));

    leader.core.disable_acme();
    assert!(harm(&leader, Some(&staging)).is_some());
    assert_eq!(harm(&leader, Some(&account("ca").settings)), None);

    let mut elsewhere = account("staging");
    elsewhere.settings.domains = vec!["example.com".to_owned()];
    assert_eq!(harm(&leader, Some(&elsewhere.settings)), None);
    leader.core.enable_acme(elsewhere);
    assert!(harm(&leader, Some(&staging)).is_some());

    leader.core.enable_acme(account("staging"));
    assert_eq!(harm(&leader, Some(&staging)), None, "a retry needs no second confirmation");
}

#[test]
fn return_to_authority_orders_nothing() {
    let mut leader = Leader::new();
    leader.issue("trusted");
    leader.core.enable_acme(account("staging"));
    leader.issue("untrusted");
    leader.round();
    assert_eq!(leader.served(HOST), Some("untrusted"));

    leader.fail_over();
    leader.core.enable_acme(leader.core.account_at("ca").unwrap().clone());
    assert!(leader.round().is_empty());
    assert_eq!(leader.served(HOST), Some("trusted"));
}
