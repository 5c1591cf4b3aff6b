//! Tests of discovery, with a stub of NVML, and of assignment.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use mezzo_agent_accounting::{Access, Device};
use mezzo_telemetry::chain;
use mezzo_types::ContainerId;
use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use proptest::prelude::*;

use super::assignments::Assignments;
use super::nvml::{self, NvmlOutcome};
use super::*;

/// Major number of NVIDIA GPUs (Linux, `Documentation/admin-guide/devices.txt`).
const NVIDIA: u32 = 195;

/// The stub of NVML, compiled into `directory`.
fn build_stub_library(directory: &Path, variant: &str) -> PathBuf {
    let path = directory.join(format!("libnvidia-ml-{variant}.so"));
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/gpus/stub_nvml.c");
    let status = Command::new("cc")
        .args(["-shared", "-fPIC", &format!("-D{variant}"), "-o"])
        .args([&path, &source])
        .status()
        .expect("the C compiler should run");
    assert!(status.success());
    path
}

fn create_node(directory: &Path, name: &str, minor: u32) -> PathBuf {
    let path = directory.join(name);
    let numbers = makedev(u64::from(NVIDIA), u64::from(minor));
    mknod(&path, SFlag::S_IFCHR, Mode::S_IRUSR | Mode::S_IWUSR, numbers)
        .expect("mknod should succeed; run as root");
    path
}

fn query_inventory(path: impl AsRef<OsStr>, nodes: &Path) -> Inventory {
    match nvml::query(Some(path.as_ref()), nodes) {
        NvmlOutcome::Found(inventory) => inventory,
        other => panic!("{other:?}"),
    }
}

#[test]
fn detects_only_gpus_with_device_nodes() {
    let directory = tempfile::tempdir().expect("tempdir");
    let nodes = directory.path();
    let working_library = build_stub_library(nodes, "WHOLE");
    assert!(query_inventory(&working_library, nodes).is_empty(), "GPUs without nodes are unusable");

    let paths = [create_node(nodes, "nvidia0", 0), create_node(nodes, "nvidia1", 1)];
    let inventory = query_inventory(&working_library, nodes);
    let gpu = |id: &str, minor: u32| Gpu {
        id: id.to_owned(),
        path: paths[minor as usize].clone(),
        device: Device::character(NVIDIA, minor, Access::READ_WRITE),
        vendor: Vendor::Nvidia,
    };
    let first = gpu("GPU-8932f937-d72c-4106-c12f-20bd9faed9f6", 0);
    assert_eq!(
        inventory.gpus(),
        [first.clone(), gpu("GPU-02c7b2e0-3d4a-4f0b-9b67-5c2f6e1a7d11", 1)]
    );

    assert_eq!(query_inventory(build_stub_library(nodes, "HALF"), nodes).gpus(), [first]);
}

#[test]
fn distinguishes_failing_library_from_missing_library() {
    let directory = tempfile::tempdir().expect("tempdir");
    let broken = build_stub_library(directory.path(), "BROKEN");
    assert!(matches!(
        nvml::query(Some(broken.as_os_str()), directory.path()),
        NvmlOutcome::Failed(_)
    ));

    let empty_library = directory.path().join("empty.so");
    std::fs::write(&empty_library, "").expect("writes");
    assert!(matches!(
        nvml::query(Some(empty_library.as_os_str()), directory.path()),
        NvmlOutcome::Failed(_)
    ));

    // Use a library that does not exist, to simulate a machine without `libnvidia-ml.so.1`.
    let absent = nvml::query(Some(OsStr::new("libmezzo-nowhere.so.1")), directory.path());
    assert!(matches!(absent, NvmlOutcome::Absent), "{absent:?}");

    // If the NVML library fails, discovery succeeds and finds no GPUs.
    let options = GpuOptions { nvml_library: Some(broken), ..GpuOptions::default() };
    assert!(discover(&options).expect("discovery should not fail").is_empty());

    let options = GpuOptions { nvml_library: Some("/no/such.so".into()), ..GpuOptions::default() };
    let error =
        discover(&options).expect_err("a missing configured library should fail").to_string();
    assert!(error.starts_with("--nvml-library /no/such.so does not exist"), "{error}");
}

