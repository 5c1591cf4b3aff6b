//! Tests of CPU and block I/O accounting, and of cleanup.

use std::io::Write;
use std::process::{Command, Stdio};

use mezzo_agent_accounting::{Access, Device, Devices, Flow, Grant, PortPolicy, Usage};

use crate::fixture::{Fixture, eventually, expect_success, ports, python, time_scale};

/// The CPU times from eBPF and from the cgroup controller must agree within 1 %. Steal time in a
/// virtual machine can spoil a measurement, so the test retries; a systematic error fails every
/// attempt.
#[test]
fn processor_time_agrees_with_the_controller() {
    const ATTEMPTS: usize = 40;
    let fixture = Fixture::new("cpu");
    let accounting = fixture.open();

    let mut ratios = Vec::new();
    for attempt in 0..ATTEMPTS {
        let task = fixture.unrestricted_task(&accounting, &format!("task{attempt}"));
        let stolen_before_ns = stolen_ns();
        // Under emulation, the two times differ by up to 4 % while Python starts, so the loop must
        // be much longer.
        let seconds = 0.3 * f64::from(time_scale().pow(2));
        task.python(&format!("import time\nwhile time.process_time() < {seconds}: pass\n"));

        // Poll until the CPU time stops changing. eBPF counts a process's last time slice only when
        // the process leaves the CPU, which can be after its parent has seen the exit.
        let ratio = eventually("the last slice to count", || {
            let ebpf_cpu_ns = |_| task.usage(&accounting).counters.on_cpu_ns;
            let before = ebpf_cpu_ns(());
            std::thread::yield_now();
            let stat = std::fs::read_to_string(task.cgroup.join("cpu.stat")).expect("reads");
            let usage = stat.lines().find_map(|line| line.strip_prefix("usage_usec "));
            let controller_ns = usage.expect("usage").parse::<f64>().expect("a number") * 1e3;
            // Subtract the steal time (time that the hypervisor took from this virtual machine).
            // The CPU time from eBPF includes it, but the CPU time from the cgroup controller does
            // not.
            let steal_ns =
                (stolen_ns() - stolen_before_ns).min(before as f64 - controller_ns).max(0.0);
            (before > 0 && before == ebpf_cpu_ns(()))
                .then(|| (before as f64 - steal_ns) / controller_ns)
        });

        if (0.99..=1.01).contains(&ratio) {
            return;
        }
        ratios.push(ratio);
    }
    panic!("eBPF's CPU time never agreed with the cgroup controller's; ratios: {ratios:?}");
}

/// Returns the steal time of all CPUs since boot, with a resolution of 10 ms.
fn stolen_ns() -> f64 {
    let stat = std::fs::read_to_string("/proc/stat").expect("reads");
    let ticks = stat.lines().next().and_then(|totals| totals.split_whitespace().nth(8));
    ticks.expect("steal").parse::<f64>().expect("a number") * 1e7
}

#[test]
fn histogram_counts_each_run_queue_delay() {
    let fixture = Fixture::new("delay");
    let accounting = fixture.open();
    let task = fixture.unrestricted_task(&accounting, "task");

    // Two processes share one CPU, so one of them always waits.
    let busy = "import os, time\nos.sched_setaffinity(0, {min(os.sched_getaffinity(0))})\n\
        os.fork()\nb = time.process_time()\nwhile time.process_time() - b < 0.2: pass\n\
        try: os.wait()\nexcept ChildProcessError: pass\n";
    task.python(busy);

    let usage = eventually("every wait to be in a bucket", || {
        let usage = task.usage(&accounting);
        let switches = usage.counters.voluntary_switches + usage.counters.involuntary_switches;
        (usage.delays.buckets.iter().sum::<u64>() == switches).then_some(usage)
    });
    assert!(usage.counters.involuntary_switches > 0);
    // Each process waits for about the 0.2 s that the other process runs.
    assert!(usage.counters.run_delay_ns > 100_000_000, "{usage:?}");
    assert!(usage.delay_quantile_ns(1.0) >= usage.delay_quantile_ns(0.5));

    accounting.set_delay_histograms(false).expect("switches");
    let other = fixture.unrestricted_task(&accounting, "other");
    other.run(&["sleep", "0.01"]);
    let usage = other.usage(&accounting);
    assert_eq!(usage.delays.buckets.iter().sum::<u64>(), 0);
    assert!(usage.counters.voluntary_switches > 0);
}

