//! The sizes of a project's volumes, on an agent with 1,000 MiB of disk.

use mezzo_apps_core::{AgentDisk, DiskReading, Input, MeasuredVolume, QuotaUsage, Quotas};
use serde_json::{Value, json};

use crate::world::{World, app, id};

/// Returns an app that has a volume of its own name.
fn owner(name: &str, size: Option<u64>) -> Value {
    let mount = json!({"name": name, "path": "data", "size": size});
    app(&format!("/shop/{name}"), 1, json!({"mezzo": {"volumes": [mount]}}))
}

/// Reports the same use for each volume, and returns the sum of the sizes 10 seconds later.
fn read(world: &mut World, used_mb: u64, quota_mb: Option<f64>) -> u64 {
    let total_mb = |world: &World| world.cluster.volumes().values().map(|(_, mb)| mb).sum::<u64>();
    let held_mb = total_mb(world);

    let volumes = world.cluster.volumes().into_iter().map(|(id, (_, size_mb))| MeasuredVolume {
        id,
        role: "apps".to_owned(),
        size_mb,
        used_bytes: used_mb << 20,
        needed_bytes: used_mb << 20,
        has_changed_files: false,
    });
    let disk = AgentDisk {
        unreserved_mb: 1000 - held_mb,
        reserved_mb: [("apps".to_owned(), held_mb)].into(),
        free_mb: None,
        volumes: volumes.collect(),
    };
    let quota = QuotaUsage {
        limits: quota_mb.map(|mb| ("disk".to_owned(), mb)).into_iter().collect(),
        consumed: [("disk".to_owned(), held_mb as f64)].into(),
        ..QuotaUsage::default()
    };

    let quotas = Quotas { roles: [("apps".to_owned(), quota)].into(), ..Quotas::default() };
    world.deliver(Input::Disks(DiskReading { agents: [("0".into(), disk)].into(), quotas }));
    world.run(10.0);
    total_mb(world)
}

fn refusal(world: &World) -> String {
    world.scheduler.volumes(&id("/shop")).remove(0).growth_refusal.unwrap_or_default()
}

#[test]
fn size_follows_the_use_up_to_the_share_without_a_restart() {
    let mut world = World::running(1, &[owner("db", None)]);
    let tasks = world.ids("/shop/db");

    for (used_mb, size_mb, is_refused) in [
        (204, 256, false),
        (210, 315, false),
        (440, 660, false),
        // The warning precedes the last growth, and outlasts a small relief.
        (510, 660, true),
        (600, 750, true),
        (480, 750, true),
        (100, 750, false),
    ] {
        assert_eq!(read(&mut world, used_mb, None), size_mb);
        assert_eq!(refusal(&world).contains("three quarters"), is_refused, "{used_mb}");
    }
    assert_eq!(world.ids("/shop/db"), tasks);
}

#[test]
fn growth_ends_at_the_quota_and_resumes_with_it() {
    let mut world = World::running(1, &[owner("db", None)]);
    assert_eq!(read(&mut world, 240, Some(300.0)), 300);
    assert_eq!(refusal(&world), "the role 'apps' has a quota limit for disk");

    world.fail_over();
    assert_eq!(read(&mut world, 280, Some(900.0)), 420);
    assert_eq!(refusal(&world), "");
}

#[test]
fn many_volumes_get_one_share() {
    let mut world = World::running(1, &[owner("a", None), owner("b", None)]);
    world.put(&[owner("c", None)]);
    world.run(5.0);
    assert!(world.explain("/shop/c").contains("share of the disk"), "{}", world.explain("/shop/c"));
    assert_eq!(read(&mut world, 400, None), 750);
}

#[test]
fn new_volume_is_created_as_soon_as_a_reading_shows_that_the_disk_was_freed() {
    let mut world = World::new(1);
    for (free_mb, volume_count) in [(0, 0), (900, 1)] {
        let disk =
            AgentDisk { unreserved_mb: 1000, free_mb: Some(free_mb), ..AgentDisk::default() };
        let agents = [("0".into(), disk)].into();
        world.deliver(Input::Disks(DiskReading { agents, ..DiskReading::default() }));
        if free_mb == 0 {
            world.put(&[owner("db", None)]);
        }
        world.run(5.0);
        assert_eq!(world.cluster.volumes().len(), volume_count, "{free_mb}");
    }
}

#[test]
fn fixed_size_ignores_the_use_and_must_fit_the_share() {
    let mut world = World::new(1);
    world.put(&[owner("db", Some(800))]);
    world.run(5.0);
    assert!(world.cluster.volumes().is_empty());

    for (fixed_mb, size_mb) in [(100, 100), (800, 100), (700, 700), (50, 700)] {
        world.try_change(world.define(&[owner("db", Some(fixed_mb))]), true).unwrap();
        world.run(10.0);
        assert_eq!(read(&mut world, 99, None), size_mb);
        assert_eq!(refusal(&world).contains("three quarters"), fixed_mb == 800);
    }
}

#[test]
fn growth_without_offers_is_reported_until_they_return() {
    let mut world = World::running(1, &[owner("db", None)]);
    world.cluster.set_deactivated(0, true);
    for is_refused in [false, false, false, true] {
        assert_eq!(read(&mut world, 240, None), 256);
        assert_eq!(refusal(&world).contains("offers no room"), is_refused);
    }

    world.cluster.set_deactivated(0, false);
    world.run(5.0);
    assert_eq!(read(&mut world, 240, None), 360);
    assert_eq!(refusal(&world), "");
}
