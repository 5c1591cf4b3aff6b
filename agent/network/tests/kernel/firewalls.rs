//! Firewalls and settings that break the bridge network, and the remedies that the agent prints.

use mezzo_agent_network::Config;
use mezzo_agent_network::Protocol::Tcp;

use crate::fixture::{Agent, Machine, bridge};
use crate::node::{Node, eventually, ip, receive, wait_until};

/// Enables ufw with its default rules, in files that only this mount namespace sees.
const ENABLE_UFW: &str =
    "mount -t tmpfs tmpfs /run; mount -t tmpfs tmpfs /etc/ufw; mkdir /etc/ufw/applications.d
    cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf /etc/ufw; ufw --force enable";

/// Waits for a problem whose message contains `fragment`, runs the message's commands, and waits
/// for the problem's end.
fn repair(machine: &Machine, agent: &Agent, fragment: &str) {
    let problem = agent.networks.bridge_problem();
    let message = eventually(fragment, || {
        problem.borrow().clone().filter(|message| message.contains(fragment))
    });
    for command in message.split('`').skip(1).step_by(2) {
        machine.host.sh(command);
    }
    wait_until("the problem has ended", || problem.borrow().is_none());
}

/// Breaks a network that has no containers with `script`. After the remedy and `reload`, traffic
/// must pass both ways.
fn assert_repairable(script: &str, fragment: &str, reload: &str) {
    let machine = Machine::new();
    let remote = machine.remote();
    let agent = machine.agent(Config::default());
    agent.attach("a", bridge(&[]));
    agent.detach("a");

    machine.host.sh(script);
    repair(&machine, &agent, fragment);
    machine.host.sh(reload);

    let container = agent.attach("b", bridge(&[8000]));
    remote.reach(Tcp, (ip("192.0.2.1"), 8000), &container);
    container.reach(Tcp, (ip("192.0.2.2"), 80), &remote);
    assert_has_dns(&container);
}

fn assert_has_dns(container: &Node) {
    let server = (container.gateway(), 53);
    let socket = container.udp(ip("::"), 0);
    socket.connect(server).unwrap();
    socket.send(b"?").unwrap();
    assert_eq!([receive(&socket), container.fetch(server)], ["dns", "dns"]);
}

#[test]
fn remedy_for_ufw_outlasts_reload() {
    assert_repairable(ENABLE_UFW, "ufw route", "ufw reload");
}

#[test]
fn remedy_for_docker_works() {
    assert_repairable("iptables -N DOCKER-USER; iptables -P FORWARD DROP", "docker.service", "");
}

#[test]
fn remedy_for_nftables_that_allows_only_mapped_ports_works() {
    let script = "nft 'table inet wall { chain strict { type filter hook forward priority 0
        ct state established accept; ct status dnat accept; reject; }; }'";
    assert_repairable(script, "inet wall strict", "");
}

#[test]
fn remedy_for_disabled_forwarding_works() {
    assert_repairable("sysctl net.ipv4.ip_forward=0", "turned IP forwarding off", "");
}

#[test]
fn remedy_for_firewall_that_drops_outgoing_packets_restores_dns() {
    let machine = Machine::new();
    machine.host.sh(&format!("{ENABLE_UFW}; ufw route allow in on mezzo+; ufw deny out on mezzo+"));
    let agent = machine.agent(Config::default());
    let container = agent.attach("a", bridge(&[]));
    repair(&machine, &agent, "drops the DNS packets");
    assert_has_dns(&container);
}

#[test]
fn problem_outlasts_restart_without_containers() {
    let machine = Machine::new();
    machine.host.sh("iptables -P FORWARD DROP");
    let agent = machine.agent(Config::default());
    agent.attach("a", bridge(&[]));
    wait_until("the problem is reported", || agent.networks.bridge_problem().borrow().is_some());
    drop(agent);
    let agent = machine.agent(Config::default());
    assert!(agent.networks.bridge_problem().borrow().is_some());
    repair(&machine, &agent, "/etc/iptables");
}

#[test]
fn reports_failed_setup_until_setup_succeeds() {
    let machine = Machine::new();
    let agent = machine.agent(Config::default());
    let nft = machine.host.sh("command -v nft; mount --bind /dev/null $(command -v nft)");
    agent.assert_fails("a", bridge(&[]), "install the package nftables");
    let problem = agent.networks.bridge_problem();
    wait_until("the problem is reported", || problem.borrow().is_some());
    machine.host.sh(&format!("umount {nft}"));
    agent.attach("b", bridge(&[]));
    wait_until("the problem has ended", || problem.borrow().is_none());
}
