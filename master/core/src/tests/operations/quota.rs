//! Quota limits for reservations through the operator API.

use mezzo_authorization::Acls;
use mezzo_proto::v1::quota::QuotaConfig;

use super::*;
use crate::tests::operator_commands::done;
use crate::{Input, OperatorCommand};

const NO_QUOTA_UPDATES: &str =
    r#"{"update_quotas": [{"principals": {"type": "ANY"}, "roles": {"type": "NONE"}}]}"#;

/// Limits the role `web` to two of the agent's four CPUs, and offers these two CPUs.
fn limited(acls: &str) -> Rig {
    let mut rig = Rig::new();
    let limits = [("cpus".to_owned(), v1::value::Scalar { value: 2.0 })].into();
    let quotas = vec![QuotaConfig { role: "web".to_owned(), limits, ..QuotaConfig::default() }];
    done(&mut rig.cluster, OperatorCommand::UpdateQuotas { quotas, force: false });
    rig.cluster.input(Input::Acls(acls.parse::<Acls>().expect("valid").into()));
    rig.next_offer();
    rig
}

/// Returns a RESERVE of one CPU with a reservation for each of the roles.
fn reserve_cpu(roles: &[&str]) -> Operation {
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
    let mut rig = limited(NO_QUOTA_UPDATES);
    rig.cluster.operate(&rig.agent, reserve("cpus:2")).expect("offers do not count");
    for role in ["web", "web/a"] {
        let refusal = rig.cluster.operate(&rig.agent, reserve_cpu(&[role])).expect_err("too much");
        assert_eq!(refusal.http_code(), 403);
        let expected = "role 'web' to cpus:3, above its quota limit cpus:2";
        assert!(refusal.to_string().contains(expected), "{refusal}");
    }
    let refinement = reserve_cpu(&["web", "web/a"]);
    rig.cluster.operate(&rig.agent, refinement).expect("a refinement consumes nothing more");
}

#[test]
fn reservation_rescinds_offer_above_quota_limit() {
    let mut rig = limited(NO_QUOTA_UPDATES);
    rig.cluster.operate(&rig.agent, reserve("cpus:1")).expect("within the limit");
    let rescind = rig.events().into_iter().find_map(|event| event.rescind).expect("RESCIND");
    assert_eq!(rescind.offer_id, rig.offer.id);
}

#[test]
fn caller_that_may_update_quota_reserves_above_limit() {
    let mut rig = limited("{}");
    rig.cluster.operate(&rig.agent, reserve("cpus:3")).expect("the caller is exempt");
}
