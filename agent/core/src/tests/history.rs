//! The statuses and completed tasks that the agent reports to a new leader.

use mezzo_proto::internal::v1::{ListTasks, TaskList};

use super::*;
use crate::history::HISTORY_TASKS_MAX;

fn list(world: &mut World, completed_max: u32) -> TaskList {
    world.send_as_master(master_to_agent::Message::ListTasks(ListTasks { completed_max }));
    let Some(Effect::Send { message, .. }) = world.effects.pop() else { panic!("no reply") };
    let Some(agent_to_master::Message::TaskList(list)) = message.message else { panic!("no list") };
    list
}

fn states(statuses: &[v1::TaskStatus]) -> Vec<String> {
    statuses.iter().map(|status| short_state_name(status.state())).collect()
}

#[test]
fn list_omits_statuses_that_will_be_resent() {
    let mut world = World::registered();
    world.running("t");
    world.acknowledge("t");
    assert_eq!(states(&list(&mut world, 0).tasks[0].acknowledged), ["STARTING"]);
}

#[test]
fn task_of_removed_framework_is_listed_once_as_killed() {
    let mut world = World::registered();
    let container = world.running("t");
    world.shutdown_framework();
    let while_ending = list(&mut world, 9).completed;
    assert_eq!(states(&while_ending[0].statuses), ["STARTING", "RUNNING", "KILLED"]);
    world.exited(&container, 15);
    assert_eq!(list(&mut world, 9).completed, while_ending);
}

#[test]
fn newest_tasks_survive_reboot_but_not_new_id() {
    let mut world = World::registered();
    for _ in 0..HISTORY_TASKS_MAX {
        let container = world.running("t");
        world.exited(&container, 0);
        world.destroyed(&container);
        while world.acknowledge("t").is_some() {}
    }
    world.running("interrupted");

    world.restart(Config { boot_id: "boot-2".into(), ..config() }, &[]);
    world.register(LINK, TERM);
    assert_eq!(world.records.completed_tasks.len(), HISTORY_TASKS_MAX);
    let listed =
        Vec::from_iter(list(&mut world, 2).completed.iter().map(|task| states(&task.statuses)));
    assert_eq!(listed, [["STARTING", "RUNNING", "LOST"], ["STARTING", "RUNNING", "FINISHED"]]);

    world.records.identity = None;
    world.restart(config(), &[]);
    assert!(world.records.completed_tasks.is_empty());
}

#[test]
#[expect(deprecated, reason = "frameworks can still set an image's `credential`")]
fn completed_task_has_no_passwords() {
    let password = || "hunter2".to_owned();
    let mut info = task("t");
    info.health_check.get_or_insert_default().command.get_or_insert_default().value =
        Some(password());
    info.check.get_or_insert_default().command.get_or_insert_default().command.value =
        Some(password());

    let container = info.container.get_or_insert_default();
    let parameter = v1::Parameter { key: "env".to_owned(), value: password() };
    container.docker.get_or_insert_default().parameters.push(parameter);
    let image = container.mesos.get_or_insert_default().image.get_or_insert_default();
    let image = image.docker.get_or_insert_default();
    image.name = "alpine".to_owned();
    image.credential.get_or_insert_default().secret = Some(password());

    let mut world = World::registered();
    world.run(&info, framework(&[]));
    world.shutdown_framework();
    let listed = format!("{:?}", list(&mut world, 1).completed);
    assert!(listed.contains("alpine") && !listed.contains("hunter2"), "{listed}");
}
