//! Containers that inherit their restrictions from the zygote.

use std::fs;
use std::os::fd::AsFd;

use mezzo_agent_container::{Confinement, path_bytes};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::fixture::{Fixture, Setup, children, descriptors, filter_denying, next_line, wait_gone};
use crate::upgrade::{compatible_binary, upgrade};

/// Bit mask of the capabilities `CAP_CHOWN` and `CAP_KILL`.
const CAPABILITIES: u64 = 1 | 1 << 5;

/// Returns the setup of a container that the launcher can fork from its zygote, a template process
/// that already has the container's capabilities and seccomp filter.
fn zygote_setup<'a>(fixture: &'a Fixture, id: &str, script: &str, capabilities: u64) -> Setup<'a> {
    let sandbox = fixture.path("sandboxes/own");
    fs::create_dir_all(&sandbox).expect("sandbox");

    let mut setup = fixture.shell(id, script);
    setup.spec.confinement = Some(Confinement {
        capabilities,
        sandboxes: path_bytes(fixture.path("sandboxes")),
        sandbox: path_bytes(&sandbox),
        ..Confinement::default()
    });
    setup.directory = sandbox;

    // Deny linkat(2), which the setup of a container does not need.
    setup.spec.system_calls = filter_denying(265, 37);
    setup.spec.use_zygote = true;
    setup
}

/// Launches a container and checks its restrictions.
#[track_caller]
fn launch_and_check(fixture: &Fixture, id: &str, capabilities: u64) {
    let script = "touch a; ln a b 2>/dev/null || echo refused; \
                  grep -E '^(CapBnd|Seccomp|Seccomp_filters):' /proc/self/status";
    let (pid, mut output) = zygote_setup(fixture, id, script, capabilities).launch();
    assert_eq!(fixture.expect_started(id), pid);
    assert_eq!(next_line(&mut output), "refused");
    let status_lines = [(); 3].map(|()| next_line(&mut output));
    let bounding_set = format!("CapBnd:\t{capabilities:016x}");
    assert_eq!(status_lines, [&bounding_set, "Seccomp:\t2", "Seccomp_filters:\t1"]);
    // The launcher, not the zygote, is the container's parent, so the launcher reports the exit.
    assert_eq!(fixture.expect_exited(id), 0);
}

/// Returns the pid of the zygote, which is the launcher's only child besides containers.
#[track_caller]
fn zygote_pid(fixture: &Fixture) -> i32 {
    let name = |pid: &i32| fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    let child_pids = children(fixture.launcher_pid());
    let zygotes: Vec<i32> =
        child_pids.into_iter().filter(|pid| name(pid) == "mezzo-zygote\n").collect();
    assert_eq!(zygotes.len(), 1, "{zygotes:?}");
    zygotes[0]
}

#[test]
fn default_containers_inherit_restrictions_from_zygote() {
    let fixture = Fixture::new();
    launch_and_check(&fixture, "a", CAPABILITIES);
    let first = zygote_pid(&fixture);
    launch_and_check(&fixture, "b", CAPABILITIES);
    assert_eq!(zygote_pid(&fixture), first, "the zygote should be reused");

    // The restrictions apply only to the zygote, not to the launcher. So the launcher can still
    // start a container with other capabilities ("c") or without a seccomp filter ("d"). For "c",
    // the launcher starts a new zygote.
    launch_and_check(&fixture, "c", 1 << 5);

    // A container without `CAP_KILL` cannot use a zygote, because its init needs that capability.
    launch_and_check(&fixture, "without-kill", 1);

    let (_, mut output) = fixture.shell("d", "grep -E '^Seccomp:' /proc/self/status").launch();
    assert_eq!(next_line(&mut output), "Seccomp:\t0");
    fixture.expect_started("d");
    assert_eq!(fixture.expect_exited("d"), 0);
}

