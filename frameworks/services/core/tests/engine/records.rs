//! Stored records of earlier versions. Each line of `records.jsonl` is a whole store. Never change
//! or remove a line.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_services_core::api::{Changes, ServiceState};
use mezzo_services_core::{Command, Config, Error, Scheduler};
use mezzo_types::Now;
use serde_json::Value;

use crate::world::{MANIFEST, Store, World, creation};
use crate::{backups, simulation};

const SAMPLES: &str = include_str!("records.jsonl");

/// Number of seeds of the simulation whose records must have samples.
const SEEDS: u64 = 6;

type Sample = BTreeMap<String, Value>;

fn samples() -> impl Iterator<Item = Sample> {
    SAMPLES.lines().map(|line| serde_json::from_str(line).unwrap())
}

fn restore(sample: &Sample) -> Scheduler {
    let records = sample.iter().map(|(key, value)| (key.clone(), value.to_string().into_bytes()));
    Scheduler::restore(Config::default(), Now { mono_ns: 1, unix_ns: 1 }, &records.collect())
        .unwrap()
}

/// Omits the journal, whose crate has its own sample.
fn sample_of(store: &Store) -> Sample {
    let parse = |bytes: &[u8]| serde_json::from_slice(bytes).unwrap();
    let records = store.iter().filter(|(key, _)| !key.starts_with(mezzo_journal::KEY_PREFIX));
    records.map(|(key, bytes)| (key.clone(), parse(bytes))).collect()
}

/// Returns whether `new` has every field of `old`, with the same value.
fn contains(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => {
            old.iter().all(|(key, old)| new.get(key).is_some_and(|new| contains(new, old)))
        }
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| contains(new, old))
        }
        _ => new == old,
    }
}

/// Collects the names of the fields that have values, and the names of variants.
fn collect_names(value: &Value, names: &mut BTreeSet<String>) {
    let is_name = |text: &str| text.chars().all(|c| c.is_ascii_alphabetic() || c == '_');
    match value {
        Value::Object(fields) => {
            for (key, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
                if is_name(key) {
                    names.insert(key.clone());
                }
                collect_names(value, names);
            }
        }
        Value::Array(items) => {
            for item in items {
                collect_names(item, names);
            }
        }
        Value::String(text) if is_name(text) && text.starts_with(char::is_uppercase) => {
            names.insert(text.clone());
        }
        _ => {}
    }
}

fn names_in(sample: &Sample) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for record in sample.values() {
        collect_names(record, &mut names);
    }
    names
}

#[test]
fn samples_are_read_without_loss() {
    for (index, sample) in samples().enumerate() {
        let scheduler = restore(&sample);
        let service = serde_json::to_value(scheduler.service("db").unwrap()).unwrap();
        assert!(contains(&service, &sample["service/db"]), "line {}: {service}", index + 1);
    }
}

#[test]
fn empty_update_after_an_upgrade_restarts_nothing() {
    let scheduler = restore(&samples().next().unwrap());
    let draft = scheduler.draft("db", Command::Update(Changes::default()), &mut || 0).unwrap();
    assert_eq!(scheduler.status(&draft.service).state, ServiceState::Ready);
}

/// This test appends the missing samples if `MEZZO_RECORD=1` is set.
#[test]
#[expect(clippy::disallowed_methods, reason = "records samples")]
fn every_stored_field_has_a_sample() {
    let mut world = World::new(0, &backups::manifest());
    world.set("schedule", "0 3 * * *").unwrap();
    world.set("port", "same").unwrap();
    world.finish();
    let leader = world.cluster.find("server", "data-0").unwrap();
    world.cluster.check(&leader, backups::NEEDS_RECOVERY);
    let claimant = world.cluster.find("server", "data-2").unwrap();
    world.cluster.check(&claimant, 10);
    world.cluster.check(&claimant, 1);
    world.cluster.is_cleanup_stuck = true;
    let server = world.cluster.find("server", "data-1").unwrap();
    world.cluster.delay_exit(&server, 0);
    world.tick();

    let mut restored = World::deployed();
    restored.restore(&restored.store.clone());

    let mut missing = Vec::new();
    let mut known = BTreeSet::from_iter(samples().flat_map(|sample| names_in(&sample)));
    let stores = (0..SEEDS).flat_map(simulation::stores);
    for store in [world.store, restored.store].into_iter().chain(stores) {
        let sample = sample_of(&store);
        let names = names_in(&sample);
        if !names.is_subset(&known) {
            known.extend(names);
            missing.push(serde_json::to_string(&sample).unwrap() + "\n");
        }
    }

    if std::env::var("MEZZO_RECORD").is_ok() {
        let text = SAMPLES.to_owned() + &missing.concat();
        std::fs::write("tests/engine/records.jsonl", text).unwrap();
        return;
    }
    assert!(missing.is_empty(), "new fields have no samples; run this test with MEZZO_RECORD=1");
}

#[test]
fn unreadable_record_holds_only_its_service() {
    let damages =
        [("service/db", "\"Running\"", "\"Flying\""), ("package/db", "count: 2", "cost: 2")];
    for (key, old, new) in damages {
        let mut world = World::deployed();
        let other = Command::Create(creation(MANIFEST));
        world
            .scheduler
            .commit(world.now, world.scheduler.draft("other", other, &mut || 7).unwrap());
        world.tick();

        let intact = world.store[key].clone();
        let damaged = String::from_utf8_lossy(&intact).replace(old, new).into_bytes();
        world.store.insert(key.to_owned(), damaged.clone());
        world.fail_over();
        world.wait(60);

        let status = world.scheduler.status_of(world.now, "db").unwrap();
        assert!(status.state == ServiceState::Failed && status.reasons[0].contains(key));
        assert_eq!(
            world.scheduler.status_of(world.now, "other").unwrap().state,
            ServiceState::Busy
        );
        assert!(world.command(Command::Create(creation(MANIFEST))).is_err());
        assert_eq!(world.store.insert(key.to_owned(), intact), Some(damaged));
        world.fail_over();
        assert_eq!(world.finish(), "");
    }
}

#[test]
fn undecryptable_service_is_left_alone_until_it_is_given_up() {
    let mut world = World::deployed();
    world.store.insert("service/db".to_owned(), Vec::new());
    let before = world.store.clone();

    let config =
        Config { undecryptable_keys: ["service/db".to_owned()].into(), ..Config::default() };
    world.scheduler = Scheduler::restore(config, world.now, &world.store).unwrap();
    world.scheduler.store_again("db");
    world.cluster.subscribe();
    world.wait(60);

    let refusal = world.command(Command::Create(creation(MANIFEST)));
    assert!(matches!(refusal, Err(Error::Undecryptable(_))));
    assert_eq!(world.store, before);

    world.scheduler.forget_undecryptable("db");
    world.tick();
    assert_eq!(world.keys(), ["framework", "framework/ids"]);
}
