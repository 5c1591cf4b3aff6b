//! Tasks: exit statuses, isolation, resource limits and cleanup.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use mezzo_sdk::is_terminal;
use mezzo_sdk::v1::TaskState;
use mezzo_sdk::v1::task_status::{Reason, Source};
use mezzo_tests_harness::{Cluster, Options, assert_becomes};

use super::sandbox::sandboxes;
use crate::framework::{Probe, task};

/// Runs 200 tasks at once. Each must finish exactly once, have its own cgroups, namespaces and
/// sandbox, and leave only its sandbox behind.
#[tokio::test]
async fn two_hundred_isolated_tasks_each_finish_once() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;

    const PRINT_ISOLATION: &str = "readlink /proc/self/ns/pid /proc/self/ns/mnt \
                         /proc/self/ns/ipc /proc/self/ns/uts; \
                         grep -o '[^/]*$' /proc/self/cgroup | sort -u | tail -1; pwd";
    for n in 0..200 {
        probe.launch(task(&format!("t.{n}")).shell(PRINT_ISOLATION));
    }
    probe
        .until("200 endings", |probe| {
            (0..200).all(|n| probe.terminal_status(&format!("t.{n}")).is_some())
        })
        .await;
    // Run one more task as a barrier: any duplicate update of the 200 tasks would arrive before
    // this task ends.
    probe.run(task("after").shell("true")).await;

    let mut containers = BTreeSet::new();
    for n in 0..200 {
        let id = format!("t.{n}");
        let updates = &probe.updates[&id];
        let terminal_updates: Vec<_> = updates.iter().filter(|s| is_terminal(s.state())).collect();
        assert_eq!(terminal_updates.len(), 1, "task {id} should end once: {terminal_updates:?}");
        assert_eq!(
            terminal_updates[0].state(),
            TaskState::TaskFinished,
            "{:?}",
            terminal_updates[0]
        );

        let states: Vec<_> = updates.iter().map(|s| s.state()).collect();
        assert!(
            states.windows(2).all(|pair| !is_terminal(pair[0])),
            "task {id} has an update after its terminal state: {states:?}"
        );
        assert!(states.contains(&TaskState::TaskRunning), "{id}: {states:?}");

        let sandbox = sandboxes(&cluster, &id).pop().expect("the task should have a sandbox");
        let output =
            std::fs::read_to_string(sandbox.join("stdout")).expect("the log should be readable");
        let lines: Vec<_> = output.lines().map(str::to_owned).collect();
        assert!(lines.len() >= 6, "{id}: {output:?}");
        assert!(lines[5].contains("/runs/"), "the task should run in its sandbox: {output}");

        // Tell the containers apart by cgroup and sandbox. The inode number of the PID namespace is
        // not unique, because the kernel reuses the numbers of destroyed namespaces.
        containers.insert((lines[4].clone(), lines[5].clone()));
        let host = std::fs::read_link("/proc/self/ns/pid").expect("the link should be readable");
        assert_ne!(lines[0], host.to_string_lossy(), "the task should have its own PID namespace");
    }
    assert_eq!(containers.len(), 200, "each task should have its own cgroup and sandbox");

    cluster
        .wait("the cgroups to be removed", |cluster| {
            (cluster.container_cgroups().is_empty() && cluster.ebpf_container_count() == 0)
                .then_some(())
        })
        .expect("the wait should succeed");
}

