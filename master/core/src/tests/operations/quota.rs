//! Quota limits and guarantees for reservations through the operator API.

use mezzo_proto::v1::quota::QuotaConfig;

use super::*;
use crate::OperatorCommand;
use crate::tests::operator_commands::{NONE, assert_done, quota, quotas};

const NO_QUOTA_UPDATES: &str =
    r#"{"update_quotas": [{"principals": {"type": "ANY"}, "roles": {"type": "NONE"}}]}"#;

/// Limits the role `web` to two of the agent's four CPUs, and offers these two CPUs.
fn fixture_with_limit(acls: &str) -> Fixture {
    let mut fixture = Fixture::new();
    let limits = [("cpus".to_owned(), v1::value::Scalar { value: 2.0 })].into();
    let quotas = vec![QuotaConfig { role: "web".to_owned(), limits, ..QuotaConfig::default() }];
    assert_done(&mut fixture.cluster, OperatorCommand::UpdateQuotas { quotas, force: false });
    fixture.set_acls(acls);
    fixture.next_offer();
    fixture
}

/// Guarantees `web_cpus` to the role `web`, and three of the agent's four CPUs to `db`, which has
/// no framework.
fn fixture_with_guarantees(acls: &str, web_cpus: f64) -> Fixture {
    let mut fixture = Fixture::new();
    let quota = |role: &str, value| QuotaConfig {
        role: role.to_owned(),
        guarantees: [("cpus".to_owned(), v1::value::Scalar { value })].into(),
        ..QuotaConfig::default()
    };
    let quotas = vec![quota("db", 3.0), quota("web", web_cpus)];
    assert_done(&mut fixture.cluster, OperatorCommand::UpdateQuotas { quotas, force: true });
    fixture.set_acls(acls);
    fixture.next_offer();
    fixture
}

/// Returns a RESERVE of one CPU whose stack of reservations has one entry for each of `roles`.
pub(super) fn reserve_cpu(roles: &[&str]) -> Operation {
    let mut operation = reserve("cpus:1");
    let reservations = &mut operation.reserve.get_or_insert_default().resources[0].reservations;
    let template = reservations.remove(0);
    for role in roles {
        let role = Some((*role).to_owned());
        reservations.push(v1::resource::ReservationInfo { role, ..template.clone() });
    }
    operation
}

#[test]
fn rejects_reservation_above_quota_limit() {
    let mut fixture = fixture_with_limit(NO_QUOTA_UPDATES);
    fixture.cluster.operate(&fixture.agent, reserve("cpus:2")).expect("offers do not count");

    for role in ["web", "web/a"] {
        let refusal =
            fixture.cluster.operate(&fixture.agent, reserve_cpu(&[role])).expect_err("too much");
        assert_eq!(refusal.http_code(), 403);
        let expected = "role 'web' to cpus:3, above its quota limit cpus:2";
        assert!(refusal.to_string().contains(expected), "{refusal}");
    }

    let refinement = reserve_cpu(&["web", "web/a"]);
    fixture
        .cluster
        .operate(&fixture.agent, refinement)
        .expect("a refinement consumes nothing more");
}

#[test]
fn reservation_rescinds_offer_above_quota_limit() {
    let mut fixture = fixture_with_limit(NO_QUOTA_UPDATES);
    fixture.cluster.operate(&fixture.agent, reserve("cpus:1")).expect("within the limit");
    let rescind =
        fixture.take_events().into_iter().find_map(|event| event.rescind).expect("RESCIND");
    assert_eq!(rescind.offer_id, fixture.offer.id);
}

#[test]
fn caller_that_may_update_quota_reserves_above_limit() {
    let mut fixture = fixture_with_limit("{}");
    fixture.cluster.operate(&fixture.agent, reserve("cpus:3")).expect("the caller is exempt");
}