#[test]
fn builds_inventory_from_gpu_devices_flag() {
    let directory = tempfile::tempdir().expect("tempdir");
    let paths = [create_node(directory.path(), "a", 240), create_node(directory.path(), "b", 241)];
    let discover_devices = |paths: &[PathBuf]| {
        let options = GpuOptions { devices: paths.to_vec(), ..GpuOptions::default() };
        discover(&options).map_err(|error| chain(&error).to_string())
    };

    let inventory = discover_devices(&paths).expect("the devices should exist");
    let ids: Vec<&str> = inventory.gpus().iter().map(|gpu| gpu.id.as_str()).collect();
    assert_eq!(ids, [paths[0].to_str().unwrap(), paths[1].to_str().unwrap()]);
    assert_eq!(inventory.gpus()[1].device, Device::character(NVIDIA, 241, Access::READ_WRITE));

    // A symbolic link to the device finds the same GPU. So a GPU id that the agent has stored stays
    // valid if the operator later configures another path to that device.
    let link = directory.path().join("link");
    std::os::unix::fs::symlink(&paths[1], &link).expect("links");
    assert_eq!(inventory.find(link.to_str().unwrap()), Some(&inventory.gpus()[1]));
    assert_eq!(inventory.find("/dev/null"), None);

    let duplicate = create_node(directory.path(), "again", 240);
    let file = directory.path().join("file");
    std::fs::write(&file, "").expect("writes");
    for (path, expected) in [
        (PathBuf::from("nvidia0"), "'nvidia0' is not an absolute path"),
        (directory.path().join("missing"), "missing cannot be accessed"),
        (file, "file is not a device node"),
        (duplicate, "again is the same device as another"),
    ] {
        let error = discover_devices(&[paths[0].clone(), path]).expect_err(expected);
        assert!(error.starts_with("invalid --gpu-devices") && error.contains(expected), "{error}");
    }
}

fn assignments(ids: &[&str]) -> Assignments {
    Assignments::new(ids.iter().map(|id| (*id).to_owned()))
}

#[test]
fn gpu_is_exclusive_until_released() {
    let [one, two, three, four] = ["one", "two", "three", "four"].map(ContainerId::from);
    let mut gpus = assignments(&["a", "b", "c"]);
    assert_eq!(gpus.resize(&one, 0), Ok(vec![]));
    assert_eq!(gpus.resize(&one, 1), Ok(vec!["a".to_owned()]));
    assert_eq!(gpus.resize(&one, 3), Ok(vec!["a".to_owned(), "b".to_owned(), "c".to_owned()]));
    assert_eq!(gpus.resize(&one, 4).expect_err("only three GPUs exist").free, 0);
    assert_eq!(
        gpus.resize(&one, 1),
        Ok(vec!["a".to_owned()]),
        "the last GPUs should be released first"
    );
    assert_eq!(gpus.resize(&one, 0), Ok(vec![]));

    assert_eq!(gpus.assign(&one, 0), Ok(vec![]));
    assert_eq!(gpus.assign(&one, 2), Ok(vec!["a".to_owned(), "b".to_owned()]));
    assert_eq!(
        gpus.assign(&one, 2),
        Ok(vec!["a".to_owned(), "b".to_owned()]),
        "the container should keep its GPUs"
    );

    assert_eq!(gpus.assign(&two, 1), Ok(vec!["c".to_owned()]));
    let error = gpus.assign(&three, 1).expect_err("no GPU should be free");
    assert_eq!(error.to_string(), "1 GPUs were requested, but only 0 of 3 are free");
    assert_eq!(gpus.gpus_of(&three), [""; 0]);

    // The master may give an ended task's GPU to a new task while the old container is still being
    // destroyed. So `three` is assigned GPU "a", but has to wait until `one` releases it.
    gpus.mark_ending(&one);
    assert_eq!(gpus.assign(&three, 1), Ok(vec!["a".to_owned()]));
    assert!(!gpus.is_ready(&three) && gpus.is_ready(&one));
    assert_eq!(gpus.assign(&four, 2).expect_err("one GPU is already assigned").free, 1);

    assert!(gpus.release(&one) && !gpus.release(&one));
    assert!(gpus.is_ready(&three));
    assert_eq!(gpus.assign(&four, 1), Ok(vec!["b".to_owned()]));

    // A container that ends while waiting leaves the queue.
    gpus.mark_ending(&three);
    assert_eq!(gpus.assign(&one, 1), Ok(vec!["a".to_owned()]));
    gpus.mark_ending(&one);
    gpus.release(&one);
    assert_eq!(gpus.gpus_of(&three), ["a"]);
}

