//! Detects the resources that `--resources` omits.
//!
//! The defaults match Mesos: all CPUs; memory minus 1 GB (half of it below 2 GB); the work
//! directory's disk minus 5 GB (half of it below 10 GB); ports 31000 to 32000; and all GPUs if the
//! `gpus` isolator is enabled.

use std::io;
use std::path::{Path, PathBuf};

use mezzo_agent_containerizer::host::memory::memory_mb;
use mezzo_types::{ParseResourcesError, Ranges, Resource, Resources, Value};
use nix::sys::statvfs::statvfs;

const MB: u64 = 1 << 20;
const GB_IN_MB: u64 = 1024;

/// Failure to determine the agent's resources.
#[derive(Debug, thiserror::Error)]
pub enum ResourcesError {
    #[error("invalid --resources")]
    Flag(#[source] ParseResourcesError),
    #[error(
        "could not read the memory size from /proc/meminfo; set it in --resources, for example mem:1024"
    )]
    Memory(#[source] Option<io::Error>),
    #[error(
        "--resources specifies {wanted} GPUs, but {found} are available; lower the number, or omit gpus to \
         detect them"
    )]
    TooManyGpus { wanted: usize, found: usize },
    #[error(
        "--resources specifies {wanted} GPUs, but 'gpus' is not in --isolation; add it there, or remove gpus \
         from --resources"
    )]
    GpusNotIsolated { wanted: usize },
    #[error("could not read the disk size of {path}; set it in --resources, for example disk:1024")]
    Disk {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// Parses the value of `--resources`.
pub(crate) fn explicit(
    flag: Option<&str>,
    default_role: &str,
) -> Result<Resources, ResourcesError> {
    let Some(text) = flag.map(str::trim).filter(|text| !text.is_empty()) else {
        return Ok(Resources::default());
    };
    Ok(Resources::parse(text, default_role).map_err(ResourcesError::Flag)?.map(without_port_0))
}

/// Adds detected values for the names that `resources` omits. `gpus` is the number of discovered
/// GPUs, or `None` if the `gpus` isolator is off.
pub(crate) fn with_detected(
    mut resources: Resources,
    default_role: &str,
    work_dir: &Path,
    gpus: Option<usize>,
) -> Result<Resources, ResourcesError> {
    let configured_names: Vec<String> =
        resources.names().iter().map(|name| name.as_str().to_owned()).collect();
    let missing = |name: &str| !configured_names.iter().any(|given_name| given_name == name);

    let wanted = usize::try_from(resources.gpus().thousandths() / 1000).unwrap_or(usize::MAX);
    match gpus {
        Some(found) if wanted > found => return Err(ResourcesError::TooManyGpus { wanted, found }),
        None if wanted > 0 => return Err(ResourcesError::GpusNotIsolated { wanted }),
        _ => {}
    }

    let mut detected = Vec::new();
    if missing("cpus") {
        let cpus = std::thread::available_parallelism().map_or(1, |n| n.get());
        detected.push(format!("cpus:{cpus}"));
    }
    if missing("mem") {
        let total = memory_mb(
            &std::fs::read_to_string("/proc/meminfo")
                .map_err(|e| ResourcesError::Memory(Some(e)))?,
        )
        .ok_or(ResourcesError::Memory(None))?;
        detected.push(format!("mem:{}", minus_system_reserve(total, GB_IN_MB)));
    }
    if missing("disk") {
        detected.push(format!("disk:{}", minus_system_reserve(disk_mb(work_dir)?, 5 * GB_IN_MB)));
    }
    if missing("ports") {
        detected.push("ports:[31000-32000]".to_owned());
    }
    if let Some(found) = gpus.filter(|found| *found > 0 && missing("gpus")) {
        detected.push(format!("gpus:{found}"));
    }

    let detected =
        Resources::parse(&detected.join(";"), default_role).map_err(ResourcesError::Flag)?;
    resources += &detected;
    Ok(resources)
}

/// Removes port 0 from a `ports` resource, because binding port 0 yields an arbitrary free port.
fn without_port_0(resource: &mut Resource) {
    if let Value::Ranges(ports) = &mut resource.value
        && resource.name.as_str() == "ports"
    {
        ports.subtract(&Ranges::single(0));
    }
}

/// Returns `total` minus the `system` reserve, but at least half of `total`.
fn minus_system_reserve(total: u64, system: u64) -> u64 {
    if total >= 2 * system { total - system } else { total / 2 }
}

fn disk_mb(path: &Path) -> Result<u64, ResourcesError> {
    let stats = statvfs(path)
        .map_err(|errno| ResourcesError::Disk { path: path.to_owned(), source: errno.into() })?;
    let bytes = stats.blocks().saturating_mul(stats.fragment_size());
    Ok(bytes / MB)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resources(flag: &str, gpus: Option<usize>) -> Result<Resources, ResourcesError> {
        with_detected(explicit(Some(flag), "*")?, "*", Path::new("/"), gpus)
    }

    #[test]
    fn small_machines_offer_half_of_their_capacity() {
        assert_eq!(minus_system_reserve(8192, 1024), 7168);
        assert_eq!(minus_system_reserve(2048, 1024), 1024);
        assert_eq!(minus_system_reserve(1000, 1024), 500);
    }

    #[test]
    fn meminfo_is_read() {
        assert_eq!(memory_mb("MemTotal:        2097152 kB\nMemFree: 1 kB\n"), Some(2048));
        assert_eq!(memory_mb("MemFree: 1 kB\n"), None);
    }

    #[test]
    fn configured_resources_override_detection() {
        let configured = resources("cpus:0.5;mem:64;disk:10;ports:[1-2]", None);
        assert_eq!(
            configured.unwrap().to_string(),
            Resources::parse("cpus:0.5;mem:64;disk:10;ports:[1-2]", "*").unwrap().to_string()
        );
        let partial = resources("mem:64", None).unwrap();
        assert!(partial.cpus() >= mezzo_types::Scalar::from_f64(1.0).unwrap());
        assert_eq!(partial.ports().to_string(), "[31000-32000]");
        assert!(matches!(resources("cpus:x", None), Err(ResourcesError::Flag(_))));
    }

    #[test]
    fn never_offers_port_0() {
        let configured = resources("ports:[0-10]", None).unwrap();
        assert_eq!(configured.ports().to_string(), "[1-10]");
    }

    #[test]
    fn detects_gpus_only_with_gpu_isolator() {
        let offered_gpus = |given: &str, gpus| {
            let given = format!("cpus:1;mem:64;disk:10;ports:[1-2]{given}");
            let result = resources(&given, gpus);
            result.map(|total| total.gpus().to_string()).map_err(|error| error.to_string())
        };

        assert_eq!(offered_gpus("", Some(2)), Ok("2".to_owned()));
        assert_eq!(offered_gpus(";gpus:1", Some(2)), Ok("1".to_owned()));
        assert_eq!(offered_gpus(";gpus(ml):1;gpus:1", Some(2)), Ok("2".to_owned()));
        for gpus in [None, Some(0)] {
            assert_eq!(offered_gpus("", gpus), Ok("0".to_owned()), "{gpus:?}");
        }

        for (given, gpus, fragment) in [
            (";gpus:3", Some(2), "specifies 3 GPUs, but 2 are available"),
            (";gpus(ml):2;gpus:1", Some(2), "specifies 3 GPUs, but 2 are available"),
            (";gpus:1", Some(0), "specifies 1 GPUs, but 0 are available"),
            (";gpus:1", None, "'gpus' is not in --isolation"),
        ] {
            let error = offered_gpus(given, gpus).expect_err(fragment);
            assert!(error.contains(fragment), "{error}");
        }

        let fraction = resources("gpus:0.5", Some(1));
        assert!(matches!(fraction, Err(ResourcesError::Flag(_))));
    }
}
