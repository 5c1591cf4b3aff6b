//! Tests of process counters, exit events and out-of-memory kills.

use std::fs;
use std::path::{Path, PathBuf};

use mezzo_agent_accounting::{Event, EventKind, Events};

use crate::fixture::{Fixture, Task, eventually, python};

/// Returns the command name that the kernel reports for the Python interpreter.
fn python_comm() -> String {
    let name = Path::new(python()).file_name().expect("a name").to_string_lossy().into_owned();
    name.chars().take(15).collect()
}

fn next_event(events: &mut Events) -> Event {
    eventually("an event", || events.take())
}

#[test]
fn counts_forks_execs_and_exits_and_reports_first_process_exit() {
    let fixture = Fixture::new("processes");
    let accounting = fixture.open();
    let mut events = accounting.events().expect("a stream");
    let task = fixture.unrestricted_task(&accounting, "task");

    // The program starts two children that exec, one child that does not, and a thread. The thread
    // must not count as a process.
    let program = "import os, subprocess, threading\n\
        subprocess.run(['true']); subprocess.run(['true'])\n\
        pid = os.fork()\n\
        if pid == 0: os._exit(3)\n\
        os.wait()\n\
        t = threading.Thread(target=lambda: None); t.start(); t.join()\n\
        os._exit(7)\n";

    let child = task.command("", &[python(), "-c", program]).spawn().expect("starts");
    let process = child.id();
    let status = { child }.wait().expect("waits");
    assert_eq!(status.code(), Some(7));
    let counters = task.usage(&accounting).counters;
    assert_eq!((counters.forks, counters.execs, counters.exits), (3, 3, 4));

    let event = next_event(&mut events);
    assert_eq!((event.task, event.process, &event.command), (task.id, process, &python_comm()));
    assert_eq!(event.kind, EventKind::FirstExit { status: 7 << 8 });
    assert_eq!(events.take(), None, "only the first process is reported");

    let task = fixture.unrestricted_task(&accounting, "killed");
    let mut sleeping = task.serve("import time; print('up'); time.sleep(600)");
    sleeping.child.kill().expect("kills");
    let event = next_event(&mut events);
    assert_eq!((event.task, event.kind), (task.id, EventKind::FirstExit { status: 9 }));
    assert_eq!(accounting.lost_events().expect("reads"), Default::default());
}

/// Limits a task's memory with the v1 or v2 controller.
struct MemoryCgroup {
    v1: Option<PathBuf>,
}

impl MemoryCgroup {
    fn new(fixture: &Fixture, task: &Task, bytes: u64) -> Self {
        let v1 = Path::new("/sys/fs/cgroup/memory");
        if v1.join("memory.limit_in_bytes").exists() {
            let name = format!("mezzo-kernel-oom-{}", std::process::id());
            let path = v1.join(name);
            fs::create_dir(&path).expect("a memory cgroup");
            fs::write(path.join("memory.limit_in_bytes"), bytes.to_string()).expect("a limit");
            return MemoryCgroup { v1: Some(path) };
        }

        // Enable the controller from the root down to the test's cgroup.
        let ancestors =
            fixture.root.ancestors().take_while(|path| path.join("cgroup.procs").exists());
        let mut ancestors = Vec::from_iter(ancestors);
        ancestors.reverse();
        for directory in ancestors {
            fs::write(directory.join("cgroup.subtree_control"), "+memory").expect("a controller");
        }
        fs::write(task.cgroup.join("memory.max"), bytes.to_string()).expect("a limit");
        MemoryCgroup { v1: None }
    }

    /// Returns the controller's count of out-of-memory kills.
    fn kills(&self, task: &Task) -> u64 {
        let file = match &self.v1 {
            Some(path) => path.join("memory.oom_control"),
            None => task.cgroup.join("memory.events"),
        };
        let text = fs::read_to_string(file).expect("reads");
        let count = text.lines().find_map(|line| line.strip_prefix("oom_kill "));
        count.expect("a count").parse().expect("a number")
    }

    fn procs_path(&self) -> String {
        self.v1
            .as_deref()
            .map_or("/dev/null".into(), |path| path.join("cgroup.procs").display().to_string())
    }
}

impl Drop for MemoryCgroup {
    fn drop(&mut self) {
        if let Some(path) = &self.v1 {
            eventually("an empty cgroup", || fs::remove_dir(path).ok());
        }
    }
}

#[test]
fn an_out_of_memory_kill_names_its_victim_and_its_size() {
    const LIMIT: u64 = 48 << 20;
    let fixture = Fixture::new("oom");
    let accounting = fixture.open();
    let mut events = accounting.events().expect("a stream");
    let task = fixture.unrestricted_task(&accounting, "task");
    let memory_cgroup = MemoryCgroup::new(&fixture, &task, LIMIT);

    let script = format!(
        "echo $$ > {}; exec {} -c 'x = b\"x\" * (256 << 20)'",
        memory_cgroup.procs_path(),
        python()
    );
    let child = task.command("", &["sh", "-c", &script]).spawn().expect("starts");
    let victim = child.id();
    { child }.wait().expect("waits");

    let event = next_event(&mut events);
    assert_eq!((event.task, event.process, &event.command), (task.id, victim, &python_comm()));
    let EventKind::OomKill { anonymous, total, .. } = event.kind else { panic!("{event:?}") };
    assert!((LIMIT / 2..=LIMIT).contains(&(anonymous * 4096)), "{anonymous} pages");
    assert!(total * 4096 > 256 << 20, "{total} pages");
    assert_eq!((task.usage(&accounting).counters.oom_kills, memory_cgroup.kills(&task)), (1, 1));
    assert_eq!(next_event(&mut events).kind, EventKind::FirstExit { status: 9 });
}
