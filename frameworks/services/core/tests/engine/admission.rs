//! The shares of roles, the master's limits, and the way out for services that are older than these
//! limits.

use mezzo_services_core::api::{Changes, NodeAction, NodeSelection, PackageSource};
use mezzo_services_core::{Command, Config, Effect, Error, Input, Package, Scheduler};
use mezzo_types::Now;
use serde_json::Value;

use crate::world::{Store, World, creation, files};

const NOW: Now = Now { mono_ns: 1, unix_ns: 1 };
const DELETE: Command = Command::Delete { data: true, force: false };

/// A package with few templates, for tests that create many services or nodes.
const SMALL: &str = "
name: small
parameters: {nodes: {type: integer, default: 1}, note: {default: ''}}
nodes: {data: {count: nodes, resources: {cpus: 1, mem: 64, volume: 64}, run: server}}
";

fn start(store: &Store) -> Scheduler {
    let mut scheduler = Scheduler::restore(Config::default(), NOW, store).unwrap();
    scheduler.handle(NOW, Input::Subscribed { id: "framework".into(), is_local: true });
    scheduler
}

fn apply(scheduler: &mut Scheduler, name: &str, command: Command) -> Result<(), Error> {
    let draft = scheduler.draft(name, command, &mut || 7)?;
    scheduler.commit(NOW, draft);
    Ok(())
}

fn create(role: &str, nodes: usize) -> Command {
    let parameters = [("role".to_owned(), role.into()), ("nodes".to_owned(), nodes.into())].into();
    Command::Create(Changes { parameters, ..creation(SMALL) })
}

fn set(name: &str, value: impl Into<Value>) -> Command {
    let parameters = [(name.to_owned(), value.into())].into();
    Command::Update(Changes { parameters, ..Changes::default() })
}

/// Repeats `command` for new services until the scheduler refuses it. Returns the number of
/// services and the refusal.
fn fill(scheduler: &mut Scheduler, command: impl Fn(usize) -> Command) -> (usize, String) {
    let refusal = (0..400).find_map(|number| {
        let error = apply(scheduler, &format!("a{number}"), command(number)).err()?;
        Some((number, error.to_string()))
    });
    refusal.unwrap()
}

/// Carries out the writes, and returns the framework's latest roles.
fn flush(scheduler: &mut Scheduler, store: &mut Store) -> Vec<String> {
    let mut latest = Vec::new();
    while let Some(effect) = scheduler.poll_effect() {
        match effect {
            Effect::Persist(batch) => {
                for (key, value) in batch {
                    store.remove(&key);
                    store.extend(value.map(|value| (key, value)));
                }
            }
            Effect::Roles { roles, .. } => latest = roles,
            _ => {}
        }
    }
    latest
}

/// Stores a service as a version without limits would have. `edit` changes its record.
fn store_unchecked(store: &mut Store, name: &str, command: Command, edit: impl Fn(&mut Value)) {
    let mut scheduler = start(&Store::new());
    apply(&mut scheduler, name, command).unwrap();
    flush(&mut scheduler, store);
    let record = store.get_mut(&format!("service/{name}")).unwrap();
    let mut service = serde_json::from_slice(record).unwrap();
    edit(&mut service);
    *record = service.to_string().into_bytes();
}

fn long_role() -> String {
    format!("shop/{}", "x".repeat(1000))
}

#[test]
fn role_cannot_fill_the_framework_info() {
    let mut scheduler = start(&Store::new());
    let (count, refusal) = fill(&mut scheduler, |_| create(&long_role(), 1));
    assert!(count == 42 && refusal.contains("'shop' cannot have more bytes"), "{count}: {refusal}");
    apply(&mut scheduler, "zk", create("bank", 1)).unwrap();
    apply(&mut scheduler, "a0", DELETE).unwrap();
    apply(&mut scheduler, "more", create(&long_role(), 1)).unwrap();
}

#[test]
fn role_cannot_take_all_services_with_sub_roles() {
    let mut scheduler = start(&Store::new());
    let (count, refusal) = fill(&mut scheduler, |number| create(&format!("shop/{number}"), 1));
    assert!(count == 384 && refusal.contains("more services"), "{count}: {refusal}");
    apply(&mut scheduler, "zk", create("bank", 1)).unwrap();
}

#[test]
fn role_above_its_share_of_the_storage_can_update_and_shrink() {
    let mut store = Store::new();
    for number in 0..33 {
        store_unchecked(&mut store, &format!("a{number}"), create(&long_role(), 125), |_| ());
    }
    let mut scheduler = start(&store);

    for (name, command) in [("more", create("shop", 1)), ("a0", set("nodes", 126))] {
        let refusal = apply(&mut scheduler, name, command).unwrap_err().to_string();
        assert!(refusal.contains("'shop' cannot have more stored bytes"), "{refusal}");
    }

    apply(&mut scheduler, "zk", create("bank", 1)).unwrap();
    apply(&mut scheduler, "a0", set("note", "new")).unwrap();
    apply(&mut scheduler, "a0", set("nodes", 124)).unwrap();
    apply(&mut scheduler, "a1", DELETE).unwrap();
}

