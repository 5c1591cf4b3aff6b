//! The defaults, rules and variables of gangs.

use std::collections::BTreeMap;

use mezzo_apps_model::{App, GangLaunch, Launch, Overlap};
use serde_json::{Value, json};

use crate::{assert_round_trip, define, paths, update};

/// Returns the fields of a gang of four tasks, with further `fields` and further `settings` of the
/// job.
fn gang(mut fields: Value, settings: &Value) -> Value {
    fields["mezzo"]["job"] = json!({"gang": {"size": 4}});
    fields["mezzo"]["job"].as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
    fields
}

fn create(fields: Value, settings: &Value) -> App {
    define(&gang(fields, settings), &Value::Null).unwrap()
}

#[test]
fn gang_joins_the_cluster_network_and_queues_its_runs() {
    let app = create(json!({}), &json!({"schedule": {"cron": "@daily"}}));
    assert_round_trip(&app);
    assert!(app.joins_cluster());
    assert_eq!(app.mezzo.job.unwrap().schedule.unwrap().overlap, Overlap::Queue);
}

#[test]
fn numbers_of_tasks_follow_the_size() {
    let old = create(json!({}), &json!({}));
    let mut change = json!({"mezzo": old.mezzo});
    change["mezzo"]["job"]["gang"]["size"] = json!(2);

    let job = update(&old, &change).unwrap().mezzo.job.unwrap();
    assert_eq!((job.completions, job.parallelism), (2, 2));
}

#[test]
fn gang_admits_its_role_and_only_the_clients_that_it_names() {
    let own = create(json!({"role": "shop"}), &json!({}));
    let other = App { role: "blog".to_owned(), ..own.clone() };
    assert!(own.admits(&own, false) && !own.admits(&other, false));

    let shared = create(json!({"role": "shop", "mezzo": {"allowFrom": ["blog"]}}), &json!({}));
    assert!(shared.admits(&own, false) && shared.admits(&other, false));

    let open = create(json!({"role": "shop", "mezzo": {"allowFrom": "all"}}), &json!({}));
    assert!(open.admits(&other, false));
}

#[test]
fn rejects_settings_that_a_gang_cannot_follow() {
    let allows = json!({"schedule": {"cron": "@daily", "overlap": "allow"}});
    let mounts = json!({"mezzo": {"volumes": [{"name": "data", "path": "data"}]}});
    for (fields, settings, path) in [
        (json!({}), json!({"gang": {"size": 0}}), "/mezzo/job/gang/size"),
        (json!({}), json!({"gang": {"size": 257}}), "/mezzo/job/gang/size"),
        (json!({}), json!({"completions": 8}), "/mezzo/job/completions"),
        (json!({}), json!({"parallelism": 2}), "/mezzo/job/parallelism"),
        (json!({}), allows, "/mezzo/job/schedule/overlap"),
        (json!({"networks": [{"mode": "host"}]}), json!({}), "/networks"),
        (json!({"unreachableStrategy": "disabled"}), json!({}), "/unreachableStrategy"),
        (json!({"executor": "/bin/own"}), json!({}), "/executor"),
        (mounts, json!({}), "/mezzo/volumes"),
    ] {
        let refused = paths(define(&gang(fields, &settings), &Value::Null).unwrap_err());
        assert!(refused.contains(&path.to_owned()), "{path}: {refused:?}");
    }

    let ungrouped = update(&create(json!({}), &json!({})), &json!({"mezzo": {"job": {}}}));
    assert_eq!(paths(ungrouped.unwrap_err()), ["/mezzo/job/gang"]);
}

#[test]
fn refusals_of_networks_and_volumes_name_the_remedy() {
    for (fields, remedy) in [
        (json!({"networks": [{"mode": "host"}]}), "leave out --network"),
        (json!({"mezzo": {"volumes": [{"name": "data", "path": "data"}]}}), "object store"),
        (json!({"mezzo": {"imageVolumes": {}}}), "leave out --temporary"),
    ] {
        let refusal = define(&gang(fields, &json!({})), &Value::Null).unwrap_err().to_string();
        assert!(refusal.contains(remedy), "{refusal}");
    }
}

#[test]
fn task_gets_the_options_of_torchrun_unless_the_job_sets_them() {
    let app = create(json!({"gpus": 8, "env": {"PET_MASTER_PORT": "1234"}}), &json!({}));
    let hosts = ["a", "b", "c", "d"].map(str::to_owned).to_vec();
    let gang = Some(GangLaunch {
        run_id: "train-1-0".to_owned(),
        attempt: 3,
        hosts,
        peers_name: None,
        token: "secret".to_owned(),
    });
    let task = app.task_info(&Launch { index: 2, gang, ..Launch::default() });

    let variables = task.command.unwrap().environment.unwrap().variables;
    let mut found = BTreeMap::from_iter(variables.iter().map(|it| (&*it.name, it.value())));
    found.retain(|name, _| name.starts_with("MEZZO_GANG_") || name.starts_with("PET_"));
    let expected = [
        ("MEZZO_GANG_ATTEMPT", "3"),
        ("MEZZO_GANG_HOSTS", "a,b,c,d"),
        ("MEZZO_GANG_RANK", "2"),
        ("MEZZO_GANG_RUN_ID", "train-1-0"),
        ("MEZZO_GANG_SIZE", "4"),
        ("MEZZO_GANG_TOKEN", "secret"),
        ("PET_MASTER_ADDR", "a"),
        ("PET_MASTER_PORT", "1234"),
        ("PET_NNODES", "4"),
        ("PET_NODE_RANK", "2"),
        ("PET_NPROC_PER_NODE", "8"),
    ];
    assert_eq!(found, BTreeMap::from(expected));
}

#[test]
fn size_limit_applies_to_all_tasks_together() {
    let fields = json!({"env": {"LARGE": "x".repeat(100_000)}});
    assert_eq!(create(fields.clone(), &json!({"gang": {"size": 128}})).check_launch(), Ok(()));

    let error = create(fields, &json!({"gang": {"size": 256}})).check_launch().unwrap_err();
    assert!(error.to_string().starts_with("all tasks of the gang"), "{error}");
}
