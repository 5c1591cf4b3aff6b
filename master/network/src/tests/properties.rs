//! Random histories. The incremental changes must add up to the snapshot that a new leader derives
//! from the log.

use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone)]
enum Step {
    Join { agent: u8, host: u8 },
    Silence { agent: u8 },
    Remove { agent: u8 },
    Run { task: u8, agent: u8, subnet: u8 },
    End { task: u8 },
    Publish { key: u8, names: Vec<(u8, u8)> },
    SetPort(u16),
    FailOver,
}

fn step() -> impl Strategy<Value = Step> {
    let id = || 0..4_u8;
    let names = prop::collection::vec((id(), id()), 0..4);
    prop_oneof![
        3 => (id(), id()).prop_map(|(agent, host)| Step::Join { agent, host }),
        1 => id().prop_map(|agent| Step::Silence { agent }),
        1 => id().prop_map(|agent| Step::Remove { agent }),
        6 => (id(), id(), 0..3_u8)
            .prop_map(|(task, agent, subnet)| Step::Run { task, agent, subnet }),
        1 => id().prop_map(|task| Step::End { task }),
        3 => (id(), names).prop_map(|(key, names)| Step::Publish { key, names }),
        1 => (5000..6000_u16).prop_map(Step::SetPort),
        1 => Just(Step::FailOver),
    ]
}

fn apply(world: &mut World, step: Step) {
    match step {
        Step::Join { agent, host } => {
            world.join(&agent.to_string(), host);
        }
        Step::Silence { agent } => world.set_agent(&agent.to_string(), Some(Agent::silent_on(9))),
        Step::Remove { agent } => world.set_agent(&agent.to_string(), None),
        Step::Run { task, agent, subnet } => {
            let running =
                Task::at(&agent.to_string(), &format!("10.0.{}.{}", subnet * 4, task / 2));
            world.set_task(&task.to_string(), Some(running));
        }
        Step::End { task } => world.set_task(&task.to_string(), None),
        Step::Publish { key, names } => {
            let names = names.iter().map(|(name, task)| {
                stable(&format!("{name}.mezzo.internal"), &[&task.to_string()])
            });
            world.publish(&key.to_string(), names);
        }
        Step::SetPort(port) => world.update(&format!(r#"{{"port":{port}}}"#)).unwrap(),
        Step::FailOver => {
            let before = (world.heard.clone(), world.log.len());
            world.fail_over();
            assert_eq!((world.heard.clone(), world.log.len()), before);
        }
    }
}

proptest! {
    #[test]
    fn assignments_are_unique_and_survive_failovers(steps in prop::collection::vec(step(), 0..60)) {
        let world = &mut World::new();
        let mut first_addresses = BTreeMap::new();
        for step in steps.into_iter().chain([Step::FailOver]) {
            apply(world, step);

            let machines = world.details().machines;
            let subnets =
                Vec::from_iter(machines.iter().filter_map(|it| it.subnet.parse::<Ipv4Net>().ok()));
            prop_assert_eq!(subnets.len(), world.heard.peers.len());
            prop_assert_eq!(
                BTreeSet::from_iter(&subnets),
                BTreeSet::from_iter(world.heard.peers.keys())
            );
            for (_, address) in world.heard.roles.keys() {
                prop_assert!(
                    subnets.iter().any(|subnet| subnet.contains(&Ipv4Addr::from(*address)))
                );
            }

            for entry in world.heard.addresses.values() {
                let first = first_addresses.entry(entry.names.clone()).or_insert(entry.address);
                prop_assert_eq!(*first, entry.address);
            }
        }
    }
}