#[test]
fn rejects_service_whose_record_would_exceed_a_value_of_the_store() {
    let mut scheduler = start(&Store::new());
    let result = apply(&mut scheduler, "a", create(&long_role(), 250));
    assert!(matches!(result, Err(Error::LargeRecord(_))), "{result:?}");

    apply(&mut scheduler, "a", create("shop", 250)).unwrap();
    let parameters = [("note".to_owned(), "\u{1}".repeat(680).into())].into();
    let selection = NodeSelection { nodes: vec!["data".to_owned()], parameters };
    let update = Command::Nodes { action: NodeAction::Update, selection, force: false };
    let result = apply(&mut scheduler, "a", update);
    assert!(matches!(result, Err(Error::LargeRecord(_))), "{result:?}");
}

#[test]
fn rejects_packages_that_expand_too_far() {
    let list = |count, entry: &str| {
        String::from_iter((0..count).map(|number| format!("n{number}: {entry}, ")))
    };
    let sidecars = format!("run: server, sidecars: {{{}}}", list(100, "{run: a, mem: 1}"));
    let endless = "env: {A: '{% for _ in range(9999) %}{% include \"big.j2\" %}{% endfor %}'}";

    for (manifest, expected) in [
        (SMALL.replace("run: server", &sidecars), "the server and its sidecars would have"),
        (format!("{SMALL}files: {{{}}}", list(2, "big")), "files of the task would have"),
        (format!("{SMALL}files: {{{}}}", list(1000, "big")), "at most 524288 bytes"),
        (format!("{SMALL}{endless}"), "at most 524288 bytes"),
    ] {
        let mut package = files(&manifest);
        package.extend(["big", "big.j2"].map(|name| (name.to_owned(), "x".repeat(100_000))));

        let checked = Package::try_from(package.clone()).and_then(Package::check);
        let changes =
            Changes { package: Some(PackageSource::Files(package)), ..Changes::default() };
        for result in [checked, apply(&mut start(&Store::new()), "a", Command::Create(changes))] {
            let refusal = result.unwrap_err().to_string();
            assert!(refusal.contains(expected), "{refusal}");
        }
    }
}

#[test]
fn running_service_keeps_its_role_beside_too_many_stored_roles() {
    let mut store = World::deployed().store;
    for number in 0..76 {
        store_unchecked(&mut store, &format!("a{number}"), create(&long_role(), 1), |_| ());
    }

    let mut scheduler = start(&store);
    let roles = flush(&mut scheduler, &mut store);
    assert!(roles.contains(&"services/db".to_owned()));
    assert!(roles.iter().map(String::len).sum::<usize>() < 60_000);

    let is_blocked = |scheduler: &Scheduler, name: &str| {
        scheduler.status_of(NOW, name).unwrap().reasons[0].starts_with("no task can start")
    };
    assert!(is_blocked(&scheduler, "a75"));

    for number in 0..30 {
        apply(&mut scheduler, &format!("a{number}"), DELETE).unwrap();
    }
    assert_eq!(flush(&mut scheduler, &mut store).len(), 47);
    assert!(!is_blocked(&scheduler, "a75"));
}

#[test]
fn stored_service_with_too_large_a_record_does_not_grow() {
    let mut store = Store::new();
    let lengthen = |service: &mut Value| {
        service["definition"]["parameters"]["role"] = long_role().into();
    };
    store_unchecked(&mut store, "a", create("shop", 250), lengthen);

    let mut scheduler = start(&store);
    while let Some(effect) = scheduler.poll_effect() {
        assert!(!matches!(effect, Effect::Call(call) if call.revive.is_some()));
    }
    assert!(
        scheduler.status_of(NOW, "a").unwrap().reasons[0].starts_with("no new volume is reserved")
    );

    apply(&mut scheduler, "a", DELETE).unwrap();
    assert!(scheduler.status_of(NOW, "a").is_none());
}

#[test]
fn scheduler_without_launches_only_deletes() {
    let mut world = World::deployed();
    let config = Config { no_launches: true, ..Config::default() };
    world.scheduler = Scheduler::restore(config, world.now, &world.store).unwrap();
    world.cluster.subscribe();
    world.tick();
    world.set("version", 2).unwrap();
    world.crash("data-1");
    world.wait(120);
    assert_eq!(world.versions(), [1; 4]);
    assert!(world.status().reasons[0].starts_with("launches are off"));

    world.checker.allows_stops = true;
    world.checker.allows_deletion = true;
    world.command(DELETE).unwrap();
    world.run_until(|world| world.scheduler.status_of(world.now, "db").is_none());
}
