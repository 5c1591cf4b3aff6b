//! Tests of shared memory that stays allocated after its task has ended, because the task passed it
//! to another task.

use super::*;
use crate::cgroups::{CgroupMounts, Controller, Version};

/// Python program that keeps other tasks' memfds alive. The tasks send their memfds to its Unix
/// socket, and it leaves them queued there, so they do not appear in `/proc/PID/fd`. It also keeps
/// trying to lower its OOM score.
const HOLDER: &str = "
s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM); s.bind(address); print('ready', flush=True)
while True:
    os.system('echo 0 2>/dev/null > /proc/%d/oom_score_adj' % os.getpid()); time.sleep(0.1)";

const DONOR: &str = "
fd = os.memfd_create('x'); os.posix_fallocate(fd, 0, 200 << 20)
s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM); s.connect(address); socket.send_fds(s, [b'x'], [fd])";

/// Python program of an innocent task. It stays within its own limit, but uses more memory than the
/// `HOLDER` program, so the OOM killer would normally choose it.
const BYSTANDER: &str = "data = b'x' * (200 << 20)";

fn python(f: &Fixture, id: &str, principal: &str, mem: f64, program: &str) -> ContainerSpec {
    let line = format!(
        "python3 -c \"import os, socket, time; address = chr(0) + '{}'\n{program}\"",
        &*f.root
    );
    let framework =
        v1::FrameworkInfo { principal: Some(principal.to_owned()), ..Default::default() };
    ContainerSpec {
        framework: Arc::new(framework),
        user: "nobody".to_owned(),
        resources: Resources::from_proto(&[scalar("cpus", 1.0), scalar("mem", mem)])
            .expect("valid"),
        ..spec(id, &line)
    }
}

/// Limits all containers together, to imitate a small machine.
fn limit_machine(f: &Fixture, bytes: u64) {
    let mounts = CgroupMounts::probe().expect("facts");
    let hierarchy = mounts.hierarchy_of(Controller::Memory).expect("a memory controller");
    let root = hierarchy.mount_point.join(&*f.root);
    let (memory, swap) = match hierarchy.version {
        Version::V1 => ("memory.limit_in_bytes", ("memory.memsw.limit_in_bytes", bytes)),
        Version::V2 => ("memory.max", ("memory.swap.max", 0)),
    };
    fs::write(root.join(memory), bytes.to_string()).expect("a memory limit");
    if root.join(swap.0).exists() {
        fs::write(root.join(swap.0), swap.1.to_string()).expect("a swap limit");
    }
}

/// Regression test: a task kept the memfd of an ended task alive. The master considered that memory
/// free and gave it to a task of another principal. The machine ran out of memory, and the OOM
/// killer killed that innocent task.
#[tokio::test(flavor = "multi_thread")]
async fn oom_killer_takes_the_task_that_holds_memory_of_ended_tasks() {
    let mut f = Fixture::new().await;
    limit_machine(&f, 320 << 20);
    f.containers.launch(python(&f, "holder", "eve", 32.0, HOLDER));
    let (pid, start_time_ticks) = f.expect_started().await;
    f.wait_until("the holder listens", |f| f.output("holder", "stdout").contains("ready")).await;

    let record = ContainerRecord {
        principal: "eve".to_owned(),
        ..f.record("holder", pid, start_time_ticks)
    };
    let (mut f, _) = f.restart(vec![record]).await;

    f.containers.launch(python(&f, "donor", "eve", 256.0, DONOR));
    f.expect_started().await;
    assert_eq!(f.expect_exited().await, CommandExit::Status(0), "{}", f.output("donor", "stderr"));
    f.containers.destroy(&"donor".into());
    f.expect_destroyed("donor").await;

    f.containers.launch(python(&f, "bystander", "ann", 256.0, BYSTANDER));
    let mut exits = BTreeMap::new();
    while exits.len() < 2 {
        if let ContainerEvent::Exited { container, exit } = f.next_event().await {
            // The holder ends only if it is killed. The bystander may die too: the kernel can
            // choose a second victim before the holder has closed its files.
            assert!(container.as_str() != "holder" || exit != CommandExit::Status(0), "{exit:?}");
            exits.insert(container, exit);
        }
    }

    for id in exits.keys() {
        f.containers.destroy(id);
        f.expect_destroyed(id.as_str()).await;
    }
    f.finish().await;
}
