//! Selects the system calls whose number does not depend on timing.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use mezzo_tests_budgets::Counts;
use mezzo_tests_harness::retry;
use mezzo_tests_harness::tracepoints::{Counter, SystemCall};

/// Calls that are never counted, separated by spaces.
const UNSTEADY: &[&str] = &[
    // Waits and wake-ups depend on the scheduling of threads.
    "futex epoll_wait epoll_pwait poll ppoll pselect6 sched_yield clock_nanosleep wait4 waitid",
    "rt_sigtimedwait read write",
    // The allocator takes and returns memory at its own pace.
    "brk mmap munmap mremap mprotect madvise",
    // Pools start and end their threads at any time.
    "rseq set_robust_list rt_sigprocmask sigaltstack sched_getaffinity getrandom exit",
    // These depend on the depth of the test's directory, and on the machine's clock source.
    "readlink clock_gettime",
];

/// Calls that move messages. Heartbeats add to their number, and batches reduce it.
const TRANSFERS: &str = "recvfrom recvmsg writev";

/// Threads of the agent that work when a timer expires.
const TIMER_THREADS: &str = "disk-usage log-rotation store-sync";

/// Calls that timers also make on other threads, for example to probe the network. The longer an
/// operation takes, the more of them it includes.
const SHARED_WITH_TIMERS: &str = "accept4 bind clone3 close connect epoll_ctl getdents64 ioctl \
    lseek newfstatat openat sendto setns setsockopt socket statfs statx";

/// The call that each new Rust thread makes once. Unlike `clone3`, it shows the new thread's name.
const THREAD_START: &str = "gettid";
/// The name of the threads that Tokio starts whenever its pool is busy.
const POOL_THREAD: &str = "tokio-rt-worker";

/// Calls that are so expensive that they have budgets of their own.
const EXPENSIVE: &[(&str, &str)] = &[
    ("clones", "clone clone3 fork vfork"),
    ("execs", "execve execveat"),
    ("mounts", "mount umount move_mount mount_setattr fsmount open_tree pivot_root"),
    ("seccomp_filters", "seccomp"),
    ("syncs", "fsync fdatasync sync syncfs"),
    ("threads", THREAD_START),
];

/// Time without work after which an operation has ended. It exceeds the agent's short delays.
const QUIET_TIME: Duration = Duration::from_millis(300);

/// Counts the steady calls by name, including the transfers of messages.
pub(super) fn with_transfers(calls: &[SystemCall]) -> Counts {
    let mut counts = Counts::default();
    for SystemCall { thread, name, .. } in calls {
        let is_unsteady = lists(TIMER_THREADS, thread)
            || UNSTEADY.iter().any(|names| lists(names, name))
            || (thread == POOL_THREAD && name == THREAD_START);
        if !is_unsteady {
            counts.add(name, 1);
        }
    }
    counts
}

/// Counts the steady calls by name, without the transfers of messages.
pub(super) fn steady(calls: &[SystemCall]) -> Counts {
    with_transfers(calls).iter().filter(|(name, _)| !lists(TRANSFERS, name)).collect()
}

/// Waits until the traced processes have finished their work, and counts their [`steady`] calls.
pub(super) fn until_quiet(counter: &Counter<'_>) -> Result<Counts> {
    let mut calls = Vec::new();
    let mut last_work = Instant::now();
    retry("the daemons to become quiet", || {
        let new_calls = counter.take_system_calls()?;
        // On a busy machine, a thread with work may not get a processor for a long time.
        if steady(&new_calls) != Counts::default() || counter.has_busy_thread()? {
            last_work = Instant::now();
        }
        calls.extend(new_calls);

        ensure!(last_work.elapsed() >= QUIET_TIME, "the last call was {:?}", calls.last());
        Ok(())
    })?;
    Ok(steady(&calls))
}

/// Divides each count by a number of `operations`, and rounds to the nearest integer.
pub(super) fn divide(counts: &Counts, operations: u64) -> Counts {
    counts.iter().map(|(name, count)| (name, (count + operations / 2) / operations)).collect()
}

/// Turns counts by name into the counts that have budgets.
pub(super) fn summary(by_name: &Counts) -> Counts {
    let mut summary = Counts::default();
    for (name, count) in by_name.iter() {
        summary.add("system_calls", count);
        if let Some((kind, _)) = EXPENSIVE.iter().find(|(_, names)| lists(names, name)) {
            summary.add(kind, count);
        }
    }
    summary
}

/// Like [`summary`], for an operation during which the agent's timers may expire in every run.
pub(super) fn summary_beside_timers(by_name: &Counts) -> Counts {
    let (shared, own): (Vec<_>, Vec<_>) =
        by_name.iter().partition(|(name, _)| lists(SHARED_WITH_TIMERS, name));

    let mut summary = summary(&Counts::from_iter(own));
    summary.add("further_calls.rough", shared.iter().map(|(_, count)| count).sum());
    summary
}

fn lists(names: &str, name: &str) -> bool {
    names.split(' ').any(|listed| listed == name)
}