#[test]
fn direct_io_is_counted_to_the_byte() {
    const BYTES: u64 = 8 << 20;
    const ATTEMPTS: usize = 10;
    let fixture = Fixture::new("block");
    let accounting = fixture.open();
    let writer = fixture.unrestricted_task(&accounting, "writer");

    let path = fixture.directory.path().join("file");
    let input = format!("if={}", path.display());
    let output = format!("of={}", path.display());
    let mut dd = writer.command("a/b", &["dd", "if=/dev/zero", &output, "bs=256k", "count=32"]);
    expect_success(dd.arg("oflag=direct").output().expect("runs"));
    let written = writer.usage(&accounting).counters;
    assert_eq!((written.written_bytes, written.write_operations), (BYTES, 32));

    // Retry until the counts are exact. If the `dd` binary or the file's metadata is not in the
    // page cache, reading them from disk adds to the task's counts. By the next attempt they are
    // cached.
    let mut read_counts = Vec::new();
    let exact = (0..ATTEMPTS).any(|attempt| {
        let reader = fixture.unrestricted_task(&accounting, &format!("reader{attempt}"));
        let mut dd = reader.command("", &["dd", &input, "of=/dev/null", "bs=256k", "iflag=direct"]);
        expect_success(dd.output().expect("runs"));
        let counters = reader.usage(&accounting).counters;
        assert!(counters.read_bytes >= BYTES && counters.read_operations >= 32, "{counters:?}");
        assert_eq!(counters.written_bytes, 0);
        read_counts.push((counters.read_bytes, counters.read_operations));
        read_counts.ends_with(&[(BYTES, 32)])
    });
    assert!(exact, "{read_counts:?}");
}

#[test]
fn short_tasks_leave_no_map_entries() {
    check_short_tasks(1);
}

mod stress {
    use super::*;

    #[test]
    fn ten_thousand_short_tasks_leave_no_map_entries() {
        check_short_tasks(20);
    }
}

/// Runs rounds of 500 tasks. Each task sends one datagram, and the totals must add up.
fn check_short_tasks(rounds: u64) {
    const TASKS: u64 = 500;
    const DATAGRAM: u64 = 20 + 8 + 10;
    let fixture = Fixture::new(&format!("rounds-{rounds}"));
    let accounting = fixture.open();
    let grant = ports(PortPolicy::Enforce, false, &[(31000, 31010)]);

    // The script forks one process per cgroup, and each process sends one UDP datagram. Sending
    // succeeds although no process listens on the destination port.
    let script = "import os, socket, sys\n\
        for group in sys.stdin.read().split():\n\
        \x20   pid = os.fork()\n\
        \x20   if pid == 0:\n\
        \x20       with open(group + '/cgroup.procs', 'w') as procs: procs.write('0')\n\
        \x20       socket.socket(type=socket.SOCK_DGRAM).sendto(b'x' * 10, ('127.0.0.1', 9))\n\
        \x20       os._exit(3)\n\
        \x20   assert os.waitpid(pid, 0)[1] == 3 << 8\n";

    let mut total = Usage::default();
    for round in 0..rounds {
        let name = |number| format!("task{}", round * TASKS + number);
        let tasks =
            (0..TASKS).map(|number| fixture.task_with_grant(&accounting, &name(number), &grant));
        let tasks = Vec::from_iter(tasks);

        let groups = Vec::from_iter(tasks.iter().map(|task| task.cgroup.display().to_string()));
        let mut command = Command::new(python());
        command.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("starts");
        let mut input = child.stdin.take().expect("an input");
        input.write_all(groups.join("\n").as_bytes()).expect("listens");
        drop(input);
        expect_success(child.wait_with_output().expect("runs"));

        let mut sum = Usage::default();
        let snapshot = accounting.snapshot().expect("reads");
        assert_eq!(snapshot.len() as u64, TASKS);
        for (_, counters) in snapshot {
            sum += &Usage { counters, ..Usage::default() };
        }

        for task in &tasks {
            let usage = accounting.remove(task.id).expect("removes").expect("a task");
            assert_eq!(usage.counters.ipv4.udp_out, Flow { bytes: DATAGRAM, packets: 1 });
            assert_eq!(usage.counters.exits, 1);
            total += &usage;
            std::fs::remove_dir(&task.cgroup).expect("an empty cgroup");
        }
        assert_eq!(sum.counters.exits, TASKS);
    }

    let total_tasks = rounds * TASKS;
    assert_eq!(total.counters.exits, total_tasks);
    assert_eq!(
        total.counters.ipv4.udp_out,
        Flow { bytes: total_tasks * DATAGRAM, packets: total_tasks }
    );
    assert_eq!((total.counters.execs, total.counters.port_denials), (0, 0));
    assert_eq!(accounting.tasks().expect("reads"), []);
    assert!(accounting.delays().expect("reads").is_empty());
}

