//! Mount points of volumes.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use mezzo_agent_container::{Mount, MountSource};
use mezzo_agent_launcher::{Event, Step};
use nix::libc::EACCES;

use crate::fixture::Fixture;

#[test]
fn creating_a_mount_point_needs_search_permission() {
    let fixture = Fixture::new();
    fs::create_dir_all(fixture.path("outer/inner")).expect("directories");

    let set_mode = |name: &str, mode: u32| {
        fs::set_permissions(fixture.path(name), Permissions::from_mode(mode)).expect("mode");
    };
    let launch = |id: &str| {
        let mut setup = fixture.container(id, &["true"]);
        setup.run_as(65_534, 65_534, Vec::new());
        setup.spec.mounts.push(Mount {
            target: b"outer/inner/new".to_vec(),
            source: Some(MountSource::Tmpfs(0)),
            ..Mount::default()
        });
        setup.launch()
    };

    set_mode(".", 0o755);
    set_mode("outer/inner", 0o777);

    set_mode("outer", 0o700);
    let (_, _output) = launch("denied");
    let Event::LaunchFailed { failure, .. } = fixture.next_event() else {
        panic!("the launch should have failed");
    };
    assert_eq!((failure.step, failure.errno), (Step::Volume, EACCES));
    assert!(!fixture.path("outer/inner/new").exists());

    set_mode("outer", 0o711);
    launch("allowed");
    fixture.expect_started("allowed");
    assert_eq!(fixture.expect_exited("allowed"), 0);
}
