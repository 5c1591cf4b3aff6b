use mezzo_proto::json;
use proptest::prelude::*;

use super::*;
use crate::resource::{Labels, Persistence, Reservation, ReservationKind};

fn parse(text: &str) -> Resources {
    Resources::parse(text, "*").unwrap()
}

fn dynamic(role: &str, principal: Option<&str>) -> Reservation {
    Reservation {
        role: role.into(),
        kind: ReservationKind::Dynamic,
        principal: principal.map(Into::into),
        labels: Labels::default(),
    }
}

fn reserved(text: &str, role: &str) -> Resources {
    parse(text).push_reservation(&dynamic(role, None))
}

/// Returns a volume of `mb` megabytes for `role`.
fn volume(id: &str, role: &str, mb: u32) -> Resource {
    let disk = reserved(&format!("disk:{mb}"), role);
    let mut volume = disk.iter().next().unwrap().clone();

    let mount = v1::Volume {
        container_path: "data".to_owned(),
        mode: v1::volume::Mode::Rw as i32,
        ..Default::default()
    };
    let info = DiskInfo {
        persistence: Some(Persistence { id: id.into(), principal: None }),
        volume: Some(mount),
        source: None,
    };
    volume.disk = Some(info.into());
    volume
}

fn read(text: &str) -> Result<ResourceOperation, OperationFault> {
    let operation: v1::offer::Operation = json::from_slice(text.as_bytes()).unwrap();
    ResourceOperation::from_proto(&operation)
}

fn error_text(text: &str) -> String {
    match read(text) {
        Ok(operation) => panic!("{text} was read as {operation:?}"),
        Err(fault) => fault.to_string(),
    }
}

#[test]
fn volume_lifecycle_restores_original_resources() {
    let agent = parse("cpus:2;disk:100");

    let reserve = ResourceOperation::Reserve {
        source: parse("disk:60"),
        resources: reserved("disk:60", "web"),
    };
    let agent = agent.convert(&reserve.conversions()).unwrap();
    assert_eq!(agent.to_string(), "cpus:2; disk:40; disk(dynamic web):60");

    let create = ResourceOperation::Create { volumes: volume("v", "web", 50).into() };
    let agent = agent.convert(&create.conversions()).unwrap();
    assert_eq!(
        agent.to_string(),
        "cpus:2; disk:40; disk(dynamic web):10; disk(dynamic web)[volume v]:50"
    );

    let addition = reserved("disk:10", "web").iter().next().unwrap().clone();
    let grow = ResourceOperation::Grow { volume: volume("v", "web", 50), addition };
    let agent = agent.convert(&grow.conversions()).unwrap();
    assert_eq!(agent.to_string(), "cpus:2; disk:40; disk(dynamic web)[volume v]:60");

    let shrink = ResourceOperation::Shrink {
        volume: volume("v", "web", 60),
        subtract: Scalar::from_units(20),
    };
    let agent = agent.convert(&shrink.conversions()).unwrap();
    assert_eq!(
        agent.to_string(),
        "cpus:2; disk:40; disk(dynamic web):20; disk(dynamic web)[volume v]:40"
    );

    let destroy = ResourceOperation::Destroy { volumes: volume("v", "web", 40).into() };
    let agent = agent.convert(&destroy.conversions()).unwrap();
    let unreserve = ResourceOperation::Unreserve { resources: reserved("disk:60", "web") };
    assert_eq!(agent.convert(&unreserve.conversions()).unwrap(), parse("cpus:2;disk:100"));
}

#[test]
fn rejects_conversion_of_missing_resources() {
    let reserve = ResourceOperation::Reserve {
        source: parse("cpus:3"),
        resources: reserved("cpus:3", "web"),
    };
    let error = parse("cpus:2").convert(&reserve.conversions()).unwrap_err();
    assert_eq!(error.to_string(), "the operation needs cpus:3, but only cpus:2 is available");
}

