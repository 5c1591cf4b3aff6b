//! GPU isolation: each GPU is assigned whole to one task. The GPUs here are device nodes without a
//! driver, so a permitted open fails with ENXIO and a denied open with EPERM.

use std::path::Path;

use mezzo_sdk::v1::{self, TaskState};
use mezzo_sdk::{Event, Task};
use mezzo_tests_harness::{Cluster, Options};
use nix::sys::stat::{Mode, SFlag, makedev, mknod};

use crate::framework::{Probe, scalar, task};

const ISOLATION: &str = "cpu,memory,pids,namespaces,devices,gpus";
/// The major device number of NVIDIA GPUs. The numbers in `MINORS` are high, so that they do not
/// belong to real GPUs.
const MAJOR: u64 = 195;
const MINORS: [u64; 2] = [240, 241];

/// Task script that records the GPU device nodes that it may open, and the GPUs in `MEZZO_GPUS`. It
/// repeats this when the file `again` appears.
const REPORT_GPUS: &str = r#"
look() {
    for gpu in gpu0 gpu1; do
        if (: < "$DIR/$gpu") 2>&1 | grep -q 'not permitted'; then echo -n "- "; else echo -n "$gpu "; fi
    done
    echo "$MEZZO_GPUS"
}
look > "$DIR/$MESOS_TASK_ID.now"; mv "$DIR/$MESOS_TASK_ID.now" "$DIR/$MESOS_TASK_ID.first"
until [ -e "$DIR/again" ]; do sleep 0.1; done
look > "$DIR/$MESOS_TASK_ID.now"; mv "$DIR/$MESOS_TASK_ID.now" "$DIR/$MESOS_TASK_ID.second"
sleep 1000
"#;

fn cluster(ebpf: &str) -> Cluster {
    let options = Options {
        resources: "cpus:4;mem:4096;disk:4096;ports:[]".to_owned(),
        ..Options::default()
    };
    let mut cluster = Cluster::prepare(options).expect("the cluster should be set up");

    let nodes = ["gpu0", "gpu1"].map(|name| cluster.directory().join(name));
    for (path, minor) in nodes.iter().zip(MINORS) {
        let mode = Mode::S_IRUSR | Mode::S_IWUSR;
        mknod(path, SFlag::S_IFCHR, mode, makedev(MAJOR, minor)).expect("mknod should succeed");
    }
    let devices = format!("{},{}", nodes[0].display(), nodes[1].display());

    cluster.set_agent_flags(&["--isolation", ISOLATION, "--ebpf", ebpf, "--gpu-devices", &devices]);
    cluster.start_master().expect("the master should start");
    cluster.start_agent().expect("the agent should start");
    cluster
}

/// Reads the report file that a test task wrote. Returns the GPU device nodes that the task may
/// open, and the GPUs assigned to it.
fn gpu_report(cluster: &mut Cluster, task: &str, phase: &str) -> (Vec<String>, Vec<String>) {
    let path = cluster.directory().join(format!("{task}.{phase}"));
    let text = cluster.wait("a task to report its GPUs", |_| std::fs::read_to_string(&path).ok());
    let text = text.expect("the task should write its report");
    let (nodes, assigned) =
        text.trim_end_matches('\n').rsplit_once(' ').expect("the report should have two parts");
    let nodes = nodes.split(' ').filter(|name| *name != "-").map(str::to_owned);
    let name = |path: &str| Path::new(path).file_name().unwrap().to_str().unwrap().to_owned();
    let assigned = assigned.split(',').filter(|path| !path.is_empty()).map(name);
    (nodes.collect(), assigned.collect())
}

