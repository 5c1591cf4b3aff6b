//! Tests that eBPF keeps enforcing restrictions while no agent runs, and while a restarted agent
//! adopts or replaces the programs.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use mezzo_agent_accounting::{Accounting, Object, PortPolicy, ReuseOutcome};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::fixture::{BackgroundProcess, Fixture, Task, eventually, ports};

/// Tries to bind a forbidden port in a tight loop, and exits if that ever succeeds.
const PROBER: &str = "import socket\nprint('up')\n\
    while True:\n\
    \x20   s = socket.socket()\n\
    \x20   try: s.bind(('', 31870)); break\n\
    \x20   except PermissionError: s.close()\n";

struct Prober<'a> {
    task: &'a Task,
    process: BackgroundProcess,
}

impl<'a> Prober<'a> {
    fn new(task: &'a Task) -> Self {
        Prober { task, process: task.serve(PROBER) }
    }

    /// Waits until the kernel has counted a hundred more denied binds, then asserts that no bind
    /// has succeeded.
    fn assert_still_denied(&mut self, denial_count: impl Fn(&Task) -> u64) {
        let before = denial_count(self.task);
        eventually("a hundred refusals", || {
            (denial_count(self.task) >= before + 100).then_some(())
        });
        let exit_status =
            self.process.child.try_wait().expect("the process status should be readable");
        assert!(exit_status.is_none(), "a forbidden port was bound");
    }
}

fn denials(accounting: &Accounting) -> impl Fn(&Task) -> u64 {
    |task| task.usage(accounting).counters.port_denials
}

/// Returns the path of the example program `hold`, which cargo builds with the tests.
pub fn hold_binary() -> PathBuf {
    let test_binary = std::env::current_exe().expect("a path");
    let mut candidates = test_binary.ancestors().map(|parent| parent.join("examples/hold"));
    candidates.find(|path| path.exists()).expect(
        "the example is missing: build with `cargo test --workspace --examples --test kernel`",
    )
}

struct OwnerProcess(Child);

impl OwnerProcess {
    fn start(fixture: &Fixture) -> (Self, String) {
        let options = fixture.options();
        let mut command = Command::new(hold_binary());
        command.arg(&fixture.root).arg(&options.pins).arg("31000-31010").stdout(Stdio::piped());
        let mut child = command.spawn().expect("starts");
        let mut output = std::io::BufReader::new(child.stdout.take().expect("a pipe"));
        let mut first_line = String::new();
        std::io::BufRead::read_line(&mut output, &mut first_line).expect("reads");
        // Drain the remaining output, so that the process never blocks.
        std::thread::spawn(move || std::io::copy(&mut output, &mut std::io::sink()));
        (OwnerProcess(child), first_line.trim().to_owned())
    }

    fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.0.id() as i32), signal).expect("signals");
    }

    fn kill(mut self) {
        self.signal(Signal::SIGKILL);
        self.0.wait().expect("waits");
    }
}

impl Drop for OwnerProcess {
    fn drop(&mut self) {
        // The test may have killed the process already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn enforces_while_owner_is_stopped_killed_and_replaced() {
    let fixture = Fixture::new("survival");
    let task = fixture.task("task");
    let (owner, status_line) = OwnerProcess::start(&fixture);
    assert_eq!(status_line, "Fresh []");
    let mut prober = Prober::new(&task);

    // Read the task's count of denied binds from the pinned eBPF map. `prober` tries to bind a
    // forbidden port in a loop, and only a rising count shows that it is still trying.
    let pinned_denials = |task: &Task| {
        let path = fixture.options().pins;
        let layout = fs::read_dir(path).expect("lists").flatten().next().expect("a layout").path();
        let map = mezzo_agent_sys::BpfMap::open(&layout.join("COUNTERS")).expect("opens");
        let values = map.get(&task.id.0.to_ne_bytes()).expect("reads").expect("a task");
        let offset = std::mem::offset_of!(mezzo_agent_accounting::Counters, port_denials);
        let copies = values.chunks_exact(map.value_length());
        copies.map(|copy| u64::from_ne_bytes(copy[offset..offset + 8].try_into().expect("8"))).sum()
    };

    prober.assert_still_denied(pinned_denials);
    owner.signal(Signal::SIGSTOP);
    prober.assert_still_denied(pinned_denials);
    owner.kill();
    prober.assert_still_denied(pinned_denials);

    let (owner, status_line) = OwnerProcess::start(&fixture);
    assert_eq!(status_line, "Reused []");
    prober.assert_still_denied(pinned_denials);
    owner.kill();

    let accounting = fixture.open();
    assert_eq!(accounting.state().reuse, ReuseOutcome::Reused);
    assert_eq!(accounting.tasks().expect("reads"), [task.id]);
    prober.assert_still_denied(denials(&accounting));
}

#[test]
fn replacing_programs_keeps_enforcement_and_counters() {
    let fixture = Fixture::new("replace");
    let grant = ports(PortPolicy::Enforce, false, &[]);
    let first = fixture.open();
    let task = fixture.task_with_grant(&first, "task", &grant);
    let mut prober = Prober::new(&task);
    prober.assert_still_denied(denials(&first));

    for round in 1..=5usize {
        // Simulate an upgrade by appending zeros to the eBPF object. The object then has a new
        // digest and counts as a new version, but its programs are unchanged.
        let mut options = fixture.options();
        let mut bytes = options.object.bytes().to_vec();
        bytes.extend(vec![0; round * 8]);
        options.object = Object::new(bytes);

        let before = task.usage(&first).counters.port_denials;
        let next = Accounting::open(&options, &[(task.id, grant.clone())])
            .expect("accounting should reopen");
        assert_eq!(next.state().reuse, ReuseOutcome::Replaced);
        assert_eq!(next.state().warnings(), Vec::<String>::new());
        assert!(task.usage(&next).counters.port_denials >= before);
        prober.assert_still_denied(denials(&next));
    }
}

#[test]
fn another_layout_of_maps_is_replaced_without_a_gap() {
    let fixture = Fixture::new("layout");
    let grant = ports(PortPolicy::Enforce, false, &[]);
    let old = fixture.open();
    let task = fixture.task_with_grant(&old, "task", &grant);
    let mut prober = Prober::new(&task);
    prober.assert_still_denied(denials(&old));

    // Make the pinned maps look like those of an earlier layout.
    let pins = fixture.options().pins;
    let layout = fs::read_dir(&pins).expect("lists").flatten().next().expect("a layout").path();
    fs::rename(&layout, pins.join("v0")).expect("renames");

    let new = Accounting::open(&fixture.options(), &[(task.id, grant)])
        .expect("accounting should reopen");
    assert_eq!(new.state().reuse, ReuseOutcome::Renewed);
    assert!(!pins.join("v0").exists());
    prober.assert_still_denied(denials(&new));
}

#[test]
fn renews_programs_after_root_cgroup_is_recreated() {
    let fixture = Fixture::new("gone");
    drop(fixture.open());
    fs::remove_dir(&fixture.root).expect("an empty cgroup");
    fs::create_dir(&fixture.root).expect("a cgroup");
    let accounting = fixture.open();
    assert_eq!(accounting.state().reuse, ReuseOutcome::Renewed);
    let task =
        fixture.task_with_grant(&accounting, "task", &ports(PortPolicy::Enforce, false, &[]));
    let mut prober = Prober::new(&task);
    prober.assert_still_denied(denials(&accounting));
}