#[test]
fn keeps_the_four_most_recently_used_zygotes() {
    let fixture = Fixture::new();
    launch_and_check(&fixture, "a", CAPABILITIES);
    let first = zygote_pid(&fixture);
    launch_and_check(&fixture, "b", 1 << 5);
    let second = children(fixture.launcher_pid()).into_iter().find(|pid| *pid != first);
    launch_and_check(&fixture, "c", CAPABILITIES);
    for bit in 1..=3 {
        launch_and_check(&fixture, &format!("d{bit}"), CAPABILITIES | 1 << bit);
    }
    wait_gone(second.expect("a second zygote"));
    assert!(children(fixture.launcher_pid()).contains(&first));
}

#[test]
fn containers_are_made_also_when_the_zygote_was_killed() {
    let fixture = Fixture::new();
    launch_and_check(&fixture, "a", CAPABILITIES);
    let first = zygote_pid(&fixture);
    kill(Pid::from_raw(first), Signal::SIGKILL).expect("kill");
    wait_gone(first);
    launch_and_check(&fixture, "b", CAPABILITIES);
    launch_and_check(&fixture, "c", CAPABILITIES);
    assert_ne!(zygote_pid(&fixture), first);
}

/// If the zygote dies during a launch, the launcher cannot tell whether the container was created,
/// and must report the outcome as uncertain.
#[test]
fn launch_is_uncertain_if_zygote_is_killed() {
    let scripts = tempfile::tempdir().expect("directory");
    let fixture = Fixture::dying_at("launcher.zygote.made", scripts.path());
    let (reader, writer) = std::io::pipe().expect("pipe");

    let result =
        zygote_setup(&fixture, "a", "echo made", CAPABILITIES).try_launch_to(writer.as_fd());
    let error = result.expect_err("the launch should fail when the zygote dies");
    assert!(error.is_uncertain(), "{error}");
    drop(writer);
    assert_eq!(std::io::read_to_string(reader).expect("output"), "made\n");

    // The launcher keeps working.
    fixture.shell("b", "exit 3").launch();
    fixture.expect_started("b");
    assert_eq!(fixture.expect_exited("b"), 3 << 8);
}

/// The launcher must kill a zygote that does not reply in time. Otherwise the zygote could still
/// create the container after the launch has timed out.
#[test]
fn a_zygote_that_hangs_is_killed() {
    let fixture = Fixture::new();
    launch_and_check(&fixture, "a", CAPABILITIES);
    let first = zygote_pid(&fixture);
    kill(Pid::from_raw(first), Signal::SIGSTOP).expect("stop");

    let (reader, writer) = std::io::pipe().expect("pipe");
    let result =
        zygote_setup(&fixture, "b", "echo made", CAPABILITIES).try_launch_to(writer.as_fd());
    assert!(result.expect_err("the launch should time out").is_uncertain());
    wait_gone(first);
    drop(writer);
    assert_eq!(std::io::read_to_string(reader).expect("output"), "");

    launch_and_check(&fixture, "c", CAPABILITIES);
}

#[test]
fn another_build_of_the_launcher_has_a_zygote_of_its_own() {
    let fixture = Fixture::new();
    launch_and_check(&fixture, "a", CAPABILITIES);
    let first = zygote_pid(&fixture);
    upgrade(&fixture, &compatible_binary(&fixture, "next")).expect("upgrades");
    wait_gone(first);
    launch_and_check(&fixture, "b", CAPABILITIES);
    assert_ne!(zygote_pid(&fixture), first);
}

#[test]
fn many_launches_through_zygote_leak_nothing() {
    let fixture = Fixture::new();
    launch_and_check(&fixture, "first", CAPABILITIES);
    let pids = [fixture.launcher_pid(), zygote_pid(&fixture)];
    let before = pids.map(descriptors);
    for number in 0..50 {
        launch_and_check(&fixture, &format!("c{number}"), CAPABILITIES);
    }
    assert_eq!(pids.map(descriptors), before);
    assert_eq!(children(pids[0]), [pids[1]]);
}
