//! Tests of hosts with missing or partial eBPF support.

use std::process::Command;

use mezzo_agent_accounting::{Accounting, AdmitError, Feature, Grant, PortPolicy};

use crate::fixture::{Fixture, ports};
use crate::survival::hold_binary;

fn open_error(options: &mezzo_agent_accounting::Options) -> String {
    Accounting::open(options, &[]).expect_err("must not open").to_string()
}

#[test]
fn reports_missing_requirements() {
    let fixture = Fixture::new("missing");
    let mut options = fixture.options();
    options.pins = fixture.directory.path().join("plain/agent");
    let message = open_error(&options);
    assert!(message.ends_with("plain/agent is not in a bpffs; mount one, for instance with `mount -t bpf -o mode=0700 bpf /sys/fs/bpf`"), "{message}");

    let mut options = fixture.options();
    options.root = fixture.directory.path().to_owned();
    assert!(open_error(&options).contains("is not in a cgroup v2 tree"));
    options.root = fixture.root.parent().expect("the tree").to_owned();
    assert!(open_error(&options).contains("give the agent a cgroup of its own"));

    let mut setpriv = Command::new("setpriv");
    setpriv.args(["--bounding-set=-cap_39,-cap_21", "--inh-caps=-all"]).arg(hold_binary());
    setpriv.arg(&fixture.root).arg(fixture.options().pins).arg("1-2");
    let output = setpriv.output().expect("runs");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(
        stderr.trim(),
        "error: eBPF needs CAP_BPF, which the agent lacks; run it as root, or give it these capabilities"
    );
    assert!(!output.status.success());
}

#[test]
fn enforces_ports_and_devices_without_btf() {
    let fixture = Fixture::new("untyped");
    let mut options = fixture.options();
    options.kernel_types = fixture.directory.path().join("none");
    let accounting = Accounting::open(&options, &[]).expect("opens");

    let state = accounting.state();
    let enabled = Feature::ALL.into_iter().filter(|feature| state.is_on(*feature));
    assert_eq!(Vec::from_iter(enabled), [Feature::Network, Feature::Devices, Feature::Addresses]);
    let warnings = state.warnings();
    assert_eq!(warnings.len(), 6);
    assert!(warnings.iter().all(|line| line.contains("no type information")), "{warnings:?}");

    let task =
        fixture.task_with_grant(&accounting, "task", &ports(PortPolicy::Enforce, false, &[]));
    let bind = "import socket\n\
        try: socket.socket().bind(('', 31880))\n\
        except PermissionError: print('refused')\n";
    assert_eq!(task.python(bind), "refused");

    // With BTF available again, the next agent enables all features.
    drop(accounting);
    fixture.open();
}

#[test]
fn full_map_rejects_task_without_leaving_entries() {
    let fixture = Fixture::new("full");
    let mut options = fixture.options();
    options.capacity = 2;
    let accounting = Accounting::open(&options, &[]).expect("opens");

    let tasks = ["one", "two", "three"].map(|name| fixture.task(name));
    accounting.admit(tasks[0].id, &Grant::default()).expect("fits");
    accounting.admit(tasks[1].id, &Grant::default()).expect("fits");
    let error = accounting.admit(tasks[2].id, &Grant::default()).expect_err("must not fit");
    assert!(matches!(error, AdmitError::Full { capacity: 2, .. }), "{error}");
    assert_eq!(accounting.tasks().expect("reads").len(), 2);

    let reopened =
        Accounting::open(&fixture.options(), &[]).expect("the pinned maps should be adopted");
    assert_eq!(
        reopened.capacity(),
        2,
        "the adopted maps must keep their capacity instead of taking the requested capacity"
    );

    accounting.remove(tasks[0].id).expect("removes");
    accounting
        .admit(tasks[2].id, &Grant::default())
        .expect("the task should fit after the removal");
}
