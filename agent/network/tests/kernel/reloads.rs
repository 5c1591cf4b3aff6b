//! Firewalls that flush, save and load the whole ruleset.

use mezzo_agent_network::Config;
use mezzo_agent_network::Protocol::{Tcp, Udp};

use crate::fixture::{Machine, bridge, dual_stack, on_address};
use crate::node::{ip, transfer, wait_until};

fn save(machine: &Machine) -> String {
    let file = machine.path("nftables.conf").display().to_string();
    machine.host.sh(&format!("nft list ruleset >{file}"));
    file
}

/// Returns the sorted lines of the ruleset, without comments.
fn ruleset(machine: &Machine) -> String {
    machine.host.sh("nft --stateless list ruleset | sed 's/comment.*//' | sort")
}

#[test]
fn rules_survive_flush_even_if_they_cannot_be_restored() {
    let machine = Machine::new();
    let host = &machine.host;
    let remote = machine.remote();
    let agent = machine.agent(dual_stack());
    let container = agent.attach("a", bridge(&[8000]));

    let routes = [
        (&remote, (ip("192.0.2.1"), 8000), &container),
        (&remote, (ip("2001:db8::1"), 8000), &container),
        (host, (ip("127.0.0.1"), 8000), &container),
        (&container, (ip("192.0.2.2"), 80), &remote),
    ];
    let streams = routes.map(|(client, target, server)| client.stream_to(target, server));

    // Replace `nft` with `false`, so that the agent cannot load its rules again.
    let nft = machine.path("nft").display().to_string();
    host.sh(&format!(
        "cp $(command -v nft) {nft}; mount --bind /bin/false $(command -v nft); {nft} flush ruleset"
    ));

    for (client, server) in &streams {
        transfer(client, server);
    }
    for (client, target, server) in routes {
        client.reach(Udp, target, server);
    }
}

#[test]
fn saved_ruleset_loads_over_changed_mappings_and_leaves_no_trace() {
    let machine = Machine::new();
    let host = &machine.host;
    let agent = machine.agent(dual_stack());
    agent.attach("old", bridge(&[8000, 9000]));
    agent.attach("local", on_address("127.0.0.1", bridge(&[7000])));
    let file = save(&machine);

    agent.detach("old");
    agent.detach("local");
    let container = agent.attach("new", bridge(&[8000]));
    let expected = ruleset(&machine);

    for content in [
        format!("cat {file}"),
        format!("echo flush ruleset; cat {file}"),
        "echo flush ruleset".to_owned(),
    ] {
        host.sh(&format!("({content}) | nft -f -"));
        host.reach(Tcp, (ip("127.0.0.1"), 8000), &container);
        wait_until("the rules are as before", || ruleset(&machine) == expected);
    }
}

#[test]
fn agent_without_containers_deletes_tables_of_earlier_boot() {
    let machine = Machine::new();
    let host = &machine.host;
    let agent = machine.agent(dual_stack());
    host.sh("nft add table inet mezzo0_of_operator");
    agent.attach("a", bridge(&[8000]));
    let file = save(&machine);
    drop(agent);
    wait_until("the owned table is gone", || !ruleset(&machine).contains("owner"));
    host.sh(&format!(
        "sed -i 's/Boot /Boot 0/' {file}; ip link delete mezzo0; nft flush ruleset; nft -f {file}"
    ));

    let _agent = machine.start("next", Config::default(), &[]);
    let is_clean = || host.sh("nft list tables") == "table inet mezzo0_of_operator";
    assert!(is_clean());
    host.sh(&format!("nft -f {file}"));
    wait_until("the tables are gone again", is_clean);
}
