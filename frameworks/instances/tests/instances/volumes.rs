//! Reservations and persistent volumes, checked with the master's validation and arithmetic.

use std::sync::Arc;

use mezzo_instances::{Deletion, Doubt, Reservation};
use mezzo_proto::v1;
use mezzo_proto::v1::offer::Operation;
use mezzo_toolkit::{
    Demand, DiskType, Mismatch, OfferPool, OwnedVolume, Owner, PortDemand, VolumeDemand,
};
use mezzo_types::{DiskInfo, DiskKind, DiskSource, Labels, ResourceOperation, Resources, Scalar};

use crate::{DB, Engine, at, engine};

const AGENT: &str = "cpus:1;disk:100;ports:[31000-31009]";

const ROLE: &str = "shop";

fn resources(text: &str) -> Resources {
    text.parse::<Resources>().unwrap().allocate(ROLE)
}

fn pool(resources: &Resources) -> OfferPool {
    OfferPool::new(&v1::Offer {
        agent_id: v1::AgentId { value: "agent".to_owned() },
        resources: resources.to_proto(),
        allocation_info: Some(v1::resource::AllocationInfo { role: Some(ROLE.to_owned()) }),
        ..v1::Offer::default()
    })
}

fn cpus(count: u32) -> Demand {
    Demand { role: ROLE.to_owned(), cpus: Scalar::from_units(count), ..Demand::default() }
}

fn phrases(mismatches: &[Mismatch]) -> Vec<String> {
    mismatches.iter().map(Mismatch::to_string).collect()
}

fn owner(id: &str) -> Owner {
    engine().labels(&id.to_owned())
}

fn reservation(id: &str) -> Reservation {
    engine().reservation(&DB, &id.to_owned())
}

/// Returns an engine that is asked to delete the reservation `id`.
fn deleting(id: &str, role: &str) -> Engine {
    let mut engine = engine();
    engine.delete(
        id.to_owned(),
        Deletion { owner: DB, role: role.to_owned(), agent: "agent".into() },
    );
    engine
}

/// Returns the offer of an agent that has the reservation `a`, and no task.
fn offer_with_volume() -> OfferPool {
    let mut offer = pool(&resources(AGENT));
    reservation("a").create(&mut offer, &demand()).unwrap();
    pool(&apply(resources(AGENT), &offer.into_operations()))
}

fn demand() -> Demand {
    let size_mb = Scalar::from_units(60);
    let volume = VolumeDemand {
        container_path: "data".to_owned(),
        read_only: true,
        size_mb,
        ..Default::default()
    };
    Demand {
        volumes: vec![volume],
        disk_mb: Scalar::from_units(10),
        ports: vec![PortDemand::Any],
        ..cpus(1)
    }
}

fn apply(resources: Resources, operations: &[Operation]) -> Resources {
    operations.iter().fold(resources, |resources, operation| {
        resources.convert(&ResourceOperation::from_proto(operation).unwrap().conversions()).unwrap()
    })
}

#[test]
fn only_owner_uses_reservation_until_deletion() {
    let mut first = pool(&resources(AGENT));
    let allocation = reservation("a").create(&mut first, &demand()).unwrap();
    assert_eq!(allocation.volumes, ["a#data"]);
    let agent = apply(resources(AGENT), &first.into_operations());
    assert!(agent.contains(&allocation.resources));

    let mut second = pool(&agent);
    assert_eq!(Vec::from_iter(second.owners(&"f".into())), ["a"]);
    assert!(second.owners(&"other".into()).is_empty());
    second.take(&cpus(1)).unwrap_err();
    reservation("b").create(&mut second, &demand()).unwrap_err();
    second.take_reserved(&demand(), &owner("b")).unwrap_err();
    deleting("b", ROLE).destroy_volumes(at(0), &mut second);
    assert_eq!(second.take_reserved(&demand(), &owner("a")), Ok(allocation));
    assert_eq!(second.take_reserved(&demand(), &owner("a")), Err(vec![Mismatch::Reservation]));
    assert_eq!(second.into_operations(), []);

    let mut third = pool(&agent);
    deleting("a", ROLE).destroy_volumes(at(0), &mut third);
    assert_eq!(apply(agent, &third.into_operations()), resources(AGENT));
}

#[test]
fn repeats_only_lost_operations() {
    let reserve = |agent: Resources| {
        let mut pool = pool(&agent);
        reservation("a").create(&mut pool, &demand()).unwrap();
        pool.into_operations()
    };
    let operations = reserve(resources(AGENT));
    for count in 1..=2 {
        let (applied, lost) = operations.split_at(count);
        assert_eq!(reserve(apply(resources(AGENT), applied)), lost);
    }
}