#[test]
fn rejects_mount_settings_on_a_disk_without_volume() {
    let disk = r#"{"name": "disk", "type": "SCALAR", "scalar": {"value": 64},
        "reservations": [{"type": "DYNAMIC", "role": "web"}],
        "disk": {"source": {"type": "PATH", "path": {"root": "/mnt"}},
                 "volume": {"mode": "RW", "container_path": "data"}}}"#;
    for (kind, field) in [("RESERVE", "reserve"), ("UNRESERVE", "unreserve")] {
        let error =
            error_text(&format!(r#"{{"type": "{kind}", "{field}": {{"resources": [{disk}]}}}}"#));
        assert!(error.contains("with 'disk.volume' but without 'disk.persistence'"), "{error}");
    }
}

#[test]
fn errors_hide_reservations_of_other_roles() {
    let agent = parse("cpus:2;disk:9") + reserved("disk:50", "payroll") + reserved("disk:1", "web");
    let unreserve = ResourceOperation::Unreserve { resources: reserved("disk:7", "web") };
    let error = agent.convert(&unreserve.conversions()).unwrap_err().to_string();
    assert_eq!(
        error,
        "the operation needs disk(dynamic web):7, but only disk(dynamic web):1 is available"
    );
}

#[test]
fn destroys_shared_volume_only_without_other_copies() {
    let mut shared = volume("v", "web", 10);
    shared.shared = true;
    let destroy = ResourceOperation::Destroy { volumes: shared.clone().into() }.conversions();
    let one_copy = Resources::from(shared.clone());
    assert_eq!(one_copy.convert(&destroy).unwrap(), reserved("disk:10", "web"));
    let error = (one_copy.clone() + one_copy).convert(&destroy).unwrap_err().to_string();
    assert!(error.contains("is in use elsewhere"), "{error}");
}

#[test]
fn a_reservation_moves_to_another_role_in_one_step() {
    let text = r#"{"type": "RESERVE", "reserve": {
        "source": [{"name": "cpus", "type": "SCALAR", "scalar": {"value": 1},
                    "reservations": [{"type": "DYNAMIC", "role": "eng/a", "principal": "p"}]}],
        "resources": [{"name": "cpus", "type": "SCALAR", "scalar": {"value": 1},
                       "reservations": [{"type": "DYNAMIC", "role": "eng/b", "principal": "p"}]}]}}"#;
    let operation = read(text).unwrap();
    let held = parse("cpus:1").push_reservation(&dynamic("eng/a", Some("p")));
    let moved = parse("cpus:1").push_reservation(&dynamic("eng/b", Some("p")));
    assert_eq!(held.convert(&operation.conversions()).unwrap(), moved);
    assert_eq!(ResourceOperation::from_proto(&operation.to_proto()), Ok(operation));
}

#[test]
fn reserve_cannot_add_or_remove_a_static_reservation() {
    let reserve = |source: &str, target: &str| {
        let resources = parse(target).push_reservation(&dynamic("eng/a", None));
        let mut message =
            ResourceOperation::Reserve { source: parse(source), resources }.to_proto();
        message.reserve.as_mut().unwrap().source = parse(source).to_proto();
        ResourceOperation::from_proto(&message).map(|_| ())
    };
    assert_eq!(reserve("cpus(eng):1", "cpus(eng):1"), Ok(()));
    assert_eq!(reserve("cpus:1", "cpus(eng):1"), Err(OperationFault::ChangesStaticReservation));
    assert_eq!(reserve("cpus(eng):1", "cpus:1"), Err(OperationFault::ChangesStaticReservation));
}

#[test]
fn both_reservation_formats_are_equivalent() {
    let older = read(
        r#"{"type": "RESERVE", "reserve": {"resources": [{"name": "cpus", "type": "SCALAR",
            "scalar": {"value": 1}, "role": "web", "reservation": {"principal": "p"}}]}}"#,
    );
    let newer = read(
        r#"{"type": "RESERVE", "reserve": {"resources": [{"name": "cpus", "type": "SCALAR",
            "scalar": {"value": 1},
            "reservations": [{"type": "DYNAMIC", "role": "web", "principal": "p"}]}]}}"#,
    );

    assert_eq!(older, newer);
    let Ok(ResourceOperation::Reserve { source, .. }) = newer else { panic!("{newer:?}") };
    assert_eq!(source, parse("cpus:1"), "the source should default to one reservation level less");
}

