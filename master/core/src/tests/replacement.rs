//! Hosts that return from a reboot as new agents.

use mezzo_proto::internal::v1::{AgentToMaster, Register, agent_to_master};
use mezzo_proto::v1;

use super::cluster::Cluster;
use crate::{Input, LinkId};

/// Differences between the old and the new agent. By default, both have the same address and principal.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fact {
    NamesOldId,
    Loopback,
    NewLeader,
    StillConnected,
    SameBoot,
    OtherIp,
    OtherPort,
    OtherPrincipal,
}
use Fact::*;

fn register(cluster: &mut Cluster, link: u64, principal: &str, register: Register) {
    let message = Some(agent_to_master::Message::Register(Box::new(register)));
    let (principal, message) = (Some(principal.into()), Box::new(AgentToMaster { message }));
    cluster.input(Input::AgentMessage { link: LinkId(link), principal, message });
}

fn is_replaced(facts: &[Fact]) -> bool {
    let has = |fact| facts.contains(&fact);
    let agent = |ip: &str, port, boot_id: &str| Register {
        agent_info: Some(v1::AgentInfo { port: Some(port), ..v1::AgentInfo::default() }),
        ip: ip.to_owned(),
        boot_id: boot_id.to_owned(),
        ..Register::default()
    };
    let ip = if has(Loopback) { "127.0.0.1" } else { "10.0.0.1" };
    let mut cluster = Cluster::new();
    register(&mut cluster, 1, "ann", agent(ip, 5051, "first"));
    let old = cluster.registry.agents.keys().next().expect("registered").clone();
    if has(NewLeader) {
        cluster = cluster.fail_over();
    } else if !has(StillConnected) {
        cluster.input(Input::LinkClosed { link: LinkId(1) });
    }
    let mut new = agent(
        if has(OtherIp) { "10.0.0.2" } else { ip },
        if has(OtherPort) { 5052 } else { 5051 },
        if has(SameBoot) { "first" } else { "second" },
    );
    if has(NamesOldId) {
        new.former_agent_id = old.to_string();
    }
    register(&mut cluster, 2, if has(OtherPrincipal) { "bob" } else { "ann" }, new);
    !cluster.registry.agents.contains_key(&old)
}

#[test]
fn rebooted_host_replaces_its_old_agent() {
    for facts in [&[][..], &[NamesOldId, Loopback], &[NamesOldId, NewLeader]] {
        assert!(is_replaced(facts), "{facts:?}");
    }
}

#[test]
fn new_agent_cannot_replace_agent_of_another_host_or_principal() {
    for fact in [StillConnected, SameBoot, OtherIp, OtherPrincipal] {
        assert!(!is_replaced(&[fact]) && !is_replaced(&[fact, NamesOldId]), "{fact:?}");
    }
    assert!(!is_replaced(&[Loopback]) && !is_replaced(&[OtherPort]));
}