#[test]
fn recovers_assignments_from_records() {
    let [running, waiting, new] = ["z-runs", "a-waited", "new"].map(ContainerId::from);
    let mut gpus = assignments(&["a", "b"]);

    // Two recovered containers claim GPU "a". The container that had started gets the GPU, even
    // though it is recovered second.
    gpus.recover(&waiting, &["a".to_owned()], false);
    gpus.recover(&running, &["a".to_owned(), "gone".to_owned()], true);
    assert!(gpus.is_ready(&running) && !gpus.is_ready(&waiting));
    assert_eq!(gpus.assign(&new, 1), Ok(vec!["b".to_owned()]), "the GPU should be free and known");
    assert_eq!(gpus.gpus_of(&running), ["a", "gone"]);

    gpus.release(&running);
    gpus.release(&new);
    gpus.release(&waiting);
    assert_eq!(gpus.assign(&new, 3).expect_err("only two GPUs exist").all, 2);
}

#[tokio::test]
async fn next_container_waits_until_gpu_is_released() {
    let [one, two] = ["one", "two"].map(ContainerId::from);
    let device = Device::character(NVIDIA, 0, Access::READ_WRITE);
    let gpu = Gpu { id: "a".into(), path: "/dev/a".into(), device, vendor: Vendor::Unknown };
    let gpus = Gpus::new(Inventory::new(vec![gpu]).0, 1);
    gpus.assign(&one, 1).expect("the GPU should be free");
    gpus.wait_until_ready(&one).await;

    gpus.mark_ending(&one);
    gpus.assign(&two, 1).expect("the GPU of an ending container should be assignable");
    let mut ready = std::pin::pin!(gpus.wait_until_ready(&two));
    assert!(futures::poll!(&mut ready).is_pending());

    gpus.release(&one);
    ready.await;
}

proptest! {
    /// Live containers never share a GPU, and assignments are all or nothing, in any order of
    /// events.
    #[test]
    fn live_containers_never_share_gpu(
        steps in proptest::collection::vec((0..3, 0..6usize, 1..4usize), 1..60),
    ) {
        let mut gpus = assignments(&["a", "b", "c", "d"]);
        let ids: Vec<ContainerId> = (0..6).map(|n| format!("c{n}").as_str().into()).collect();
        let mut ending = [false; 6];

        for (step, n, wanted) in steps {
            let held_before = gpus.gpus_of(&ids[n]).len();
            match step {
                0 if !ending[n] => match gpus.assign(&ids[n], wanted) {
                    Ok(assigned) => prop_assert_eq!(
                        assigned.len(),
                        if held_before > 0 { held_before } else { wanted }
                    ),
                    Err(error) => {
                        prop_assert!(error.free < wanted && gpus.gpus_of(&ids[n]).is_empty());
                    }
                },
                1 => {
                    gpus.mark_ending(&ids[n]);
                    ending[n] = held_before > 0;
                }
                2 => {
                    gpus.release(&ids[n]);
                    ending[n] = false;
                }
                _ => {}
            }

            for (n, container) in ids.iter().enumerate() {
                for (m, other) in ids.iter().enumerate().skip(n + 1) {
                    let held = gpus.gpus_of(container);
                    let shared = gpus.gpus_of(other).iter().any(|id| held.contains(id));
                    prop_assert!(!shared || ending[n] || ending[m]);
                    prop_assert!(!shared || !gpus.is_ready(container) || !gpus.is_ready(other));
                }
            }
        }

        for id in &ids {
            gpus.release(id);
        }
        prop_assert_eq!(gpus.assign(&ids[0], 4).map(|assigned| assigned.len()), Ok(4));
    }
}