#[tokio::test]
async fn exit_codes_and_signals_are_exact() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;

    for code in [0, 1, 3, 127, 255] {
        let status = probe.run(task(&format!("exit.{code}")).shell(format!("exit {code}"))).await;
        let expected = if code == 0 { TaskState::TaskFinished } else { TaskState::TaskFailed };
        assert_eq!(status.state(), expected, "{status:?}");
        let termination = status.termination.expect("the update should report the exit code");
        assert_eq!((termination.exit_code, termination.signal), (Some(code), None));
        assert_eq!(status.message.as_deref(), Some(&*format!("Command exited with status {code}")));
        assert_eq!(status.source.map(|s| s == Source::Executor as i32), Some(true));
    }

    for (name, signal) in [("KILL", 9), ("TERM", 15), ("SEGV", 11)] {
        let status = probe.run(task(name).shell(format!("kill -{name} $$"))).await;
        assert_eq!(status.state(), TaskState::TaskFailed, "{status:?}");
        let termination = status.termination.expect("the update should report the signal");
        assert_eq!((termination.exit_code, termination.signal), (None, Some(signal)));
    }

    // Without a shell, the arguments reach the program unchanged.
    let status = probe.run(task("argv").argv(["/bin/sh", "-c", "test \"$0\" = x", "x"])).await;
    assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");

    let status = probe.run(task("none").argv(["/no/such/program"])).await;
    assert_eq!(status.state(), TaskState::TaskFailed);
    assert_eq!(status.reason(), Reason::ContainerLaunchFailed);
    assert!(status.message().contains("No such file"), "{}", status.message());

    let status = probe.run(task("user").user("no-such-user").shell("true")).await;
    assert_eq!(status.state(), TaskState::TaskFailed);
    assert_eq!(status.reason(), Reason::ContainerLaunchFailed);
    assert!(status.message().contains("no-such-user"), "{}", status.message());
    assert_eq!(
        cluster.count_log_lines(mezzo_tests_harness::Daemon::Agent, "could not launch a container"),
        2
    );

    // The spans name the task in the lines about its launch and its failure, and the master in the
    // registration.
    let count = |text| cluster.count_log_lines(mezzo_tests_harness::Daemon::Agent, text);
    assert!(count(r#" executor="none"}"#) >= 2);
    assert!(count("INFO agent_link{master=") >= 1);
}

#[tokio::test]
async fn environment_matches_mesos_and_user_owns_sandbox() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    let file = cluster.directory().join("payload");
    std::fs::write(&file, "fetched\n").expect("the write should succeed");

    let script = "set -e; test \"$(cat payload)\" = fetched; test \"$GREETING\" = hello; \
                test \"$MESOS_TASK_ID\" = env; test -n \"$MESOS_FRAMEWORK_ID\"; \
                test \"$MESOS_EXECUTOR_ID\" = env; test -n \"$MESOS_SLAVE_ID\"; \
                test \"$MESOS_SANDBOX\" = \"$PWD\"; test \"$MESOS_DIRECTORY\" = \"$PWD\"; \
                test \"$PORT0\" -ge 31000; test \"$PORT1\" -ge 31000; test \"$PORT\" = \"$PORT0\"; \
                test \"$(id -un)\" = nobody; touch mine; test -z \"$MEZZO_MASTER\"";
    let task = task("env")
        .ports(2)
        .env("GREETING", "hello")
        .user("nobody")
        .uri(file.display().to_string())
        .shell(script);

    let status = probe.run(task).await;
    let errors = cluster.mezzo(&["logs", "--stderr", "env"]).expect("mezzo should run");
    assert_eq!(status.state(), TaskState::TaskFinished, "{status:?} {errors:?}");
}

#[tokio::test]
async fn killed_task_gets_sigterm_and_ends_promptly() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;

    probe.launch(task("default").kill_grace(Duration::from_secs(60)).shell("sleep 1000"));
    probe.launch(
        task("handles")
            .kill_grace(Duration::from_secs(60))
            .shell("trap 'echo terminated; exit 7' TERM; sleep 1000 & echo up; wait"),
    );
    probe.launch(
        task("ignores")
            .kill_grace(Duration::from_millis(300))
            .shell("trap '' TERM; echo up; sleep 1000"),
    );

    for id in ["default", "handles", "ignores"] {
        probe.until_running(id).await;
    }
    // Wait until each shell has installed its trap.
    for id in ["handles", "ignores"] {
        assert_becomes(&format!("the output of {id}"), Some(b"up\n".to_vec()), || {
            cluster.mezzo(&["logs", id]).ok().map(|output| output.stdout)
        });
    }

    let kill_time = Instant::now();
    for id in ["default", "handles", "ignores"] {
        let id = mezzo_sdk::v1::TaskId { value: id.to_owned() };
        probe.calls.kill(id, None, None).await.expect("KILL should succeed");
    }
    for id in ["default", "handles", "ignores"] {
        let status = probe.until_ended(id).await;
        assert_eq!(status.state(), TaskState::TaskKilled, "{status:?}");
    }
    assert!(
        kill_time.elapsed() < Duration::from_secs(30),
        "the tasks took too long to end after the kill"
    );

    let termination_of = |id: &str| {
        probe
            .terminal_status(id)
            .and_then(|s| s.termination)
            .expect("the update should have termination details")
    };
    assert_eq!(termination_of("default").signal, Some(15));
    assert_eq!(termination_of("handles").exit_code, Some(7));
    assert_eq!(termination_of("ignores").signal, Some(9));
}

#[tokio::test]
async fn time_limit_fails_task() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.set_max_completion_time("late", Duration::from_millis(200));
    probe.launch(task("late").shell("sleep 1000"));
    let status = probe.until_ended("late").await;
    assert_eq!(status.state(), TaskState::TaskFailed, "{status:?}");
    assert_eq!(status.reason(), Reason::MaxCompletionTimeReached);
}

