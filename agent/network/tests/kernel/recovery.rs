//! Restarts and cleanup of the bridge network.

use futures::FutureExt;
use mezzo_agent_network::Protocol::{Tcp, Udp};
use mezzo_agent_network::{Config, Request};

use crate::fixture::{LIMITS, Machine, bridge, dual_stack};
use crate::node::{ip, transfer, wait_until};

fn with_all_features(host_port: u16) -> Request {
    Request { bandwidth: LIMITS, api_port: Some(5051), ..bridge(&[host_port]) }
}

#[test]
fn restart_keeps_live_containers_and_removes_the_rest() {
    let machine = Machine::new();
    let host = &machine.host;
    let agent = machine.agent(dual_stack());
    let live = agent.attach("live", Request { api_port: Some(5051), ..bridge(&[8000]) });
    let _ended = agent.attach("ended", with_all_features(9000));
    drop(agent);
    let (client, server) = host.stream_to((ip("127.0.0.1"), 8000), &live);

    let changed = Config { bridge_subnet: "10.9.0.0/24".parse().ok(), ..Config::default() };
    let agent = machine.start("agent", changed.clone(), &["live"]);
    assert_eq!(agent.networks.attachment("live").unwrap(), live.attachment);
    assert_eq!(host.links(), ["mezzo0", "mezzo0-2", "mezzo0-0"]);
    transfer(&client, &server);
    host.reach(Udp, (ip("fd00:1::1"), 8000), &live);
    assert_eq!(live.fetch((live.gateway(), 53)), "dns");
    assert_eq!(live.fetch(live.attachment.api.unwrap()), "api of live");
    agent.assert_fails("rival", bridge(&[8000]), "already in use");

    let next = agent.attach("next", bridge(&[9000]));
    assert_eq!(next.ip(), ip("10.208.0.3"));
    host.reach(Tcp, (ip("127.0.0.1"), 9000), &next);
    drop(agent);

    let agent = machine.agent(changed);
    assert!(host.links().is_empty());
    assert_eq!(host.sh("nft list tables"), "table ip mezzo_transit\ntable ip6 mezzo_transit");
    wait_until("records and pins are gone", || agent.is_empty());
    assert_eq!(agent.attach("last", bridge(&[])).ip(), ip("10.9.0.2"));
}

#[test]
fn restart_restores_transit_filter_of_same_boot() {
    let machine = Machine::new();
    let host = &machine.host;
    let _remote = machine.remote();
    let _container = machine.agent(dual_stack()).attach("a", bridge(&[]));
    let filter =
        || host.sh("nft -s list table ip mezzo_transit; nft -s list table ip6 mezzo_transit");
    let restart = |live: &[&str]| {
        host.sh("nft flush ruleset");
        drop(machine.start("agent", dual_stack(), live));
    };

    let original = filter();
    restart(&["a"]);
    assert_eq!(filter(), original);
    restart(&[]);
    assert_eq!(filter(), original);

    host.sh(&format!(
        "sed -i '1c # Boot earlier' {}.*.closed",
        machine.path("agent-pins").display()
    ));
    restart(&[]);
    assert_eq!(host.sh("nft list tables"), "");
}

#[test]
fn upgrade_converts_transit_filter_to_names() {
    let machine = Machine::new();
    machine.host.sh(&format!(
        "ip link add closed index 50 type bridge; ip link add later index 500 type bridge
         exec >{}.ipv4.nft; echo '# Boot' $(cat /proc/sys/kernel/random/boot_id)
         echo 'add element ip mezzo_transit closed {{ 50 }}'",
        machine.path("agent-pins").display()
    ));
    machine.agent(Config::default());
    let set = machine.host.sh("nft list set ip mezzo_transit closed_links");
    assert!(set.contains(r#"{ "closed" }"#), "{set}");
}

#[test]
fn maximum_number_of_mappings_fits_into_one_transaction() {
    let machine = Machine::new();
    let container = machine.agent(dual_stack()).attach("a", bridge(&Vec::from_iter(8000..8128)));
    let agent = machine.start("agent", dual_stack(), &["a"]);
    machine.host.reach(Tcp, (ip("127.0.0.1"), 8127), &container);
    wait_until("the owned copy is back", || machine.host.sh("nft list tables").contains("_owned"));

    let stamps = || machine.host.sh("nft list ruleset | grep comment");
    let before = stamps();
    agent.detach("a");
    agent.attach("b", bridge(&Vec::from_iter(9000..9128)));
    assert_eq!(stamps(), before, "the tables should change without another load");
    assert!(!machine.read("log").contains("WARN"));
}

#[test]
fn detach_cleans_up_after_cancelled_attach_and_open_namespace() {
    let machine = Machine::new();
    let agent = machine.agent(dual_stack());
    let _kept_open = agent.attach("a", with_all_features(8000));
    agent
        .runtime
        .block_on(async { agent.networks.attach("b", with_all_features(9000)).now_or_never() });

    agent.detach("b");
    agent.detach("a");
    assert!(agent.is_empty());
    assert!(!machine.host.sh("nft list ruleset inet").contains("tcp_"));
    wait_until("the links are gone", || machine.host.links() == ["mezzo0", "mezzo0-0"]);
    assert!(!machine.read("log").contains("WARN"));
}

#[test]
fn agents_share_a_machine() {
    let machine = Machine::new();
    let [first, second] =
        ["first", "second"].map(|name| machine.start(name, Config::default(), &[]));
    let client = first.attach("a", bridge(&[8000]));
    let server = second.attach("a", bridge(&[9000]));

    second.assert_fails("b", bridge(&[8000]), "already in use");
    assert_eq!(client.reach(Tcp, (server.ip(), 80), &server), client.ip());
    client.reach(Tcp, (client.gateway(), 9000), &server);

    first.detach("a");
    first.shut_down();
    second.shut_down();
    wait_until("the probes are gone", || machine.host.links() == ["mezzo1", "mezzo1-2"]);
    assert_eq!(machine.host.sh("nft list tables"), "table ip mezzo_transit\ntable inet mezzo1");
    machine.host.reach(Tcp, (ip("127.0.0.1"), 9000), &server);
}
