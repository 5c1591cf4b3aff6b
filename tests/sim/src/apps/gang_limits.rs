//! Gangs under a quota limit. Unlike the real master, the scripted master does not count offers
//! against a limit.

use mezzo_apps_model::PathId;
use mezzo_master_core::{Input, OperatorCommand};
use mezzo_proto::v1;
use mezzo_proto::v1::quota::QuotaConfig;
use serde_json::json;

use super::app_api::AppApi;
use super::definitions::{GUARANTEED, plain_app};
use super::{start, trainer, wait};
use crate::framework::{Framework, Profile};
use crate::initial_state;
use crate::rng::Rng;
use crate::world::{MS, World};

/// Returns the seconds until a gang of two starts on empty agents with four CPUs each.
fn seconds_until_start(agent_count: u64, limit: f64, cpus: f64, is_unique: bool) -> u64 {
    let rng = &mut Rng::new(1, 0);
    let resources = "cpus:4;mem:16384;disk:10000;ports:[31000-31099]";
    let agents =
        Vec::from_iter((0..agent_count).map(|it| initial_state::agent_with(rng, it, resources)));
    let mut absent = Framework::new(rng.fork(200), Profile::Slow, true, "*", 600.0);
    absent.is_stopped = true;
    absent.gone = true;
    let mut world = World::with(rng, agents, vec![absent], 0, false);
    world.has_cluster_network = true;
    start(&mut world, rng);

    let limits = [("cpus".to_owned(), v1::value::Scalar { value: limit })].into();
    let quota = QuotaConfig { role: GUARANTEED[0].to_owned(), limits, ..QuotaConfig::default() };
    let command = Box::new(OperatorCommand::UpdateQuotas { quotas: vec![quota], force: true });
    world.master_request(world.leader.unwrap(), |request| Input::Command { request, command });
    wait(&mut world, 5_000 * MS);

    let mut job = plain_app(rng, GUARANTEED[0], cpus, 1);
    job["mezzo"] = json!({"job": {"gang": {"size": 2}}});
    if is_unique {
        job["constraints"] = json!([["hostname", "UNIQUE"]]);
    }
    let id: PathId = serde_json::from_value(job["id"].clone()).unwrap();
    AppApi::create(&mut world, job);
    AppApi::call(&mut world, |api| trainer::start_run(api, id.clone())).unwrap().unwrap();

    let start_ns = world.now_ns;
    while world.now_ns - start_ns < 30_000 * MS && world.monitor.failure().is_none() {
        wait(&mut world, 1_000 * MS);
        let core = world.app_scheduler().unwrap();
        if core.instances(&id).any(|rank| rank.task.started_at.is_some()) {
            break;
        }
    }
    assert!(world.monitor.failure().is_none());
    (world.now_ns - start_ns) / (1_000 * MS)
}

#[test]
fn gang_within_its_limit_starts_on_the_empty_cluster() {
    for case @ (agents, limit, cpus, is_unique) in
        [(2, 4.0, 1.0, true), (2, 6.0, 3.0, false), (5, 6.0, 3.0, false), (5, 7.0, 3.0, true)]
    {
        let seconds = seconds_until_start(agents, limit, cpus, is_unique);
        assert!(seconds < 5, "{case:?}: {seconds} s");
    }
}
