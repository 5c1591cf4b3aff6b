//! Random histories. The incremental changes must add up to the snapshot that a new leader derives
//! from the log.

use mezzo_proto::storage::v1::command::Command;
use mezzo_proto::storage::v1::{ForgetTasks, PlaceTasks, Placement, TaskKey};
use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone)]
enum Step {
    Join { agent: u8, host: u8 },
    Silence { agent: u8 },
    Remove { agent: u8 },
    Run { task: u8, agent: u8, subnet: u8, segments: usize },
    End { task: u8 },
    Publish { key: u8, names: Vec<(u8, u8)> },
    SetPort(u16),
    SetRange(u8),
    FailOver,
}

fn step() -> impl Strategy<Value = Step> {
    let id = || 0..4_u8;
    let names = prop::collection::vec((id(), id()), 0..4);
    prop_oneof![
        3 => (id(), id()).prop_map(|(agent, host)| Step::Join { agent, host }),
        1 => id().prop_map(|agent| Step::Silence { agent }),
        1 => id().prop_map(|agent| Step::Remove { agent }),
        6 => (id(), id(), 0..3_u8, 0..3_usize)
            .prop_map(|(task, agent, subnet, segments)| Step::Run { task, agent, subnet, segments }),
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
        Step::Run { task, agent, subnet, segments } => {
            let running =
                Task::at(&agent.to_string(), &format!("10.0.{}.{}", subnet * 4, task / 2));
            let running = running.in_segments(&["front", "back"][..segments]);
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
        Step::SetRange(octet) => {
            // The range cannot change while tasks use it.
            world.update(&format!(r#"{{"range":"10.{octet}.0.0/20"}}"#)).ok();
        }
        Step::FailOver => {
            let before = (world.heard.clone(), world.log.len());
            world.fail_over();
            assert_eq!((world.heard.clone(), world.log.len()), before);
        }
    }
}

fn history() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![20 => step(), 1 => (0..2_u8).prop_map(Step::SetRange)];
    prop::collection::vec(step, 0..40)
}

/// Runs `steps` on a leader. Returns a follower that has only `last_records` records of the last
/// step.
fn follower_after(steps: Vec<Step>, last_records: usize) -> World {
    let leader = &mut World::new();
    let mut follower = World::default();
    follower.restart();

    for step in steps {
        replicate(leader, &mut follower, usize::MAX);
        apply(leader, step.clone());
        follower.machines = leader.machines.clone();
        follower.machines.forget_reports();
        follow_core(&mut follower.network, &step);
        follower.end_round();
    }
    replicate(leader, &mut follower, last_records);
    follower
}

fn replicate(leader: &World, follower: &mut World, count: usize) {
    for record in leader.log.iter().skip(follower.log.len()).take(count) {
        follower.log.push(record.clone());
        follower.network.apply(&mut follower.state, record);
        follower.end_round();
    }
}

fn follow_core(network: &mut Network, step: &Step) {
    let framework_id = APPS.to_owned();
    match step {
        Step::Join { agent, .. } | Step::Silence { agent } | Step::Remove { agent } => {
            network.observe(&ViewChange::AgentRemoved(agent.to_string().into()));
        }
        Step::Run { task, .. } => {
            let task_id = task.to_string();
            let placements = vec![Placement { framework_id, task_id, ..Placement::default() }];
            network.observe_command(&Command::PlaceTasks(PlaceTasks { placements }));
        }
        Step::End { task } => {
            let tasks = vec![TaskKey { framework_id, task_id: task.to_string() }];
            network.observe_command(&Command::ForgetTasks(ForgetTasks { tasks }));
        }
        _ => {}
    }
}

proptest! {
    #[test]
    fn follower_with_the_whole_log_takes_over_without_work(steps in history()) {
        let mut world = follower_after(steps, usize::MAX);
        world.lead(None);
        prop_assert_eq!(world.network.refresh(&mut world.state, &world.machines), []);
        prop_assert_eq!(world.state.poll_effect(), None);
    }

    #[test]
    fn follower_leads_like_a_master_that_loads_its_log(
        earlier in history(),
        last_records in 0..3_usize,
        later in history(),
    ) {
        let mut follower = follower_after(earlier, last_records);
        let machines = follower.machines.clone();
        let mut loaded = World { log: follower.log.clone(), machines, ..World::default() };
        let initial = Settings::tunneled(RANGE.parse().unwrap(), 5000);
        follower.lead(Some(initial.clone()));
        follower.end_round();
        loaded.elect(Some(initial));

        for step in later {
            prop_assert_eq!((&follower.heard, &follower.log), (&loaded.heard, &loaded.log));
            apply(&mut follower, step.clone());
            apply(&mut loaded, step);
        }
    }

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