#[tokio::test]
async fn memory_limit_kills_task_and_is_reported() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;

    // Exceed the memory limit: `tail -c` must keep the last 900 MB of its input in memory.
    const HOG: &str = "head -c 1000000000 /dev/zero | tail -c 900000000 >/dev/null";
    let status = probe.run(task("hog").mem(40.0).shell(HOG)).await;
    assert_eq!(status.state(), TaskState::TaskFailed, "{status:?}");
    assert_eq!(status.reason(), Reason::ContainerLimitationMemory);
    assert!(status.message().contains("Memory limit exceeded"), "{}", status.message());
    assert!(
        status.message().contains("40"),
        "the message should name the memory limit: {}",
        status.message()
    );
    assert!(status.limitation.is_some());
    assert_eq!(status.termination.and_then(|t| t.oom), Some(true));
}

/// The cgroup's CPU quota is a hard limit, so the task is throttled even on an idle machine.
#[tokio::test]
async fn cpu_limit_throttles_task() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;

    // Burns half a second of CPU time after startup (50 ticks, proc(5)) and prints its start and
    // end times.
    const BURN: &str = "used() { read a b c d e f g h i j k l m user system rest < /proc/self/stat; \
        ticks=$((user + system)); }; read began _ < /proc/uptime; used; before=$ticks; \
        while used; [ $((ticks - before)) -lt 50 ]; do :; done; \
        read ended _ < /proc/uptime; echo $began $ended";
    let status = probe.run(task("burn").cpus(0.2).shell(BURN)).await;
    assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");

    let output = cluster.mezzo(&["logs", "burn"]).expect("mezzo should run");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let times = Vec::from_iter(text.split_whitespace().map(|word| word.parse::<f64>()));
    let [Ok(began), Ok(ended)] = times[..] else { panic!("{text}") };
    // At 0.2 CPUs, 0.5 s of CPU time takes 2.5 s. Allow slightly less, because the task may run
    // unthrottled in its first and last CFS period.
    assert!(
        ended - began > 2.2,
        "0.5 s of CPU time took only {:.2} s of wall time; the task was not throttled",
        ended - began
    );
}

/// Tests an attack: a task ignores SIGTERM and has a kill grace period of 2^63 ns, so that it
/// outlives its framework. As long as the task runs, it must stay visible, and its resources must
/// not go to another task.
#[tokio::test]
async fn task_with_endless_grace_period_is_accounted_for_until_teardown_ends_it() {
    let resources = "cpus:1;mem:1024;disk:1024".to_owned();
    let cluster = Cluster::start(Options { resources, ..Options::default() })
        .expect("the cluster should start");

    // The task holds this lock for as long as it exists.
    let lock = cluster.directory().join("lock");
    let is_alive = || {
        let mut flock = std::process::Command::new("flock");
        !flock
            .args(["--shared", "--nonblock"])
            .arg(&lock)
            .arg("true")
            .status()
            .expect("the command should run")
            .success()
    };

    let mut attacker = Probe::connect(&cluster).await;
    let line = format!("trap '' TERM; exec flock {} sleep 1000", lock.display());
    attacker.launch(task("stubborn").cpus(1.0).kill_grace(Duration::MAX).shell(line));
    attacker.until_running("stubborn").await;
    attacker.until_seen("the task to take the lock", is_alive).await;

    // The next task needs the attacker's CPU, and fails if it starts while the lock is held.
    let mut next = Probe::connect(&cluster).await;
    next.launch(task("next").shell(format!("flock --shared --nonblock {} true", lock.display())));
    attacker.calls.teardown().await.expect("TEARDOWN should succeed");

    let ps = || {
        let output = cluster.mezzo(&["ps"]).expect("mezzo should run");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let has_ended = || {
        // Read the lists first: a task that is alive afterwards must be in both lists.
        let ps_output = ps();
        let containers =
            cluster.get(cluster.agent_address(), "/containers").expect("GET should succeed");
        let is_alive = is_alive();
        assert!(
            !is_alive || containers.contains("stubborn"),
            "/containers should still list the task: {containers}"
        );
        assert!(
            !is_alive || ps_output.contains("stubborn"),
            "`mezzo ps` should still list the task: {ps_output}"
        );
        !is_alive
    };

    next.until_seen("the task to end", has_ended).await;
    next.until_seen("`mezzo ps` to drop the task", || !ps().contains("stubborn")).await;
    let status = next.until_ended("next").await;
    assert_eq!(
        status.state(),
        TaskState::TaskFinished,
        "the CPU was offered too early: {status:?}"
    );
}