/// Adds tasks from several threads as fast as possible. The kernel allocates map entries from a
/// small pool that it refills asynchronously, so such a burst can cause a temporary ENOMEM.
#[test]
fn admits_every_task_of_a_burst() {
    const THREADS: usize = 8;
    const TASKS: usize = 2000;
    let fixture = Fixture::new("burst");
    let accounting = fixture.open();
    let grant = ports(PortPolicy::Enforce, false, &[(31000, 31010)]);

    let tasks = std::thread::scope(|scope| {
        let spawn_thread = |thread: usize| {
            let fixture = &fixture;
            let accounting = &accounting;
            let grant = &grant;
            let task = move |number: usize| {
                fixture.task_with_grant(accounting, &format!("task{number}"), grant)
            };
            let numbers = thread * TASKS / THREADS..(thread + 1) * TASKS / THREADS;
            scope.spawn(move || Vec::from_iter(numbers.map(task)))
        };
        let threads = Vec::from_iter((0..THREADS).map(spawn_thread));
        let batches =
            threads.into_iter().map(|thread| thread.join().expect("the thread should not panic"));
        Vec::from_iter(batches.flatten())
    });
    assert_eq!(accounting.snapshot().expect("reads").len(), TASKS);

    for task in &tasks {
        accounting.remove(task.id).expect("removes").expect("the task should be known");
    }
    assert_eq!(accounting.tasks().expect("reads"), []);
}

#[test]
fn removal_deletes_port_and_device_grants() {
    const TASKS: u64 = 50;
    let fixture = Fixture::new("short");
    let accounting = fixture.open();
    let mut grant = ports(PortPolicy::Enforce, false, &[(31000, 31010)]);
    let device = Device::character(10, 200, Access::READ_WRITE);
    grant.devices = Devices::Only(vec![device]);

    let mut execs = 0;
    let mut exits = 0;
    for number in 0..TASKS {
        let task = fixture.task_with_grant(&accounting, &format!("task{number}"), &grant);
        task.run(&["true"]);
        let usage = accounting.remove(task.id).expect("removes").expect("a task");
        execs += usage.counters.execs;
        exits += usage.counters.exits;
        assert_eq!(accounting.remove(task.id).expect("a second removal should succeed"), None);
        std::fs::remove_dir(&task.cgroup).expect("an empty cgroup");
    }
    assert_eq!((execs, exits), (TASKS, TASKS));
    assert_eq!(accounting.tasks().expect("reads"), []);
    assert!(accounting.snapshot().expect("reads").is_empty());
    assert!(accounting.delays().expect("reads").is_empty());

    // Simulate a restart of the agent. The reopened maps must not list any of the removed tasks
    // either.
    drop(accounting);
    let accounting = fixture.open();
    assert_eq!(accounting.tasks().expect("reads"), []);
    accounting.discard().expect("the accounting should be discarded");
    assert_eq!(std::fs::read_dir(fixture.bpffs().join("mezzo")).expect("lists").count(), 0);
}

#[test]
fn a_grant_is_changed_in_place() {
    let fixture = Fixture::new("change");
    let accounting = fixture.open();
    let task = fixture.unrestricted_task(&accounting, "task");
    task.run(&["true"]);

    let device = |minor| Device::character(1, minor, Access::READ);
    let grant_only =
        |devices: &[Device]| Grant { devices: Devices::Only(devices.to_vec()), ..Grant::default() };
    accounting.admit(task.id, &grant_only(&[device(1), device(2)])).expect("changes");
    accounting.admit(task.id, &grant_only(&[device(2)])).expect("changes");
    assert_eq!(task.usage(&accounting).counters.execs, 1, "the counters must survive the change");

    accounting.remove(task.id).expect("removes");
    assert_eq!(accounting.tasks().expect("reads"), []);
}