#[test]
fn rejects_reservation_that_takes_guarantee_of_other_role() {
    let mut fixture = fixture_with_guarantees(NO_QUOTA_UPDATES, 0.5);
    let refusal = fixture.cluster.operate(&fixture.agent, reserve("cpus:2")).expect_err("too much");
    assert_eq!(refusal.http_code(), 403);
    assert!(refusal.to_string().contains("guarantees of other roles"), "{refusal}");
    assert!(!fixture.saw_rescind());
}

#[test]
fn reservation_rescinds_offer_that_guarantee_needs() {
    let mut fixture = fixture_with_guarantees(NO_QUOTA_UPDATES, 0.5);
    fixture.cluster.operate(&fixture.agent, reserve("cpus:1")).expect("offers do not count");
    assert!(fixture.saw_rescind());
}

#[test]
fn role_reserves_own_guarantee_in_overcommitted_cluster() {
    let mut fixture = fixture_with_guarantees(NO_QUOTA_UPDATES, 2.0);
    fixture.cluster.operate(&fixture.agent, reserve("cpus:2")).expect("within the guarantee");
}

#[test]
fn caller_that_may_update_quota_reserves_guarantee_of_other_role() {
    let mut fixture = fixture_with_guarantees("{}", 0.5);
    fixture.cluster.operate(&fixture.agent, reserve("cpus:4")).expect("the caller is exempt");
}

#[test]
fn quota_limit_does_not_let_tenant_rescind_offer_of_other_role() {
    let mut fixture = fixture_with_limit(
        r#"{"permissive": false,
            "reserve_resources": [{"principals": {"type": "ANY"}, "roles": {"values": ["web/a"]}}]}"#,
    );
    let refusal =
        fixture.cluster.operate(&fixture.agent, reserve_cpu(&["web/a"])).expect_err("offered");
    assert_eq!(refusal.http_code(), 409);
    assert!(!fixture.saw_rescind());
}

#[test]
fn scans_no_offers_if_quotas_leave_room_for_reservation() {
    for (mut fixture, operation) in [
        (fixture_with_limit("{}"), reserve("cpus:3")),
        (fixture_with_guarantees("{}", 0.5), reserve("cpus:4")),
        (fixture_with_limit(NO_QUOTA_UPDATES), reserve("mem:1")),
        (fixture_with_guarantees(NO_QUOTA_UPDATES, 0.5), reserve_cpu(&["db"])),
    ] {
        let operation = ResourceOperation::from_proto(&operation).expect("valid");
        let rescindable = |role: &str| -> bool { panic!("scanned an offer to '{role}'") };
        let now = fixture.cluster.now;
        let master = &mut fixture.cluster.master;
        master.check_quotas(None, &operation, &rescindable).expect("allowed");
        master.rescind_for_reservation(now, None, &operation, &rescindable);
    }
}

#[test]
fn rejects_reservation_that_takes_offered_guarantee_of_other_role() {
    let mut fixture = Fixture::new();
    let guarantees = [("cpus".to_owned(), v1::value::Scalar { value: 4.0 })].into();
    let quotas = vec![QuotaConfig { role: "web".to_owned(), guarantees, ..QuotaConfig::default() }];
    assert_done(&mut fixture.cluster, OperatorCommand::UpdateQuotas { quotas, force: false });
    fixture.set_acls(NO_QUOTA_UPDATES);
    let refusal =
        fixture.cluster.operate(&fixture.agent, reserve_cpu(&["db"])).expect_err("guaranteed");
    assert!(refusal.to_string().contains("guarantees of other roles"), "{refusal}");
}

#[test]
fn reservation_leaves_room_for_guarantee_of_sibling() {
    let mut fixture = fixture_with_limit(NO_QUOTA_UPDATES);
    assert_done(&mut fixture.cluster, quotas(vec![quota("web/a", 1.0, NONE)]));
    let mut reserves = |role| fixture.cluster.operate(&fixture.agent, reserve_cpu(&[role])).is_ok();
    assert!(reserves("web/b"));
    assert!(!reserves("web/b"));
    assert!(reserves("web/a"));
}
