//! Certificates from secrets.

use mezzo_limits::{Excess, share_of};

use super::*;
use crate::copies::COPIES_MAX;

const WILDCARD: &str = "*.example.org";

fn with_wildcard() -> Leader {
    let mut leader = Leader::new();
    let copy = SecretCopy { version: 1, certificate: leader.certificate(WILDCARD) };
    leader.core.accept(SecretId::new("shop", "tls"), copy);
    leader.route("/shop/web", &[HOST], Some("/tls"));
    assert!(leader.round().is_empty());
    leader
}

#[test]
fn wildcard_serves_only_covered_hosts_of_its_role() {
    let mut leader = with_wildcard();
    leader.route("/shop/zone", &[HOST], None);
    leader.route("/shop/deep", &["a.b.example.org", "example.org"], Some("tls"));
    leader.route("/blog/named", &["named.example.org"], Some("tls"));
    leader.route("/blog/unnamed", &["unnamed.example.org"], None);
    leader.fail_over();
    assert_eq!(leader.settle(Some(FailureKind::Rejected)), ["unnamed.example.org"]);
    assert_eq!(Vec::from_iter(leader.core.published().hosts.keys()), [HOST]);
}

#[test]
fn secret_serves_until_acme_has_issued_successor() {
    let mut leader = with_wildcard();
    leader.core.disable_acme();
    leader.remove("/shop/web");
    leader.route("/shop/api", &[HOST], None);
    leader.round();

    leader.wait(2 * DAY);
    leader.round();
    leader.fail_over();
    leader.round();
    assert_eq!(leader.state(), CertificateState::RenewalFailed);

    leader.core.enable_acme(account("ca"));
    leader.settle(Some(FailureKind::Rejected));
    assert_eq!(leader.served(HOST), Some(WILDCARD));

    leader.wait(Duration::from_mins(1));
    leader.settle(None);
    assert_eq!(leader.served(HOST), Some(HOST));
}

#[test]
fn next_owner_of_host_does_not_inherit_secret() {
    let mut leader = with_wildcard();
    leader.remove("/shop/web");
    leader.route("/blog/web", &[HOST], None);
    leader.round();
    assert_eq!(leader.served(HOST), None);
}

#[test]
fn rollback_finds_recent_copy_and_loads_deleted_copy() {
    for (absence, loads) in [(DAY / 2, 0), (DAY, 1)] {
        let mut leader = with_wildcard();
        leader.remove("/shop/web");
        leader.round();
        leader.wait(absence);
        leader.round();
        leader.route("/shop/web", &[HOST], Some("tls"));
        assert_eq!(leader.round().len(), loads);
    }
}

#[test]
fn copy_is_valid_only_for_its_hosts_until_expiry() {
    let Leader { core, now, .. } = with_wildcard();
    let id = SecretId::new("shop", "tls");
    assert!(core.has_valid_copy(&id, HOST, now));
    assert!(!core.has_valid_copy(&id, "example.com", now));
    assert!(!core.has_valid_copy(&id, HOST, now.plus(91 * DAY)));
}

#[test]
fn expiring_secret_names_remedy() {
    let mut leader = with_wildcard();
    leader.wait(76 * DAY);
    let status = leader.core.status(HOST, leader.now).unwrap();
    assert_eq!(
        (status.state, status.secret.as_deref()),
        (CertificateState::Expiring, Some("tls@1"))
    );
    assert!(status.problem.unwrap().contains("mezzo secret set tls --role shop --deploy"));
}

#[test]
fn limits_copies_of_role_with_its_subroles() {
    let core = with_wildcard().core;
    let ids = |role, count| {
        (0..count).map(|name: usize| SecretId::new(role, &name.to_string())).collect()
    };
    assert!(core.check_room(&ids("blog", share_of(COPIES_MAX - 1))).is_ok());

    let max = share_of(COPIES_MAX);
    let result = core.check_room(&ids("shop/eu", max));
    let expected = Excess::Share { wanted: max + 1, max };
    assert!(matches!(result, Err(CopyError::TooMany(excess)) if excess == expected));
}

#[test]
fn copy_stored_with_users_spelling_serves_and_moves_to_canonical_key() {
    let mut leader = Leader::default();
    let id = SecretId { role: "shop".to_owned(), reference: "tls@01".to_owned() };
    let key = records::secret_key(&id);
    let copy = SecretCopy { version: 1, certificate: leader.certificate(WILDCARD) };
    leader
        .store
        .insert(key, serde_json::to_vec(&records::CertificateRecord::Secret(id, copy)).unwrap());

    leader.fail_over();
    leader.route("/shop/web", &[HOST], Some(&format!("tls@{:01101}", 1)));
    assert!(leader.round().is_empty());
    assert_eq!(leader.served(HOST), Some(WILDCARD));
    assert!(leader.store.contains_key("tls:secret shop tls@1"));
    assert!(!leader.store.contains_key("tls:secret shop tls@01"));
}

#[test]
fn certificate_stored_without_issuer_is_readable() {
    let stored = r#"{"pem": "text", "names": ["shop.example.org"],
        "not_before": "2026-12-01T00:00:00.000Z", "not_after": "2027-03-01T00:00:00.000Z"}"#;
    assert_eq!(serde_json::from_str::<crate::Certificate>(stored).unwrap().issuer, None);
}
