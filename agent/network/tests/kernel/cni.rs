//! Networks of the reference CNI plugins, and plugins that misbehave.

use std::fs;
use std::time::Duration;

use mezzo_agent_network::Protocol::{Tcp, Udp};
use mezzo_agent_network::{Config, Request};
use serde_json::{Value, json};

use crate::cluster::{member, settings};
use crate::fixture::{Agent, LIMITS, Machine, assert_limited, network, on_address};
use crate::node::{ip, receive, wait_until};

/// Returns settings that find definitions and additional plugins in the machine's directory.
fn config(machine: &Machine) -> Config {
    let mut config = Config { cni_config_dir: Some(machine.path("")), ..Config::default() };
    config.cni_plugin_dirs.push(machine.path(""));
    config
}

/// Defines the network `blue`: the plugin `bridge`, followed by the `chained` plugins.
fn define_blue(machine: &Machine, chained: &[Value]) {
    let ipam = json!({"type": "host-local", "subnet": "10.77.0.0/24", "dataDir": machine.path("ipam"), "routes": [{"dst": "0.0.0.0/0"}]});
    let bridge = json!({"type": "bridge", "isGateway": true, "ipMasq": true, "ipam": ipam});
    let plugins = [&[bridge], chained].concat();
    let definition = json!({"cniVersion": "1.0.0", "name": "blue", "plugins": plugins});
    fs::write(machine.path("blue.conflist"), definition.to_string()).unwrap();
}

/// Installs a plugin that runs `cases`, the branches of a shell `case` for the command, in the
/// machine's directory.
fn script_plugin(machine: &Machine, cases: &str) -> Value {
    let script = format!(
        "#!/bin/sh\ncd $(dirname $0); cat >$CNI_COMMAND; case $CNI_COMMAND in {cases};; esac"
    );
    fs::write(machine.path("source"), script).unwrap();
    machine.host.sh(&format!("cd {}; install source script", machine.path("").display()));
    json!({"type": "script"})
}

fn wait_until_hanging_process_is_killed(machine: &Machine) {
    let program = format!("/proc/{}/exe", machine.read("pid").trim().parse::<u32>().unwrap());
    wait_until("the plugin's child is killed", || fs::read_link(&program).is_err());
}

#[track_caller]
fn assert_no_leaks(machine: &Machine, agent: &Agent) {
    wait_until("records and pins are gone", || agent.is_empty());
    assert_eq!(machine.host.links(), ["cni0"]);
    let state =
        machine.host.sh(&format!("iptables-save; ls -R {}", machine.path("ipam").display()));
    assert!(!state.contains("10.77."), "{state}");
}

#[test]
fn network_keeps_its_name_and_reaches_cluster_network() {
    let machine = Machine::new();
    define_blue(&machine, &[]);
    let far = machine.start_on(&machine.remote(), "far", Config::default(), &[]);
    let near = machine.agent(config(&machine));
    near.assign(settings(0, |_| {}));
    far.assign(settings(1, |_| {}));

    let shadowed = |allowed: &[&str]| {
        let mut request = member("shop", allowed, &[]);
        request.networks[0].name = "blue".to_owned();
        request
    };
    near.assert_fails("a", shadowed(&["shop"]), "'blue' is a CNI network");

    let client = near.attach("b", shadowed(&[]));
    assert_eq!(client.ip(), ip("10.77.0.2"));
    let servers = [&near, &far].map(|agent| agent.attach("c", member("shop", &[], &[])));

    drop(near);
    let _near = machine.start("agent", config(&machine), &["b", "c"]);
    for server in &servers {
        client.reach(Tcp, (server.ip(), 80), server);
    }
}

#[test]
fn reference_plugins_map_ports_and_limit_bandwidth() {
    let machine = Machine::new();
    let agent = machine.agent(config(&machine));
    let request = Request { bandwidth: LIMITS, ..network("blue", &[8000]) };
    agent.assert_fails("a", request.clone(), "unknown network 'blue'");
    fs::write(machine.path("a-broken.conf"), "{").unwrap();
    define_blue(&machine, &[json!({"type": "missing"})]);
    agent.assert_fails("b", request.clone(), "capability 'portMappings'");
    agent.assert_fails("c", network("blue", &[]), "CNI plugin 'missing' is in none");
    let portmap = json!({"type": "portmap", "capabilities": {"portMappings": true}});
    let bandwidth = json!({"type": "bandwidth", "capabilities": {"bandwidth": true}});
    define_blue(&machine, &[portmap, bandwidth]);

    let container = agent.attach("d", request);
    assert_eq!([container.ip(), container.gateway()], [ip("10.77.0.2"), ip("10.77.0.1")]);
    assert_limited(&machine.host, &container);
    machine.host.reach(Udp, (container.gateway(), 8000), &container);
    fs::remove_file(machine.path("blue.conflist")).unwrap();
    agent.detach("d");
    assert_no_leaks(&machine, &agent);
}

