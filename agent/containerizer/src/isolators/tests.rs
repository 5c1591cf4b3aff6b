use std::collections::BTreeMap;

use mezzo_agent_accounting::{Access, Device, Devices, Grant, PortPolicy};
use mezzo_agent_container::Namespaces;
use mezzo_proto::v1;
use mezzo_types::Resources;

use super::*;

fn demand(cpus: f64, mem: f64, limits: &[(&str, f64)]) -> Result<ContainerDemand, DemandError> {
    let scalar = |name: &str, value: f64| v1::Resource {
        name: name.to_owned(),
        r#type: v1::value::Type::Scalar as i32,
        scalar: Some(v1::value::Scalar { value }),
        ..Default::default()
    };
    let resources =
        Resources::from_proto(&[scalar("cpus", cpus), scalar("mem", mem)]).expect("resources");
    let limits: BTreeMap<_, _> = limits
        .iter()
        .map(|(name, value)| ((*name).to_owned(), v1::value::Scalar { value: *value }))
        .collect();
    ContainerDemand::new(resources, &limits)
}

#[test]
fn a_demand_has_the_limits_of_its_task() {
    let plain = demand(0.5, 64.0, &[]).expect("demand");
    assert_eq!((plain.cpu_millis(), plain.cpu_limit_millis()), (500, Some(500)));
    assert_eq!((plain.memory_bytes(), plain.memory_limit_bytes()), (64 << 20, Some(64 << 20)));

    let burstable = demand(0.5, 64.0, &[("cpus", f64::INFINITY), ("mem", 128.0)]).expect("demand");
    assert_eq!(
        (burstable.cpu_limit_millis(), burstable.memory_limit_bytes()),
        (None, Some(128 << 20))
    );

    let fractional = demand(0.1, 32.5, &[]).expect("demand");
    assert_eq!(fractional.memory_bytes(), 65 << 19);

    for (name, value) in [("cpus", -1.0), ("cpus", f64::NAN), ("mem", 0.0)] {
        let error = demand(0.5, 64.0, &[(name, value)]).expect_err("must be refused");
        assert!(matches!(error, DemandError::BadLimit { .. }), "{name}={value}: {error}");
    }
    let error = demand(0.5, 64.0, &[("mem", 63.0)]).expect_err("must be refused");
    assert_eq!(
        error.to_string(),
        "resource limit 'mem' is 63, less than the 64 that the task asks for"
    );
}

#[test]
fn parses_isolation_list() {
    let parse = |list: &str| Isolators::parse(list, &IsolationOptions::default());
    assert_eq!(
        parse(DEFAULT_ISOLATION).expect("default").names(),
        ["cpu", "memory", "pids", "ports", "devices", "confinement", "seccomp", "namespaces"]
    );
    assert_eq!(
        parse(" cgroups/mem , cgroups/cpu,namespaces/pid").expect("aliases").names(),
        ["memory", "cpu", "namespaces"]
    );
    assert_eq!(parse("").expect("nothing").names(), [""; 0]);

    let unknown = parse("cpu,gpu/amd").expect_err("unknown").to_string();
    assert!(unknown.contains("'gpu/amd'") && unknown.contains("memory (cgroups/mem)"), "{unknown}");
    let message = parse("cpu,cgroups/cpu").expect_err("twice").to_string();
    assert_eq!(message, "--isolation names 'cpu' twice");

    assert_eq!(parse("gpu/nvidia,cgroups/devices").expect("aliases").names(), ["gpus", "devices"]);
    let error = parse("cpu,gpus").expect_err("unguarded");
    assert!(matches!(error, IsolationError::GpusWithoutDevices), "{error}");
}