#[test]
#[expect(clippy::too_many_lines, reason = "a flat table of cases")]
fn each_rule_has_its_error_message() {
    let cpus = r#"{"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}}"#;
    let disk = |extra_fields: &str| {
        format!(
            r#"{{"name": "disk", "type": "SCALAR", "scalar": {{"value": 64}},
                "reservations": [{{"type": "DYNAMIC", "role": "web"}}]{extra_fields}}}"#
        )
    };
    let volume = |path: &str, extra_fields: &str| {
        disk(&format!(
            r#", "disk": {{"persistence": {{"id": "v"}},
                "volume": {{"mode": "RW", "container_path": "{path}"{extra_fields}}}}}"#
        ))
    };

    let create =
        |volumes: &str| format!(r#"{{"type": "CREATE", "create": {{"volumes": [{volumes}]}}}}"#);
    let grow = |volume: &str, addition: &str| {
        format!(
            r#"{{"type": "GROW_VOLUME", "grow_volume": {{"volume": {volume}, "addition": {addition}}}}}"#
        )
    };
    let shrink = |amount: &str| {
        format!(
            r#"{{"type": "SHRINK_VOLUME", "shrink_volume": {{"volume": {}, "subtract": {{"value": {amount}}}}}}}"#,
            volume("d", "")
        )
    };
    let volume_text = "disk(dynamic web)[volume v]:64";

    let cases = [
        ("{}".to_owned(), "the operation's type is missing or unknown".to_owned()),
        (
            r#"{"type": "LAUNCH", "launch": {}}"#.to_owned(),
            "the operation's type is LAUNCH; expected an operation on reservations or volumes, such as \
             RESERVE or CREATE"
                .to_owned(),
        ),
        (
            r#"{"type": "RESERVE"}"#.to_owned(),
            "the operation's type is RESERVE but it has no 'reserve'".to_owned(),
        ),
        (
            r#"{"type": "RESERVE", "reserve": {}}"#.to_owned(),
            "'reserve.resources' is empty: specify at least one resource".to_owned(),
        ),
        (
            format!(r#"{{"type": "RESERVE", "reserve": {{"resources": [{cpus}]}}}}"#),
            "'reserve.resources' has cpus:1, whose last reservation must have the type DYNAMIC".to_owned(),
        ),
        (
            format!(r#"{{"type": "UNRESERVE", "unreserve": {{"resources": [{cpus}]}}}}"#),
            "'unreserve.resources' has cpus:1, whose last reservation must have the type DYNAMIC".to_owned(),
        ),
        (
            format!(
                r#"{{"type": "UNRESERVE", "unreserve": {{"resources": [{}]}}}}"#,
                volume("d", "")
            ),
            format!(
                "'unreserve.resources' has the persistent volume {volume_text}: destroy the volume first, \
                 which deletes its data, then unreserve its disk"
            ),
        ),
        (
            create(&disk("")),
            "'create.volumes' has disk(dynamic web):64, which is not a persistent volume: it \
             has no 'disk.persistence'"
                .to_owned(),
        ),
        (
            create(&disk(r#", "disk": {}"#)),
            "'create.volumes' has disk(dynamic web):64 whose 'disk' has neither 'persistence' nor \
             'source': set one of them, or omit 'disk'"
                .to_owned(),
        ),
        (
            create(&disk(r#", "disk": {"persistence": {"id": "v"}}"#)),
            format!(
                "'create.volumes' has {volume_text} without 'disk.volume': set 'disk.volume' to specify the \
                 volume's path in the sandbox"
            ),
        ),
        (
            create(&volume("/d", "")),
            format!(
                "'create.volumes' has {volume_text} whose 'disk.volume.container_path' is '/d', which \
                 is absolute: use a path relative to the sandbox"
            ),
        ),
        (
            create(&volume("d/../../x", "")),
            format!(
                "'create.volumes' has {volume_text} whose 'disk.volume.container_path' is 'd/../../x', \
                 which has an empty, '.' or '..' component"
            ),
        ),
        (
            create(&volume("d", r#", "host_path": "/etc""#)),
            format!(
                "'create.volumes' has {volume_text} with 'disk.volume.host_path': leave it unset; \
                 the agent chooses the path"
            ),
        ),
        (
            create(&volume("d", r#", "source": {"type": "SECRET"}"#)),
            format!("'create.volumes' has {volume_text} with 'disk.volume.source' or 'disk.volume.image': leave both unset"),
        ),
        (
            create(&volume("d", "").replace("RW", "RO")),
            format!(
                "'create.volumes' has {volume_text} with 'disk.volume.mode' RO: the mode must be RW"
            ),
        ),
        (
            create(&format!("{},{}", volume("d", ""), volume("d", ""))),
            "'create.volumes' names the persistence id 'v' twice for role 'web': it must be unique"
                .to_owned(),
        ),
        (
            grow(&volume("d", ""), cpus),
            "'grow_volume.addition' is cpus:1: it must be disk space with the same reservations and source as the \
             volume's disk, disk(dynamic web):64"
                .to_owned(),
        ),
        (
            grow(&volume("d", ""), &disk("").replace("64", "0")),
            "'grow_volume.addition' is 0: it must be greater than 0".to_owned(),
        ),
        (
            grow(&volume("d", "").replacen('{', r#"{"shared": {}, "#, 1), &disk("")),
            "'grow_volume.volume' is a shared volume, whose size cannot change".to_owned(),
        ),
        (shrink("0"), "'shrink_volume.subtract' is 0: it must be greater than 0".to_owned()),
        (
            shrink("64"),
            "'shrink_volume.subtract' is 64: it must be less than the volume's size, 64".to_owned(),
        ),
        (
            format!(
                r#"{{"type": "CREATE_DISK", "create_disk": {{"source": {cpus}, "target_type": "MOUNT"}}}}"#
            ),
            "CREATE_DISK needs a resource provider, which this version of Mezzo does not \
             support: create volumes on the agent's own disk with RESERVE and CREATE"
                .to_owned(),
        ),
        (
            create(&volume("d", "").replacen('{', r#"{"provider_id": {"value": "p"}, "#, 1)),
            "'create.volumes' contains disk(dynamic web)[volume v][provider p]:64 from the resource \
             provider 'p': Mezzo does not support resource providers"
                .to_owned(),
        ),
    ];

    for (text, expected) in cases {
        assert_eq!(error_text(&text), expected, "for {text}");
    }
}

/// Generates an agent's resources and an operation that is valid on them.
fn valid_operation() -> impl Strategy<Value = (Resources, ResourceOperation)> {
    let amount = 1u32..1000;
    (0usize..6, amount.clone(), amount, any::<bool>(), any::<bool>()).prop_map(
        |(kind, first, second, refined, shared)| {
            let small = first.min(second);
            let large = first.max(second) + 1;
            let role = if refined { "web/inner" } else { "web" };
            let base = if refined { "disk(web):" } else { "disk:" };

            let disk =
                |mb: u32| parse(&format!("{base}{mb}")).push_reservation(&dynamic(role, Some("p")));
            let plain = |mb: u32| parse(&format!("{base}{mb}"));
            let volume = |mb: u32, shared: bool| {
                let mut resource = disk(mb).iter().next().unwrap().clone();
                resource.disk = volume("v", role, mb).disk;
                resource.shared = shared;
                resource
            };

            let operation = match kind {
                0 => ResourceOperation::Reserve { source: plain(small), resources: disk(small) },
                1 => ResourceOperation::Unreserve { resources: disk(small) },
                2 => ResourceOperation::Create { volumes: volume(small, shared).into() },
                3 => ResourceOperation::Destroy { volumes: volume(small, shared).into() },
                4 => ResourceOperation::Grow {
                    volume: volume(large, false),
                    addition: disk(small).iter().next().unwrap().clone(),
                },
                _ => ResourceOperation::Shrink {
                    volume: volume(large, false),
                    subtract: Scalar::from_units(small),
                },
            };
            let agent = parse("cpus:4;mem:100") + disk(7) + plain(9) + operation.consumed();
            (agent, operation)
        },
    )
}

proptest! {
    /// Also checks that an operation round-trips through protobuf, and that setting the allocation
    /// role before or after the operation gives the same result.
    #[test]
    fn quantities_are_conserved_and_every_operation_can_be_undone(
        (agent, operation) in valid_operation()
    ) {
        let steps = operation.conversions();
        let after = agent.convert(&steps).unwrap();
        prop_assert_eq!(after.quantities(), agent.quantities());

        let undo_steps: Vec<Conversion> = steps.iter().rev().map(Conversion::reversed).collect();
        prop_assert_eq!(after.convert(&undo_steps).unwrap(), agent.clone());

        let decoded = ResourceOperation::from_proto(&operation.to_proto()).unwrap();
        prop_assert_eq!(&decoded, &operation);

        let allocated = operation.map(|resource| resource.allocation_role = Some("web".into()));
        prop_assert_eq!(
            agent.allocate("web").convert(&allocated.conversions()).unwrap(),
            after.allocate("web")
        );
        prop_assert_eq!(allocated.unallocated(), operation);
    }

    /// Applies the opposite operation: UNRESERVE undoes RESERVE, and DESTROY undoes CREATE.
    #[test]
    fn opposite_operation_restores_the_resources((agent, operation) in valid_operation()) {
        let opposite = match &operation {
            ResourceOperation::Reserve { resources, .. } => {
                ResourceOperation::Unreserve { resources: resources.clone() }
            }
            ResourceOperation::Create { volumes } => {
                ResourceOperation::Destroy { volumes: volumes.clone() }
            }
            _ => return Ok(()),
        };
        let after = agent.convert(&operation.conversions()).unwrap();
        prop_assert_eq!(after.convert(&opposite.conversions()).unwrap(), agent);
    }
}
