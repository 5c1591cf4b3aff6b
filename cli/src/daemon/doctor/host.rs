//! Checks the kernel and the disks with the agent's own probes. All functions block.

use std::collections::BTreeMap;
use std::path::Path;

use mezzo_agent::Flags;
use mezzo_agent_accounting::{Feature, PortPolicy, Programs, State, Status, probe_features};
use mezzo_agent_containerizer::accounts::AccountsOptions;
use mezzo_agent_containerizer::cgroups::{CgroupMounts, Layout, Version};
use mezzo_agent_containerizer::disks::FileSystems;
use mezzo_agent_containerizer::isolators::{IsolationOptions, Isolators};
use mezzo_agent_containerizer::volumes::VolumeRoot;
use mezzo_agent_network::{NetworkError, Trial};
use mezzo_health::{Check, Finding, Level};
use mezzo_types::Resources;
use nix::unistd::{AccessFlags, access, geteuid};

use super::tunnel;
use crate::output::failure::Failure;
use crate::output::findings::ReportFailure;

const CGROUPS: Check = Check("cgroups");
const FEATURES: Check = Check("ebpf-features");
const RESOLVER: Check = Check("resolver");
const PROGRAMS: Check = Check("ebpf-programs");
const QUOTAS: Check = Check("quotas");
const RESERVE: Check = Check("disk-reserve");
const FORWARDING: Check = Check("forwarding");
const BRIDGE_DNS: Check = Check("bridge-dns");
const RELOAD: Check = Check("nft-flush");

const NEWER_KERNEL: &str = "boot a current kernel with CONFIG_CGROUP_BPF and CONFIG_DEBUG_INFO_BTF";

/// Checks whether this machine can run an agent with these flags.
pub(super) fn check(flags: &Flags) -> Vec<Finding> {
    if !geteuid().is_root() {
        return vec![
            Check("privileges")
                .error("the checks of the kernel need root", "run `sudo mezzo doctor`"),
        ];
    }
    let cgroups = cgroups(flags).unwrap_or_else(|failure| {
        CGROUPS.failed(Level::Error, &failure, "check /proc/mounts and --isolation")
    });
    let networks = bridge_network().into_iter().chain(tunnel::check(&flags.runtime_dir));
    [cgroups].into_iter().chain(ebpf(flags)).chain(disks(flags)).chain(networks).collect()
}

fn cgroups(flags: &Flags) -> Result<Finding, Failure> {
    let isolators = Isolators::parse(&flags.isolation.isolators, &IsolationOptions::default())
        .map_err(|error| Failure::of(&error))?;
    let mounts = CgroupMounts::probe().map_err(|error| Failure::of(&error))?;
    let needed = mounts.require(&isolators.controllers()).map_err(|error| Failure::of(&error))?;

    for hierarchy in &mounts.hierarchies {
        let is_used = hierarchy.version == Version::V2
            || needed.iter().any(|needed| hierarchy.controllers.contains(needed));
        if is_used && let Err(errno) = access(&hierarchy.mount_point, AccessFlags::W_OK) {
            let path = hierarchy.mount_point.display();
            return Ok(CGROUPS.error(
                format!("the agent cannot create cgroups in {path}: {}", errno.desc()),
                format!(
                    "run `mount -o remount,rw {path}`; a container for the agent must be privileged"
                ),
            ));
        }
    }

    let version = match mounts.layout() {
        Layout::Unified => "v2",
        Layout::Hybrid => "v1 and v2",
        Layout::Legacy => "v1",
    };
    let names = Vec::from_iter(needed.iter().map(|controller| controller.name()));
    Ok(CGROUPS.ok(format!("{version}; controllers: {}", names.join(", "))))
}

fn ebpf(flags: &Flags) -> Vec<Finding> {
    if !flags.ebpf.enabled {
        return vec![FEATURES.skipped("disabled with --ebpf=off"), missing_resolver()];
    }

    // Unless it enforces ports, the agent runs tasks without eBPF too.
    let level = if flags.isolation.ports_policy == PortPolicy::Enforce {
        Level::Error
    } else {
        Level::Warning
    };

    let mounts = CgroupMounts::probe().ok();
    let Some(tree) = mounts.as_ref().and_then(CgroupMounts::unified) else {
        let failure = Failure::new("eBPF needs a cgroup v2 hierarchy");
        let remedy = "mount cgroup2, for example at /sys/fs/cgroup/unified";
        return vec![FEATURES.failed(level, &failure, remedy), missing_resolver()];
    };

    match probe_features(&tree.mount_point) {
        Ok(state) => {
            let mut findings = vec![features(&state), programs(flags, &tree.mount_point, &state)];
            if !state.is_on(Feature::Addresses) {
                findings.push(missing_resolver());
            }
            findings
        }
        Err(error) => {
            vec![FEATURES.failed(level, &Failure::of(&error), NEWER_KERNEL), missing_resolver()]
        }
    }
}

