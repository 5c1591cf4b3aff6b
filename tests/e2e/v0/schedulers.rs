//! The life of a v0 framework.

use anyhow::Result;
use mezzo_proto::v1::scheduler::call::Type;
use mezzo_proto::v1::{OfferId, Resource, TaskState, value};
use mezzo_tests_harness::{Cluster, Daemon, Options};
use serde_json::json;

use super::peer::id;
use super::scheduler::Scheduler;
use super::{until_logged, until_state};

#[test]
fn new_driver_takes_over_task_and_tears_down_while_exiting() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    let mut first = Scheduler::connect(&cluster, "")?.register()?;
    // A retry of the first SUBSCRIBE has no id, but must not create another framework.
    let framework = std::mem::take(&mut first.id);
    let mut first = first.register()?;
    assert_eq!(first.id, framework);
    first.launch(|_| {})?;
    first.until(TaskState::TaskRunning)?;

    let mut second = Scheduler::connect(&cluster, &framework)?.register()?;
    first.assert_error("Framework failed over")?;
    let mut outdated = Scheduler::connect(&cluster, &framework)?;
    outdated.subscribe(false)?;
    outdated.assert_error("Framework failed over")?;
    second.kill()?;
    second.until(TaskState::TaskKilled)?;

    second.call(Type::Teardown, Vec::new())?;
    drop(second);
    until_state(&mut cluster, "/completed_frameworks/0/id", json!(framework))
}

#[test]
fn resubscription_and_deactivation_take_offers_back() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    let mut scheduler = Scheduler::connect(&cluster, "")?.register()?;
    let offer = scheduler.offer()?;
    // The master takes an earlier SUBSCRIBE for a retry.
    std::thread::sleep(std::time::Duration::from_secs(2));
    scheduler.subscribe(false)?;
    scheduler.peer.receive("FrameworkReregistered")?;
    assert_eq!(scheduler.peer.receive("RescindResourceOffer")?.decode::<OfferId>(1)?, offer.id);
    assert_ne!(scheduler.offer()?.id, offer.id);

    scheduler.peer.send("internal.DeactivateFrameworkMessage", &[id(1, &scheduler.id)])?;
    until_state(&mut cluster, "/frameworks/0/offers", json!([]))?;
    drop(scheduler);
    until_state(&mut cluster, "/frameworks/0/connected", json!(false))
}

#[test]
fn refused_accept_loses_its_task_and_returns_its_offer() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    let mut scheduler = Scheduler::connect(&cluster, "")?.register()?;

    let port = Resource {
        name: "ports".to_owned(),
        r#type: value::Type::Ranges as i32,
        ranges: Some(value::Ranges { range: vec![value::Range { begin: 1, end: 1 }] }),
        ..Resource::default()
    };
    scheduler.launch(|task| task.resources = vec![port; 1001])?;
    scheduler.until(TaskState::TaskLost)?;

    scheduler.call(Type::Revive, Vec::new())?;
    scheduler.offer()?;
    until_logged(&mut cluster, Daemon::Master, "refused a v0 message")
}

#[test]
fn restarted_master_aborts_driver_that_does_not_resubscribe() -> Result<()> {
    let mut cluster = Cluster::prepare(Options::default())?;
    cluster.start_master()?;
    let mut scheduler = Scheduler::connect(&cluster, "")?.register()?;
    cluster.kill_master()?;
    cluster.start_master()?;
    scheduler.peer.reconnect(cluster.address())?;
    scheduler.kill()?;
    scheduler.assert_error("Framework disconnected")?;
    scheduler.subscribe(false)?;
    assert_eq!(scheduler.peer.receive("FrameworkRegistered")?.field(1)?.text(1)?, scheduler.id);
    Ok(())
}