#[test]
fn plugin_maps_port_on_only_its_address() {
    let machine = Machine::new();
    let remote = machine.remote();
    let agent = machine.agent(config(&machine));
    define_blue(&machine, &[json!({"type": "portmap", "capabilities": {"portMappings": true}})]);
    let container = agent.attach("a", on_address("192.0.2.1", network("blue", &[8000])));
    remote.reach(Tcp, (ip("192.0.2.1"), 8000), &container);
    let service = machine.host.udp(container.gateway(), 8000);
    machine.host.udp(ip("::"), 0).send_to(b"unmapped", service.local_addr().unwrap()).unwrap();
    assert_eq!(receive(&service), "unmapped");
}

#[test]
fn joins_two_networks_with_fixed_address_and_dns_of_plugin() {
    let machine = Machine::new();
    define_blue(&machine, &[]);
    let old_format = json!({
        "cniVersion": "0.2.0", "name": "red", "type": "ptp",
        "ipam": {"type": "host-local", "subnet": "10.77.1.0/24", "dataDir": machine.path("ipam")},
        "dns": {"nameservers": ["192.0.2.53"], "search": ["red.example"]},
    });
    fs::write(machine.path("red.conf"), old_format.to_string()).unwrap();
    let agent = machine.agent(config(&machine));

    let mut request = network("blue", &[]);
    request.networks[0].addresses.push(ip("10.77.0.42"));
    request.networks.extend(network("red", &[]).networks);
    let container = agent.attach("a", request.clone());

    for (position, address) in ["10.77.0.42", "10.77.1.2"].map(ip).into_iter().enumerate() {
        assert_eq!(container.attachment.interfaces[position].addresses, [address]);
        machine.host.reach(Tcp, (address, 80), &container);
    }
    assert_eq!(container.attachment.dns.nameservers, [ip("192.0.2.53")]);
    assert_eq!(container.attachment.dns.search, ["red.example"]);

    agent.assert_fails("b", request, "10.77.0.42 is not available");
    agent.detach("a");
    assert_no_leaks(&machine, &agent);
}

#[test]
fn restart_checks_live_containers_and_deletes_the_rest() {
    let machine = Machine::new();
    define_blue(&machine, &[]);
    let container = machine.agent(config(&machine)).attach("a", network("blue", &[]));
    container.sh("ip address flush eth0");

    let agent = machine.start("agent", config(&machine), &["a"]);
    assert_eq!(agent.networks.attachment("a").unwrap(), container.attachment);
    assert_eq!(container.fetch((container.attachment.dns.nameservers[0], 53)), "dns");
    wait_until("CHECK misses the address", || {
        machine
            .read("log")
            .lines()
            .any(|line| line.contains("CHECK of CNI plugin") && line.contains("10.77.0.2"))
    });

    container.sh("ip address add 10.77.0.2/24 dev eth0");
    drop((agent, container));
    assert_no_leaks(&machine, &machine.agent(config(&machine)));
}

#[test]
fn hanging_plugin_is_killed_and_leaks_nothing() {
    let machine = Machine::new();
    define_blue(&machine, &[script_plugin(&machine, "ADD) sleep 600 & echo $! >pid; wait")]);
    let agent = machine.agent(Config { cni_timeout: Duration::from_secs(10), ..config(&machine) });
    agent.assert_fails(
        "a",
        network("blue", &[]),
        "'script' failed for network 'blue': the plugin timed out",
    );
    wait_until_hanging_process_is_killed(&machine);
    assert_no_leaks(&machine, &agent);
}

#[test]
fn dying_plugin_leaks_nothing_and_gets_del_again() {
    let machine = Machine::new();
    let cases =
        "ADD) echo out of luck >&2; kill -9 $$;; DEL) echo >>attempts; [ $(wc -l <attempts) = 2 ]";
    define_blue(&machine, &[script_plugin(&machine, cases)]);
    let agent = machine.agent(config(&machine));

    let mut request = network("blue", &[]);
    request.networks[0].labels.push(("rack".into(), "7".into()));
    agent.assert_fails("a", request, "out of luck (signal: 9");
    assert_no_leaks(&machine, &agent);

    assert_eq!(machine.read("attempts").lines().count(), 2);
    let input: Value = serde_json::from_str(&machine.read("DEL")).unwrap();
    assert_eq!(input["args"]["cni"]["labels"], json!([{"key": "rack", "value": "7"}]));
    assert_eq!(input["prevResult"]["ips"][0]["address"], "10.77.0.2/24");
}

#[test]
fn restart_during_add_kills_plugin_and_leaks_nothing() {
    let machine = Machine::new();
    // A dropped agent kills its plugins. In a session of its own, the process survives as it would
    // after a crash.
    define_blue(
        &machine,
        &[script_plugin(&machine, "ADD) setsid sh -c 'echo $$ >pid; exec sleep 600'")],
    );
    let agent = machine.agent(config(&machine));

    let networks = agent.networks.clone();
    agent.runtime.spawn(async move { networks.attach("a", network("blue", &[])).await });
    wait_until("the plugin hangs", || machine.read("pid").ends_with('\n'));

    drop(agent);
    let agent = machine.start("agent", config(&machine), &["a"]);
    wait_until_hanging_process_is_killed(&machine);
    assert_no_leaks(&machine, &agent);
}
