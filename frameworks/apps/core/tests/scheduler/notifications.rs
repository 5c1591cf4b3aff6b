//! The messages that a target of notifications gets from the core's journal.

use mezzo_apps_notifications::api::NewTarget;
use mezzo_apps_notifications::{DeliveryRound, Notifier, Rights, TargetId, TargetSecrets};
use mezzo_journal::Entry;
use mezzo_proto::v1::TaskState;
use serde_json::json;

use crate::world::{World, app};

const APPS: usize = 5;

struct Administrator;

impl Rights for Administrator {
    fn may_manage(&self, _: Option<&str>, _: &TargetId) -> bool {
        true
    }

    fn may_view(&self, _: Option<&str>, _: &Entry) -> bool {
        true
    }
}

/// Lets a second pass, and returns the entries of each new message.
fn tick(world: &mut World, notifier: &mut Notifier) -> Vec<Vec<Entry>> {
    world.run(1.0);
    let requests = notifier.advance(&DeliveryRound {
        now: world.now(),
        journal: world.scheduler.journal(),
        rights: &Administrator,
        is_read_only: false,
    });

    for request in &requests {
        notifier.finish(world.now(), &request.ticket, Ok(()));
    }
    requests.into_iter().map(|request| request.message.unwrap().entries).collect()
}

#[test]
fn thousand_crashes_give_few_messages() {
    let names = Vec::from_iter((0..APPS).map(|number| format!("/web{number}")));
    let apps = names.iter().map(|name| app(name, 1, json!({"backoffFactor": 1})));
    let mut world = World::running(2, &Vec::from_iter(apps));

    let mut notifier = Notifier::default();
    let target = TargetId::new(None, "ops").unwrap();
    let settings = TargetSecrets::new(&target, NewTarget::default(), None).unwrap();
    notifier.put(world.now(), target, settings, world.scheduler.journal()).unwrap();

    let mut messages = Vec::new();
    for name in names.iter().cycle().take(1000) {
        world.cluster.report(&world.ids(name)[0], TaskState::TaskFailed);
        messages.extend(tick(&mut world, &mut notifier));
    }
    for _ in 0..1200 {
        messages.extend(tick(&mut world, &mut notifier));
    }

    // The first problem and the first end leave at once. The other apps follow a minute later.
    assert!(messages.len() <= 4, "{messages:#?}");
    let states = Vec::from_iter(messages.iter().flatten().map(Entry::is_open));
    assert_eq!(states, [[true; APPS], [false; APPS]].concat());
}
