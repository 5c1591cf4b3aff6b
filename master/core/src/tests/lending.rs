//! Pools of revocable resources.

use std::time::Duration;

use mezzo_proto::internal::v1::{RevocableTotal, agent_to_master};
use mezzo_proto::v1;
use mezzo_proto::v1::framework_info::{Capability, capability};
use mezzo_types::Resources;

use super::cluster::{Cluster, task};
use super::operator_commands::{NONE, assert_done, in_role, quota, quotas};
use crate::LinkId;

fn lend(cluster: &mut Cluster, link: LinkId, cpus: u64) {
    let pool = RevocableTotal { cpus_thousandths: cpus * 1000, mem_mb: 0 };
    cluster.send_from_agent(link, agent_to_master::Message::RevocableTotal(pool));
    cluster.advance(Duration::from_secs(6));
}

fn contents(offer: &v1::Offer) -> String {
    Resources::from_proto(&offer.resources).unwrap().unallocated().to_string()
}

#[test]
fn offers_follow_the_pool_and_ignore_quotas() {
    let mut cluster = Cluster::new();
    let (link, agent) = cluster.agent("cpus:4");
    assert_done(&mut cluster, quotas(vec![quota("web", 4.0, NONE), quota("batch", NONE, 0.0)]));
    let mut info = in_role("batch");
    info.capabilities
        .push(Capability { r#type: Some(capability::Type::RevocableResources as i32) });
    let (stream, id) = cluster.framework(info);
    lend(&mut cluster, link, 4);
    assert_eq!(contents(&cluster.take_offers(stream)[0]), "cpus{revocable}:4");

    lend(&mut cluster, link, 3);
    assert!(cluster.events.get_mut(&stream).unwrap().remove(0).rescind.is_some());
    let offer = cluster.take_offers(stream).remove(0);
    assert_eq!(contents(&offer), "cpus{revocable}:3");
    let borrower =
        v1::TaskInfo { resources: offer.resources.clone(), ..task("t", &agent, "cpus:3") };
    cluster.launch(stream, &id, &[&offer], vec![borrower]);

    // The pool falls below the borrowed amount until the agent has evicted the task.
    lend(&mut cluster, link, 1);
    assert!(cluster.take_events(stream).iter().all(|event| event.offers.is_none()));
    cluster.update(link, &id, "t", v1::TaskState::TaskGone, 1);
    cluster.advance(Duration::from_secs(1));
    let offers = cluster.take_events(stream).into_iter().find_map(|event| event.offers).unwrap();
    assert_eq!(contents(&offers.offers[0]), "cpus{revocable}:1");
}
