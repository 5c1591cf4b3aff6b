//! Reservations and persistent volumes, checked with the master's validation and arithmetic.

use std::sync::Arc;

use mezzo_proto::v1::offer::Operation;
use mezzo_toolkit::{Demand, DiskType, Mismatch, OwnedVolume, Owner, PortDemand, VolumeDemand};
use mezzo_types::{DiskInfo, DiskKind, DiskSource, Labels, ResourceOperation, Resources, Scalar};

use crate::{cpus, phrases, pool, resources};

const AGENT: &str = "cpus:1;disk:100;ports:[31000-31009]";

fn owner(instance: &str) -> Owner {
    Owner { framework: "f".into(), instance: instance.to_owned(), principal: Some("p".to_owned()) }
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
fn only_owner_uses_reservation_until_release() {
    let mut first = pool(&resources(AGENT));
    let allocation = first.reserve(&demand(), &owner("a")).unwrap();
    assert_eq!(allocation.volumes, ["a#data"]);
    let agent = apply(resources(AGENT), &first.into_operations());
    assert!(agent.contains(&allocation.resources));

    let mut second = pool(&agent);
    assert_eq!(Vec::from_iter(second.owners(&"f".into())), ["a"]);
    assert!(second.owners(&"other".into()).is_empty());
    second.take(&cpus(1)).unwrap_err();
    second.reserve(&demand(), &owner("b")).unwrap_err();
    second.take_reserved(&demand(), &owner("b")).unwrap_err();
    second.release(&owner("b"));
    assert_eq!(second.take_reserved(&demand(), &owner("a")), Ok(allocation));
    assert_eq!(second.take_reserved(&demand(), &owner("a")), Err(vec![Mismatch::Reservation]));
    assert_eq!(second.into_operations(), []);

    let mut third = pool(&agent);
    third.release(&owner("a"));
    assert_eq!(apply(agent, &third.into_operations()), resources(AGENT));
}

#[test]
fn repeats_only_lost_operations() {
    let reserve = |agent: Resources| {
        let mut pool = pool(&agent);
        pool.reserve(&demand(), &owner("a")).unwrap();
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
    let task = first.reserve(&demand(), &owner("a")).unwrap();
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
    let mismatches = pool(&free).reserve_more(&extra(91).0, &owner("a")).unwrap_err();
    assert_eq!(
        phrases(&mismatches),
        ["no disk for the volume data (needs 31 MiB, offered 30 MiB)"]
    );

    // While the task runs, the growth is only reserved.
    let (extra, larger) = extra(90);
    let mut second = pool(&free);
    assert_eq!(second.reserve_more(&extra, &owner("a")), Ok(false));
    let free = apply(free, &second.into_operations());
    assert_eq!(pool(&free).reserve_more(&extra, &owner("a")), Ok(true));

    // The task has ended, so its volume can grow.
    let agent = free + task.resources;
    let mut third = pool(&agent);
    assert_eq!(third.take_grown(&larger, &owner("a")), Ok(None));
    assert_eq!(third.take_grown(&larger, &owner("a")), Err(vec![Mismatch::Reservation]));

    // The grown volume serves the new and the old demand without further operations.
    let agent = apply(agent, &third.into_operations());
    for demand in [larger, demand()] {
        let mut fourth = pool(&agent);
        let allocation = fourth.take_grown(&demand, &owner("a")).unwrap().unwrap();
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
    let allocation = pool(&agent).reserve(&demand, &owner("a")).unwrap();
    assert_eq!(allocation.resources.persistent_volumes().disk_mb(), Scalar::from_units(80));

    demand.volumes[0].max_size_mb = Some(Scalar::from_units(79));
    let mismatches = pool(&agent).reserve(&demand, &owner("a")).unwrap_err();
    assert_eq!(
        phrases(&mismatches),
        ["no disk for the volume data (needs 60 MiB, offered 50 MiB)"]
    );
}