fn missing_resolver() -> Finding {
    RESOLVER.warning(
        "tasks get no DNS answers from 127.0.0.11, because the eBPF feature 'addresses' is off",
        "turn eBPF on, or let programs such as nginx use the server in the task's /etc/resolv.conf",
    )
}

fn features(state: &State) -> Finding {
    let mut missing = BTreeMap::<&str, Vec<&str>>::new();
    for (feature, status) in &state.features {
        if let Status::Off(reason) = status {
            missing.entry(reason).or_default().push(feature.name());
        }
    }
    if missing.is_empty() {
        return FEATURES.ok(format!("the kernel supports all {} features", state.features.len()));
    }

    let parts =
        missing.iter().map(|(reason, names)| format!("{} off, because {reason}", names.join(", ")));
    FEATURES.warning(Vec::from_iter(parts).join("; "), NEWER_KERNEL)
}

fn programs(flags: &Flags, tree: &Path, supported: &State) -> Finding {
    let root = tree.join(flags.isolation.cgroups_root.trim_matches('/'));
    let pins = AccountsOptions { bpffs: flags.ebpf.bpffs.clone(), ..AccountsOptions::default() }
        .pins(&flags.isolation.cgroups_root);
    match Programs::inspect(&root, &pins, supported) {
        Err(_) => PROGRAMS.skipped(format!("no agent has created the cgroup {}", root.display())),
        Ok(Programs { attached, missing }) if missing.is_empty() => PROGRAMS.ok(format!(
            "{} programs are attached, and pinned in {}",
            attached.len(),
            pins.display()
        )),
        Ok(Programs { missing, .. }) => PROGRAMS.error(
            format!("not attached: {}", Vec::from_iter(missing).join(", ")),
            "restart the agent, which attaches the programs or logs the reason; tasks keep running",
        ),
    }
}

fn disks(flags: &Flags) -> Vec<Finding> {
    // The agent will create a missing work directory on the file system of its parent.
    let directory = flags.work_dir.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    let resources = flags
        .machine
        .resources
        .as_ref()
        .and_then(|text| Resources::parse(text, &flags.machine.default_role).ok());
    let volume_roots = VolumeRoot::all(&flags.work_dir, &resources.unwrap_or_default());
    let file_systems = match FileSystems::probe(directory, &volume_roots) {
        Ok(file_systems) => file_systems,
        Err(error) => {
            let message = format!("could not inspect {}: {error}", directory.display());
            return vec![QUOTAS.error(message, "repair the disk, or choose another --work-dir")];
        }
    };

    let reserves = file_systems.needed_by_agent().into_iter().map(|file_system| {
        let path = file_system.path.display();
        match flags.disks.disk_reserve.shortage(&file_system.path) {
            None => RESERVE.ok(format!("{path} has its reserve free")),
            Some(shortage) => RESERVE.error(
                format!("{path} has {shortage}, so the agent refuses new tasks"),
                "delete files, enlarge the disk, or lower --disk-reserve",
            ),
        }
    });
    reserves.chain(quotas(flags, &file_systems)).collect()
}

fn quotas(flags: &Flags, file_systems: &FileSystems) -> Vec<Finding> {
    if !flags.disks.enforce_container_disk_quota {
        return vec![QUOTAS.skipped("disk limits are not enforced")];
    }

    let findings = file_systems.distinct().into_iter().map(|file_system| {
        let path = file_system.path.display();
        match file_system.quotas {
            Ok(()) => QUOTAS.ok(format!("{path} has project quotas")),
            Err(remedy) => QUOTAS.warning(
                format!("{path} has no project quotas, so tasks can overshoot their disk limits"),
                remedy.to_string(),
            ),
        }
    });
    findings.collect()
}

/// A fault is only a warning, because tasks on the host's network are not affected.
fn bridge_network() -> Vec<Finding> {
    let warn = |check: Check, error: NetworkError| {
        let remedy = "boot a kernel with veth, bridge and nftables NAT";
        check.failed(Level::Warning, &Failure::of(&error), remedy)
    };
    let trial = match Trial::run() {
        Ok(trial) => trial,
        Err(error) => return vec![warn(FORWARDING, error)],
    };

    let results = [
        (FORWARDING, trial.forwarding, "the host forwards the packets of the bridge network"),
        (BRIDGE_DNS, trial.dns, "tasks on the bridge network can reach the agent's DNS server"),
        (
            RELOAD,
            trial.flush,
            "the rules of the bridge network survive `flush ruleset` while the agent runs",
        ),
    ];
    Vec::from(results.map(|(check, result, success)| match result {
        Ok(()) => check.ok(success),
        Err(error) => warn(check, error),
    }))
}
