//! Ports that all nodes of a type share, and the refusal of ports that no node could get.

use std::collections::BTreeSet;

use mezzo_proto::v1;
use mezzo_proto::v1::master::response::{GetAgents, get_agents};
use mezzo_services_core::api::{Changes, NodeAction};
use mezzo_services_core::{Command, Error};
use mezzo_types::Resources;
use serde_json::{Value, json};

use crate::cluster::{AGENTS, ROLE};
use crate::sizes::fill;
use crate::world::{MANIFEST, World, creation};

const DEFAULT_PORTS: &str = "31000-31099";

/// The ports that the tasks of other frameworks hold, by agent.
#[derive(Default)]
pub struct Rivals(Vec<(usize, Resources)>);

impl Rivals {
    /// Lets the first nodes of a new service choose a port that is taken on the other agents.
    pub fn surprise(world: &mut World) -> Rivals {
        let late_agents = 1 + world.random(2) as usize..AGENTS;
        let hidden = Vec::from_iter(late_agents.map(|agent| (agent, fill(world, agent))));
        let seconds = 1 + world.random(6);
        world.wait(seconds);

        let mut rivals = Rivals::default();
        for (agent, resources) in hidden {
            world.cluster.agents[agent].free += resources;
            let first = 31099 - world.random(3);
            rivals.take(world, agent, &format!("{first}-31099"));
        }
        rivals
    }

    fn take(&mut self, world: &mut World, agent: usize, range: &str) {
        let taken = ports(range).allocate(ROLE);
        let free = &mut world.cluster.agents[agent].free;
        *free = free.without(&taken);
        self.0.push((agent, taken));
    }

    pub fn leave(self, world: &mut World) {
        for (agent, taken) in self.0 {
            world.cluster.agents[agent].free += taken;
        }
    }
}

pub fn with_shared_port(manifest: &str) -> String {
    manifest.replace("port: {default: auto}", "port: {default: same}")
}

fn ports(range: &str) -> Resources {
    format!("ports:[{range}]").parse().unwrap()
}

fn client_ports(world: &World) -> Vec<u16> {
    world.status().nodes.iter().filter_map(|node| node.ports.get("client").copied()).collect()
}

fn with_values(manifest: &str, values: Value) -> Changes {
    Changes { parameters: serde_json::from_value(values).unwrap(), ..creation(manifest) }
}

/// Checks a command as the shell does, for agents with the port ranges in `offered`.
fn check(world: &World, name: &str, command: Command, offered: &[&str]) -> Result<(), Error> {
    let agents = offered.iter().zip(&world.cluster.agents).map(|(range, agent)| {
        let agent_info = v1::AgentInfo {
            id: Some(agent.id.clone()),
            hostname: format!("agent-{}", agent.hostname),
            resources: ports(range).to_proto(),
            ..Default::default()
        };
        get_agents::Agent { agent_info, ..Default::default() }
    });
    let listed = GetAgents { agents: agents.collect(), ..Default::default() };

    for request in world.scheduler.draft(name, command, &mut || 7)?.new_ports {
        request.check(&listed)?;
    }
    Ok(())
}

#[track_caller]
fn assert_refused(outcome: Result<(), Error>, expected: &str) {
    let message = outcome.unwrap_err().to_string();
    assert!(message.contains(expected), "{message}");
}

#[test]
fn added_and_replaced_nodes_get_the_shared_port() {
    let mut world = World::new(0, &with_shared_port(MANIFEST));
    Rivals::default().take(&mut world, AGENTS - 1, "31098-31099");
    world.finish();
    assert_eq!(client_ports(&world), [31097; 3]);

    world.fail_over();
    world.set("nodes", 4).unwrap();
    world.act(NodeAction::Replace, "data-0").unwrap();
    world.finish();
    assert_eq!(client_ports(&world), [31097; 4]);
}

#[test]
fn new_service_gives_up_a_port_that_later_agents_lack() {
    let mut world = World::new(0, &with_shared_port(MANIFEST));
    Rivals::surprise(&mut world);
    assert_eq!(client_ports(&world)[0], 31099);

    world.finish();
    let chosen = BTreeSet::from_iter(client_ports(&world));
    assert!(chosen.len() == 1 && !chosen.contains(&31099), "{chosen:?}");
}

#[test]
fn running_service_keeps_its_port_and_names_an_agent_that_lacks_it() {
    let mut world = World::new(0, &with_shared_port(MANIFEST));
    world.finish();
    let mut rivals = Rivals::default();
    let used = ["data-0", "data-1", "data-2"].map(|node| world.agent_of(node));
    for agent in (0..AGENTS).filter(|agent| !used.contains(agent)) {
        rivals.take(&mut world, agent, "31099-31099");
    }

    world.set("nodes", 4).unwrap();
    world.wait_because("but the port 31099 is not free there");
    world.wait(120);
    rivals.leave(&mut world);
    assert!(!world.finish().contains("stop"));
    assert_eq!(client_ports(&world), [31099; 4]);
}