#[test]
fn reserves_growth_beside_running_task_and_applies_it_after_the_task() {
    let mut first = pool(&resources("cpus:3;disk:100;ports:[31000-31009]"));
    let task = reservation("a").create(&mut first, &demand()).unwrap();
    let volumes = task.resources.iter().filter_map(|disk| OwnedVolume::of(disk, &"f".into()));
    let volumes = Vec::from_iter(volumes.map(|(_, volume)| volume));

    let extra = |size_mb| {
        let mut larger = Demand { cpus: Scalar::from_units(2), ..demand() };
        larger.ports.push(PortDemand::Fixed(31005));
        larger.volumes[0].size_mb = Scalar::from_units(size_mb);
        (larger.beyond(&demand(), &task.ports, &volumes), larger)
    };
    assert!(demand().beyond(&demand(), &task.ports, &volumes).is_empty());

    let free = first.remaining().clone();
    let mismatches = reservation("a").enlarge(&mut pool(&free), &extra(91).0).unwrap_err();
    assert_eq!(
        phrases(&mismatches),
        ["no disk for the volume data (needs 31 MiB, offered 30 MiB)"]
    );

    // While the task runs, the growth is only reserved.
    let (extra, larger) = extra(90);
    let mut second = pool(&free);
    assert_eq!(reservation("a").enlarge(&mut second, &extra), Ok(false));
    let free = apply(free, &second.into_operations());
    assert_eq!(reservation("a").enlarge(&mut pool(&free), &extra), Ok(true));

    // The task has ended, so its volume can grow.
    let agent = free + task.resources;
    let mut third = pool(&agent);
    assert_eq!(reservation("a").take_grown(&mut third, &larger), Ok(None));
    assert_eq!(reservation("a").take_grown(&mut third, &larger), Err(vec![Mismatch::Reservation]));

    // The grown volume serves the new and the old demand without further operations.
    let agent = apply(agent, &third.into_operations());
    for demand in [larger, demand()] {
        let mut fourth = pool(&agent);
        let allocation = reservation("a").take_grown(&mut fourth, &demand).unwrap().unwrap();
        assert_eq!(allocation.resources.persistent_volumes().disk_mb(), Scalar::from_units(90));
        assert_eq!(fourth.into_operations(), []);
    }
}

#[test]
fn takes_smallest_suitable_mount_disk_entirely() {
    let mut agent = resources(AGENT);
    for (root, size_mb) in [("/ssd1", 50), ("/hdd", 70), ("/ssd2", 90), ("/ssd3", 80)] {
        let source = DiskSource {
            kind: DiskKind::Mount,
            root: Some(root.into()),
            vendor: None,
            id: None,
            metadata: Labels::default(),
            profile: None,
        };
        let info = Arc::new(DiskInfo { source: Some(source), ..DiskInfo::default() });
        agent +=
            resources(&format!("disk:{size_mb}")).map(|disk| disk.disk = Some(Arc::clone(&info)));
    }

    let mut demand = demand();
    demand.volumes[0].disk = DiskType::Mount;
    demand.volumes[0].constraints.push("path:LIKE:/ssd.".parse().unwrap());
    let allocation = reservation("a").create(&mut pool(&agent), &demand).unwrap();
    assert_eq!(allocation.resources.persistent_volumes().disk_mb(), Scalar::from_units(80));

    demand.volumes[0].max_size_mb = Some(Scalar::from_units(79));
    let mismatches = reservation("a").create(&mut pool(&agent), &demand).unwrap_err();
    assert_eq!(
        phrases(&mismatches),
        ["no disk for the volume data (needs 60 MiB, offered 50 MiB)"]
    );
}

#[test]
fn destroys_nothing_without_a_request_for_the_role_of_the_offer() {
    let mut withdrawn = deleting("a", ROLE);
    withdrawn.end_deletion(&"a".to_owned());

    for mut engine in [engine(), withdrawn, deleting("a", "other")] {
        let mut offer = offer_with_volume();
        engine.destroy_volumes(at(0), &mut offer);
        assert_eq!(offer.into_operations(), []);
    }
}

#[test]
fn hold_delays_deletion_and_every_other_change() {
    let mut engine = deleting("a", ROLE);
    engine.hold(at(0), &DB, Doubt::Backup);

    let mut offer = offer_with_volume();
    engine.destroy_volumes(at(0), &mut offer);
    let held = engine.reservation(&DB, &"a".to_owned());
    held.free(&mut offer);
    held.take_grown(&mut offer, &demand()).unwrap_err();
    held.create(&mut pool(&resources(AGENT)), &demand()).unwrap_err();
    assert_eq!(offer.into_operations(), []);

    engine.end_hold(at(1), &DB);
    assert_eq!(engine.destroy_volumes(at(1), &mut offer_with_volume()), 1);
}

#[test]
fn reservation_whose_volume_is_offered_has_no_surplus_to_free() {
    let mut offer = offer_with_volume();
    assert!(!reservation("a").free_surplus(&mut offer));
    assert_eq!(offer.into_operations(), []);
}

#[test]
fn deletion_ends_after_ten_minutes_without_its_reservation() {
    let mut engine = deleting("a", ROLE);
    let empty = pool(&resources(AGENT));
    for (seconds, offer) in [(0, &empty), (600, &offer_with_volume()), (1199, &empty)] {
        assert!(engine.observe_deletions(at(seconds), offer).is_empty());
    }
    assert_eq!(engine.observe_deletions(at(1200), &empty), ["a"]);
}

#[test]
fn failed_deletion_is_repeated_only_after_a_pause() {
    let mut engine = deleting("a", ROLE);
    for (seconds, count) in [(0, 1), (0, 0), (1, 1)] {
        engine.observe_deletions(at(seconds), &offer_with_volume());
        assert_eq!(engine.destroy_volumes(at(seconds), &mut offer_with_volume()), count);
    }
}
