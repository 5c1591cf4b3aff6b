//! Hosts that return from a reboot as new agents.

use std::net::IpAddr;
use std::time::Duration;

use mezzo_proto::internal::v1::{AgentToMaster, Pong, Register, agent_to_master};
use mezzo_proto::v1;

use super::cluster::Cluster;
use crate::{Input, LinkId};

/// Differences between the old and the new agent. By default, both have the same address and
/// principal.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fact {
    NamesOldId,
    Loopback,
    NewLeader,
    StillConnected,
    AnswersLater,
    ClosesLater,
    TimesOutLater,
    SameBoot,
    OtherPeer,
    OtherIp,
    OtherPort,
    OtherPrincipal,
}
use Fact::*;

fn register(cluster: &mut Cluster, link: u64, host: u8, principal: &str, register: Register) {
    let peer = Some(IpAddr::from([10, 0, 0, host]));
    let message = Some(agent_to_master::Message::Register(Box::new(register)));
    let principal = Some(principal.into());
    let message = Box::new(AgentToMaster { message });
    cluster.input(Input::AgentMessage { link: LinkId(link), peer, principal, message });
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
    register(&mut cluster, 1, 1, "ann", agent(ip, 5051, "first"));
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
    let host = if has(OtherPeer) { 2 } else { 1 };
    register(&mut cluster, 2, host, if has(OtherPrincipal) { "bob" } else { "ann" }, new);

    if has(AnswersLater) {
        cluster.send_from_agent(LinkId(1), agent_to_master::Message::Pong(Pong::default()));
    }
    if has(ClosesLater) {
        cluster.input(Input::LinkClosed { link: LinkId(1) });
    }
    if has(TimesOutLater) {
        cluster.advance(Duration::from_secs(200));
    }

    !cluster.registry.agents.contains_key(&old)
}

#[test]
fn rebooted_host_replaces_its_old_agent() {
    for facts in [&[][..], &[NamesOldId, Loopback]] {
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

#[test]
fn clone_of_host_cannot_replace_original() {
    for fact in [OtherPeer, OtherPort, NewLeader] {
        assert!(!is_replaced(&[fact, NamesOldId, Loopback]), "{fact:?}");
    }
}

#[test]
fn crashed_agent_is_replaced_when_its_silent_connection_ends() {
    for end in [ClosesLater, TimesOutLater] {
        assert!(is_replaced(&[StillConnected, end]), "{end:?}");
        assert!(is_replaced(&[StillConnected, NamesOldId, Loopback, end]), "{end:?}");
        assert!(!is_replaced(&[StillConnected, AnswersLater, end]), "{end:?}");
    }
}