#[test]
fn package_with_a_new_default_keeps_the_stored_ports() {
    for number in [0, 31007] {
        let old = MANIFEST
            .replace(
                "port: {default: auto}",
                &format!("port: {{type: integer, default: {number}}}"),
            )
            .replace("parameters.port }}", "parameters.port or 'auto' }}");
        let mut world = World::new(0, &old);
        world.finish();
        let before = client_ports(&world);

        world.command(Command::Update(creation(&with_shared_port(MANIFEST)))).unwrap();
        assert_eq!(world.finish(), "");
        world.act(NodeAction::Replace, "data-1").unwrap();
        world.finish();
        world.command(Command::Rollback).unwrap();
        assert_eq!(world.finish(), "");
        assert_eq!(client_ports(&world), before);
    }
}

#[test]
fn port_that_becomes_shared_keeps_the_number_of_the_leader() {
    let mut world = World::deployed();
    let leader_port = client_ports(&world)[0];
    world.set("port", "same").unwrap();
    assert!(!world.finish().contains("stop data-0"));
    assert_eq!(client_ports(&world), [leader_port; 3]);

    world.set("port", 31007).unwrap();
    world.finish();
    world.command(Command::Rollback).unwrap();
    world.finish();
    assert_eq!(client_ports(&world), [leader_port; 3]);
}

#[test]
fn adoption_keeps_a_shared_port_that_the_backup_lacks() {
    let mut world = World::new(0, &with_shared_port(MANIFEST));
    let backup = world.store.clone();
    let mut rivals = Rivals::default();
    rivals.take(&mut world, AGENTS - 1, "31099-31099");
    world.finish();
    rivals.leave(&mut world);

    world.restore(&backup);
    world.wait(60);
    world.adopt(false).unwrap();
    world.set("nodes", 4).unwrap();
    world.finish();
    assert_eq!(client_ports(&world), [31098; 4]);
}

#[test]
fn new_service_is_refused_if_too_few_agents_can_provide_its_port() {
    let mut world = World::new(0, &MANIFEST.replace("default: auto", "default: 31007"));
    world.finish();
    let create = |port: &str, offered: &[&str]| {
        let changes = with_values(MANIFEST, json!({ "port": port }));
        check(&world, "other", Command::Create(changes), offered)
    };

    assert_refused(
        create("3306", &[DEFAULT_PORTS; 3]),
        "agent-0 has only the ports [31000-31099]; choose another port with --set port=same",
    );
    assert_refused(create("31007", &[DEFAULT_PORTS; 3]), "another service keeps it on agent-");
    assert_refused(create("same", &["1-9", "5-19", "10-29"]), "no 3 agents offer the same port");

    create("3306", &[DEFAULT_PORTS, "1-4000", "1-4000", "1-4000"]).unwrap();
    create("31007", &[DEFAULT_PORTS; AGENTS]).unwrap();
    create("same", &["1-9", "5-19", "40-49", "9-29"]).unwrap();
    // The missing agents may still join.
    create("3306", &["1-4000"]).unwrap();
    create("same", &[]).unwrap();
}

#[test]
fn update_is_refused_if_a_node_cannot_get_its_port_on_its_agent() {
    let mut world = World::deployed();
    let mut offered = ["1-4000"; AGENTS];
    offered[world.agent_of("data-1")] = DEFAULT_PORTS;
    let update = |manifest, values| Command::Update(with_values(manifest, values));

    let unoffered = update(MANIFEST, json!({ "port": 3306 }));
    assert_refused(check(&world, "db", unoffered, &offered), "offer the port 3306");

    // A port that was accepted earlier prevents no other change.
    world.set("port", 3306).unwrap();
    check(&world, "db", update(MANIFEST, json!({ "version": 2 })), &offered).unwrap();
}

#[test]
fn one_agent_cannot_have_a_port_twice() {
    let mut world = World::new(0, MANIFEST);
    world.set("placement", "").unwrap();
    for agent in 1..AGENTS {
        fill(&mut world, agent);
    }
    world.finish();
    assert_refused(world.set("port", "same"), "because they share an agent");

    let repeated = MANIFEST.replace("ports: {", "ports: {peer: 31007, ");
    let create = Command::Create(with_values(&repeated, json!({ "port": 31007 })));
    assert_refused(check(&world, "other", create, &[]), "two ports of data-0");
}
