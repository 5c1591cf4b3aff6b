//! Tests of device access control.

use std::path::Path;

use mezzo_agent_accounting::{Access, Device, DeviceKind, Devices, EventKind, Grant};
use nix::sys::stat::{Mode, SFlag, makedev, mknod};

use crate::fixture::{Fixture, eventually, python};

const ATTEMPT: &str = "import errno, os, sys\n\
    def attempt(path, flags):\n\
    \x20   try: os.close(os.open(path, flags)); return 'ok'\n\
    \x20   except OSError as e: return errno.errorcode[e.errno]\n\
    d = sys.argv[1]\n";

fn create_node(directory: &Path, name: &str, kind: SFlag, major: u64, minor: u64) {
    let mode = Mode::S_IRUSR | Mode::S_IWUSR;
    mknod(&directory.join(name), kind, mode, makedev(major, minor)).expect("a node");
}

#[test]
fn allows_only_granted_devices_under_any_name() {
    let fixture = Fixture::new("devices");
    let accounting = fixture.open();
    let mut events = accounting.events().expect("a stream");

    let directory = fixture.directory.path();
    // Create nodes for /dev/zero, /dev/kmsg and /dev/loop0 under other names. The test uses them in
    // place of devices such as GPUs, which the test machine may lack.
    create_node(directory, "safe", SFlag::S_IFCHR, 1, 5);
    create_node(directory, "messages", SFlag::S_IFCHR, 1, 11);
    create_node(directory, "disk", SFlag::S_IFBLK, 7, 0);

    let granted = Device::character(1, 11, Access::READ);
    let grant =
        |devices: &[Device]| Grant { devices: Devices::Only(devices.to_vec()), ..Grant::default() };
    let without_devices = fixture.task_with_grant(&accounting, "none", &grant(&[]));
    let with_device = fixture.task_with_grant(&accounting, "some", &grant(&[granted]));
    let unrestricted = fixture.unrestricted_task(&accounting, "free");

    let program = format!(
        "{ATTEMPT}print(attempt(d + '/safe', os.O_RDWR), attempt(d + '/messages', os.O_RDONLY), \
         attempt(d + '/messages', os.O_WRONLY), attempt(d + '/disk', os.O_RDONLY))\n\
         try: os.mknod(d + '/made-' + sys.argv[2], 0o020600, os.makedev(1, 11)); print('made')\n\
         except PermissionError: print('refused')\n"
    );
    let path = directory.display().to_string();
    // The restrictions also apply in a child cgroup two levels deep.
    let attempt = |task: &crate::fixture::Task, name: &str| {
        let mut command = task.command("x/y", &[python(), "-c", &program, &path, name]);
        crate::fixture::expect_success(command.output().expect("runs"))
    };

    assert_eq!(attempt(&without_devices, "none"), "ok EPERM EPERM EPERM\nrefused");
    assert_eq!(attempt(&with_device, "some"), "ok ok EPERM EPERM\nrefused");
    let unguarded = attempt(&unrestricted, "free");
    assert!(unguarded.starts_with("ok ok ok ") && unguarded.ends_with("made"), "{unguarded}");
    assert!(!unguarded.contains("EPERM"), "{unguarded}");

    assert_eq!(without_devices.usage(&accounting).counters.device_denials, 4);
    assert_eq!(with_device.usage(&accounting).counters.device_denials, 3);
    let event = eventually("an event", || {
        events.take().filter(|event| matches!(event.kind, EventKind::DeviceDenied(_)))
    });
    assert_eq!(event.task, without_devices.id);
    assert_eq!(event.kind, EventKind::DeviceDenied(granted));
    let disk = eventually("the disk's", || match events.take()?.kind {
        EventKind::DeviceDenied(device) if device.kind == DeviceKind::Block => Some(device),
        _ => None,
    });
    assert_eq!((disk.major, disk.minor), (7, Some(0)));

    // Revoke the task's access to the device. The task's next attempt to open the device must fail.
    accounting.admit(with_device.id, &grant(&[])).expect("changes");
    assert_eq!(attempt(&with_device, "later"), "ok EPERM EPERM EPERM\nrefused");
}