/// Checks that a fractional GPU is rejected.
async fn refuse_half_a_gpu(probe: &mut Probe) {
    let offer = loop {
        if let Event::Offers(mut offers) =
            probe.events.next().await.expect("the subscription should stay open")
        {
            break offers.swap_remove(0);
        }
    };

    let allocated = |name: &str, value: f64| v1::Resource {
        allocation_info: offer.allocation_info.clone(),
        ..scalar(name, value)
    };
    let resources = vec![allocated("cpus", 0.1), allocated("mem", 32.0), allocated("gpus", 0.5)];
    let half = task("half").shell("true").on(offer.agent_id.clone(), resources);

    probe.calls.launch(&offer, vec![half]).await.expect("the launch should be sent");
    let status = probe.until_ended("half").await;
    assert_eq!(status.state(), TaskState::TaskError);
    assert!(status.message().contains("GPUs must be whole numbers"), "{}", status.message());
}

async fn check_gpu_isolation(ebpf: &str) {
    let mut cluster = cluster(ebpf);
    let mut probe = Probe::connect_for_gpus(&cluster).await;
    refuse_half_a_gpu(&mut probe).await;

    let directory = cluster.directory().display().to_string();
    let reporting_task = |id: &str| -> Task { task(id).env("DIR", &directory).shell(REPORT_GPUS) };
    for id in ["one", "two"] {
        probe.launch(reporting_task(id).gpus(1));
    }
    probe.launch(reporting_task("none"));
    for id in ["one", "two", "none"] {
        probe.until_running(id).await;
    }

    let one = gpu_report(&mut cluster, "one", "first");
    let two = gpu_report(&mut cluster, "two", "first");
    assert!(one.1.len() == 1 && two.1.len() == 1 && one.1 != two.1, "{one:?} {two:?}");

    let none = gpu_report(&mut cluster, "none", "first");
    // The agent can deny access to a GPU only with eBPF or the cgroup v1 devices controller.
    // Without either, every task can open both GPUs.
    let is_enforced = ebpf == "auto" || Path::new("/sys/fs/cgroup/devices").is_dir();
    if is_enforced {
        assert_eq!((&one.0, &two.0), (&one.1, &two.1));
        assert_eq!(none, (vec![], vec![]));
    } else {
        assert_eq!((one.0.len(), two.0.len(), none.0.len()), (2, 2, 2));
    }

    let metrics =
        cluster.get(cluster.agent_address(), "/metrics/snapshot").expect("GET should succeed");
    for (name, enabled) in [("guarded", is_enforced), ("guarded_by_ebpf", ebpf == "auto")] {
        let line = format!("\"slave/devices_{name}\":{}", u8::from(enabled));
        assert!(metrics.contains(&line), "the metrics lack {line}: {metrics}");
    }

    // The assignments survive an agent restart, and both GPUs stay in use.
    cluster.kill_agent().expect("the agent should be killed");
    cluster.start_agent().expect("the agent should restart");
    std::fs::write(cluster.directory().join("again"), "").expect("the write should succeed");
    assert_eq!(gpu_report(&mut cluster, "two", "second"), two);
    assert_eq!(gpu_report(&mut cluster, "none", "second"), none);

    probe.launch(reporting_task("three").gpus(1));
    probe
        .calls
        .kill(v1::TaskId { value: "one".to_owned() }, None, None)
        .await
        .expect("KILL should succeed");
    assert_eq!(probe.until_ended("one").await.state(), TaskState::TaskKilled);
    probe.until_running("three").await;
    assert_eq!(gpu_report(&mut cluster, "three", "first"), one);
    assert!(probe.terminal_status("two").is_none());
}

#[tokio::test]
async fn gpu_is_exclusive_to_one_task() {
    check_gpu_isolation("auto").await;
}

#[tokio::test]
async fn gpu_is_exclusive_to_one_task_without_ebpf() {
    check_gpu_isolation("off").await;
}

/// The master offers a task's GPU again as soon as the task ends, possibly before the agent has
/// destroyed the task's container. The next task must then wait for the GPU instead of failing.
#[test]
fn consecutive_tasks_reuse_gpus() {
    let mut cluster = cluster("auto");
    let run =
        ["run", "--gpus", "2", "--instances", "10", "--", "sh", "-c", "test -n \"$MEZZO_GPUS\""];
    let output = cluster.mezzo(&run).expect("mezzo should run");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{stderr}");
    cluster.end_agent(nix::sys::signal::Signal::SIGTERM).expect("the agent should exit");
}