#[test]
fn plans_only_assigned_gpus() {
    use crate::gpus::{Gpu, Gpus, Inventory, Vendor};
    let gpu = |id: &str, vendor, major, minor| Gpu {
        id: id.to_owned(),
        path: format!("/dev/of-{id}").into(),
        device: Device::character(major, minor, Access::READ_WRITE),
        vendor,
    };

    let inventory = Inventory::new(vec![
        gpu("GPU-1", Vendor::Nvidia, 240, 0),
        gpu("GPU-2", Vendor::Nvidia, 240, 1),
        gpu("/dev/dri", Vendor::Unknown, 226, 128),
    ]);
    let gpus = Gpus::new(inventory.0, 3);
    let allowed = vec![Device::character(240, 1, Access { mknod: true, ..Access::READ })];
    let options = IsolationOptions { gpus, allowed_devices: allowed, ..Default::default() };
    let plan = |list: &str, ids: &[&str]| {
        let gpu_ids = ids.iter().map(|id| (*id).to_owned()).collect();
        let demand = ContainerDemand { gpu_ids, ..ContainerDemand::default() };
        Isolators::parse(list, &options).expect("list").prepare(&demand).expect("plan")
    };

    let without_gpus = plan("devices,gpus", &[]);
    assert_eq!(without_gpus.grant.devices, Devices::Only(options.allowed_devices.clone()));
    assert_eq!(without_gpus.environment, []);

    let with_gpu = plan("devices,gpus", &["GPU-2"]);
    let Devices::Only(devices) = &with_gpu.grant.devices else { panic!("unguarded") };
    // Both `allowed_devices` and the GPU isolator allow device 240:1, so it is listed once, with
    // the combined access. NVIDIA's control devices follow in the list, if this machine has any.
    assert_eq!(devices[0], Device::character(240, 1, Access::ALL));
    assert_eq!(devices[1..], crate::gpus::control_devices());
    let variable = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    assert_eq!(
        with_gpu.environment,
        [
            variable("MEZZO_GPUS", "GPU-2"),
            variable("MEZZO_GPU_DEVICES", "/dev/of-GPU-2"),
            variable("CUDA_VISIBLE_DEVICES", "GPU-2"),
            variable("NVIDIA_VISIBLE_DEVICES", "GPU-2"),
        ]
    );

    // Listing `gpus` before `devices` allows the same devices. The GPU `/dev/dri` is not from
    // NVIDIA, so the CUDA and NVIDIA variables are not set.
    let other_vendor = plan("gpus,devices", &["/dev/dri", "gone"]);
    let render = Device::character(226, 128, Access::READ_WRITE);
    let expected = vec![render, options.allowed_devices[0]];
    assert_eq!(other_vendor.grant.devices, Devices::Only(expected));
    assert_eq!(
        other_vendor.environment,
        [variable("MEZZO_GPUS", "/dev/dri"), variable("MEZZO_GPU_DEVICES", "/dev/of-/dev/dri"),]
    );
}

#[test]
fn rejects_fractional_or_missing_gpus() {
    let gpu_count = |gpus: f64, ids: &[&str]| {
        let resource = v1::Resource {
            name: "gpus".to_owned(),
            r#type: v1::value::Type::Scalar as i32,
            scalar: Some(v1::value::Scalar { value: gpus }),
            ..Default::default()
        };
        let resources = Resources::from_proto(&[resource]).expect("resources");
        let ids = ids.iter().map(|id| (*id).to_owned()).collect();
        let demand = ContainerDemand { resources, ..ContainerDemand::default() }.with_gpus(ids);
        demand.map(|demand| demand.gpu_ids.len()).map_err(|error| error.to_string())
    };

    assert_eq!(gpu_count(2.0, &["a", "b"]), Ok(2));
    let error = gpu_count(2.0, &[]).expect_err("too few");
    assert!(
        error.starts_with("the task asks for 2 GPUs but was assigned 0: this agent has too few"),
        "{error}"
    );
}

#[test]
fn namespaces_are_planned() {
    let plan = |list: &str| {
        let isolators = Isolators::parse(list, &IsolationOptions::default()).expect("list");
        isolators.prepare(&ContainerDemand::default()).expect("plan").process.namespaces()
    };
    assert_eq!(plan("cpu"), Namespaces::default());
    assert_eq!(plan("namespaces"), Namespaces { pid: true, mount: true, ipc: true, uts: true });
    // A pid namespace needs its own /proc, and therefore a mount namespace.
    assert_eq!(
        plan("namespaces/pid"),
        Namespaces { pid: true, mount: true, ..Namespaces::default() }
    );
}

#[test]
fn a_plan_grants_the_ports_and_devices_of_its_task() {
    let options = IsolationOptions {
        ports_policy: PortPolicy::Enforce,
        ports_ephemeral: true,
        allowed_devices: vec![Device::character(10, 229, Access::READ_WRITE)],
        ..IsolationOptions::default()
    };
    let resources = Resources::parse("ports:[31000-31002,31005-31005,65535-70000]", "*");
    let demand =
        ContainerDemand { resources: resources.expect("resources"), ..ContainerDemand::default() };
    let grant = |list: &str| {
        let isolators = Isolators::parse(list, &options).expect("list");
        isolators.prepare(&demand).expect("plan").grant
    };

    let granted = grant(DEFAULT_ISOLATION);
    assert_eq!(granted.ports.ranges, [(31000, 31002), (31005, 31005), (65535, 65535)]);
    assert_eq!((granted.ports.policy, granted.ports.ephemeral), (PortPolicy::Enforce, true));
    assert_eq!(granted.devices, Devices::Only(options.allowed_devices.clone()));

    let error = Isolators::parse("cpu,memory", &options).expect_err("must be refused");
    assert!(matches!(error, IsolationError::PortsNotIsolated), "{error}");
    let isolators = Isolators::parse("cpu,memory", &IsolationOptions::default()).expect("list");
    assert_eq!(isolators.prepare(&demand).expect("plan").grant, Grant::default());
}
