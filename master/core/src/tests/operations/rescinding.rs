//! Offers that an operator call may rescind.

use super::quota::reserve_cpu;
use super::*;
use crate::authorization::may_rescind;

/// Permissions of a tenant that owns the role `db`.
const TENANT: &str = r#"{
    "permissive": false,
    "reserve_resources": [{"principals": {"type": "ANY"}, "roles": {"values": ["db"]}}],
    "create_volumes": [{"principals": {"type": "ANY"}, "roles": {"values": ["db"]}}],
    "resize_volumes": [{"principals": {"type": "ANY"}, "roles": {"values": ["db"]}}]
}"#;

#[test]
fn tenant_reserves_only_after_offer_of_other_role_has_ended() {
    let mut fixture = Fixture::new();
    fixture.set_acls(TENANT);
    let refusal =
        fixture.cluster.operate(&fixture.agent, reserve_cpu(&["db"])).expect_err("offered");
    assert_eq!(refusal.http_code(), 409);
    assert!(refusal.to_string().contains("try again later"), "{refusal}");
    assert!(!fixture.saw_rescind());
    fixture.accept(Vec::new());
    fixture.cluster.operate(&fixture.agent, reserve_cpu(&["db"])).expect("the offer was declined");
}

#[test]
fn call_for_used_resources_rescinds_nothing() {
    let mut fixture = Fixture::new();
    fixture.accept(vec![launch(task("t", &fixture.agent, "cpus:1"))]);
    fixture.next_offer();
    let refusal = fixture.cluster.operate(&fixture.agent, reserve("cpus:4")).expect_err("in use");
    assert!(refusal.to_string().contains("in use by tasks"), "{refusal}");
    assert!(!fixture.saw_rescind());
}

#[test]
fn every_operation_of_tenant_rescinds_only_in_own_roles() {
    let acls = TENANT.parse::<Acls>().expect("valid");
    for operation in [
        reserve("cpus:1"),
        unreserve("cpus:1"),
        create(volume("v", 10)),
        destroy(volume("v", 10)),
        grow(volume("v", 10), 5),
    ] {
        let operation = ResourceOperation::from_proto(&operation).expect("valid");
        assert!(may_rescind(&acls, None, &operation, "db"), "{operation:?}");
        assert!(!may_rescind(&acls, None, &operation, "web"), "{operation:?}");
    }
}

#[test]
fn caller_that_may_remove_every_reservation_rescinds_in_any_role() {
    let mut fixture = Fixture::new();
    fixture.accept(vec![reserve("cpus:1")]);
    fixture.next_offer();
    fixture.set_acls(
        r#"{"permissive": false,
            "unreserve_resources": [{"principals": {"type": "ANY"}, "reserver_principals": {"type": "ANY"}}]}"#,
    );

    fixture
        .cluster
        .operate(&fixture.agent, unreserve("cpus:1"))
        .expect("the caller is an operator");
    assert!(fixture.saw_rescind());
}
