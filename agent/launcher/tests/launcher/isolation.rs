//! Namespaces, users, cgroups and confinement of containers.

use std::fs::{self, File};
use std::io::Read;
use std::path::PathBuf;

use mezzo_agent_container::{Confinement, Namespaces, path_bytes};
use mezzo_agent_launcher::{Event, SECRETS};
use nix::libc::SIGTERM;

use crate::fixture::{Fixture, descriptors, filter_denying, next_line};

const KINDS: [&str; 4] = ["pid", "mnt", "ipc", "uts"];

fn host_namespaces() -> Vec<String> {
    let link = |kind| fs::read_link(format!("/proc/self/ns/{kind}")).expect("link");
    KINDS.map(|kind| link(kind).display().to_string()).to_vec()
}

#[test]
fn namespaces_are_the_containers_own_unless_shared() {
    let fixture = Fixture::new();
    let script = "for kind in pid mnt ipc uts; do readlink /proc/self/ns/$kind; done";
    for (id, namespaces) in [("own", Namespaces::ALL), ("shared", Namespaces::default())] {
        let mut setup = fixture.shell(id, script);
        setup.spec.set_namespaces(namespaces);
        let (_, mut output) = setup.launch();

        for host_namespace in host_namespaces() {
            assert_eq!(
                next_line(&mut output) == host_namespace,
                id == "shared",
                "{host_namespace}"
            );
        }

        fixture.expect_started(id);
        assert_eq!(fixture.expect_exited(id), 0);
    }
}

#[test]
fn process_one_is_init_and_the_host_name_is_set() {
    let fixture = Fixture::new();
    let before = nix::unistd::gethostname().expect("host name");
    let mut setup = fixture.shell("c", "cat /proc/1/comm; uname -n; echo $$; ls /proc");
    setup.spec.hostname = Some("task-1.mezzo".to_owned());

    let (_, mut output) = setup.launch();
    assert_eq!(next_line(&mut output), "mezzo-init");
    assert_eq!(next_line(&mut output), "task-1.mezzo");
    assert_eq!(next_line(&mut output), "2");

    let mut names = String::new();
    output.read_to_string(&mut names).expect("output");
    let processes: Vec<i32> = names.lines().filter_map(|name| name.parse().ok()).collect();
    assert_eq!(processes, [1, 2, processes[2]], "process 1, the shell, and ls");
    assert_eq!(nix::unistd::gethostname().expect("host name"), before);

    fixture.expect_started("c");
    assert_eq!(fixture.expect_exited("c"), 0);
}

/// Regression test: tasks could read the keys of the session that started the agent, and the keys
/// of other tasks.
#[test]
fn each_container_has_its_own_session_keyring() {
    let fixture = Fixture::new();
    // Print the result of keyctl(KEYCTL_GET_KEYRING_ID, KEY_SPEC_SESSION_KEYRING, 0).
    let keyctl = nix::libc::SYS_keyctl;
    let script = format!("import ctypes; print(ctypes.CDLL(None).syscall({keyctl}, 0, -3, 0))");

    let [first, second] = ["first", "second"].map(|id| {
        let (_, mut output) = fixture.container(id, &["python3", "-c", &script]).launch();
        let keyring: i32 = next_line(&mut output).parse().expect("the id of a keyring");
        fixture.expect_started(id);
        assert_eq!(fixture.expect_exited(id), 0);
        keyring
    });
    assert_ne!(first, second);
}

#[test]
fn mounts_do_not_propagate_to_the_host() {
    let fixture = Fixture::new();
    let inside = fixture.path("inside");
    fs::create_dir(&inside).expect("directory");
    let script = "mount -t tmpfs none inside && echo x >inside/file && cat $PWD/inside/file";
    let (_, mut output) = fixture.shell("c", script).launch();
    assert_eq!(next_line(&mut output), "x");
    assert_eq!(fs::read_dir(&inside).expect("directory").count(), 0);
    fixture.expect_started("c");
    assert_eq!(fixture.expect_exited("c"), 0);
}

#[test]
fn user_groups_directory_and_mask_are_as_asked() {
    let fixture = Fixture::new();
    let mut setup = fixture.shell(
        "c",
        "id -u; id -g; id -G; pwd; umask; echo $A; env | wc -l; \
         grep -E '^Cap(Prm|Eff|Amb)' /proc/self/status | tr -d '0\\n\\t'; echo; \
         (: >/root/mezzo-must-not-exist) 2>/dev/null || echo denied",
    );
    fs::set_permissions(
        fixture.directory.path(),
        std::os::unix::fs::PermissionsExt::from_mode(0o755),
    )
    .expect("mode");
    setup.run_as(65_534, 65_533, vec![65_533, 100]);
    setup.spec.environment.push("A=a b=c".into());

    let (_, mut output) = setup.launch();
    assert_eq!(next_line(&mut output), "65534");
    assert_eq!(next_line(&mut output), "65533");
    assert_eq!(next_line(&mut output), "65533 100");
    assert_eq!(PathBuf::from(next_line(&mut output)), fixture.directory.path());
    assert_eq!(next_line(&mut output), "0022");
    assert_eq!(next_line(&mut output), "a b=c");
    // The command has three environment variables: `PATH`, `A`, and the `PWD` that the shell adds.
    assert_eq!(next_line(&mut output), "3");
    assert_eq!(next_line(&mut output), "CapPrm:CapEff:CapAmb:");
    assert_eq!(next_line(&mut output), "denied");

    fixture.expect_started("c");
    assert_eq!(fixture.expect_exited("c"), 0);
}

#[test]
fn no_descriptor_signal_or_limit_leaks_in() {
    let fixture = Fixture::new();
    let script = "ls /proc/$$/fd; readlink /proc/$$/fd/0; \
                  grep -E '^Sig(Blk|Ign)' /proc/self/status | tr '\\n\\t' '  '; echo; \
                  ulimit -Sn; echo ready; read line; sleep 1000";
    let (pid, mut output) = fixture.shell("c", script).launch();
    fixture.expect_started("c");

    for expected in ["0", "1", "2", "/dev/null"] {
        assert_eq!(next_line(&mut output), expected);
    }
    assert_eq!(next_line(&mut output), "SigBlk: 0000000000000000 SigIgn: 0000000000000000");
    let (_, hard) =
        nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE).expect("limit");
    assert_eq!(next_line(&mut output), hard.min(65_536).to_string());
    assert_eq!(next_line(&mut output), "ready");

    // Init holds the times, the log files, the output pipes and the signalfd, but no exit file.
    assert_eq!(descriptors(pid), [0, 1, 2, 3, 6, 8]);
    assert!(PathBuf::from(format!("/proc/{pid}/cwd/.log-times")).exists());

    fixture.client().signal("c", SIGTERM).expect("signal");
    assert_eq!(fixture.expect_exited("c"), SIGTERM);
}

#[test]
fn large_environments_pass() {
    let fixture = Fixture::new();
    let mut setup = fixture.shell("c", "echo ${#V0} ${#V7}");
    for number in 0..8 {
        setup.spec.environment.push(format!("V{number}={}", "x".repeat(60_000)).into());
    }
    let (_, mut output) = setup.launch();
    assert_eq!(next_line(&mut output), "60000 60000");
    fixture.expect_started("c");
    assert_eq!(fixture.expect_exited("c"), 0);
}

/// Cgroups that only this test uses; removed on drop.
struct Cgroups(Vec<PathBuf>);

impl Cgroups {
    fn new() -> Cgroups {
        let name = format!("mezzo-test-{}", std::process::id());
        let roots = ["/sys/fs/cgroup/pids", "/sys/fs/cgroup/unified", "/sys/fs/cgroup"];
        let usable = |root: &&str| PathBuf::from(root).join("cgroup.procs").exists();
        let paths: Vec<PathBuf> =
            roots.into_iter().filter(usable).map(|root| PathBuf::from(root).join(&name)).collect();
        assert!(!paths.is_empty(), "no cgroup hierarchy is mounted below /sys/fs/cgroup");
        for path in &paths {
            fs::create_dir(path).expect("create a cgroup: root is needed");
        }
        Cgroups(paths)
    }
}

impl Drop for Cgroups {
    fn drop(&mut self) {
        for path in &self.0 {
            fs::remove_dir(path).expect("remove the cgroup: nothing may be left in it");
        }
    }
}

#[test]
fn all_cgroups_are_joined_by_init_and_command() {
    let cgroups = Cgroups::new();
    let fixture = Fixture::new();
    let mut setup = fixture.shell("c", "echo ready; read line; sleep 1000");
    let procs = |path: &PathBuf| {
        let file = File::options().write(true).open(path.join("cgroup.procs"));
        file.expect("cgroup.procs").into()
    };
    setup.cgroup_procs = cgroups.0.iter().map(procs).collect();

    let (pid, mut output) = setup.launch();
    assert_eq!(next_line(&mut output), "ready");
    for path in &cgroups.0 {
        let members = fs::read_to_string(path.join("cgroup.procs")).expect("members");
        let members: Vec<i32> = members.lines().map(|pid| pid.parse().expect("pid")).collect();
        assert!(members.contains(&pid), "{path:?}: {members:?}");
        assert!(members.len() >= 2, "{path:?}: {members:?}");
    }

    fixture.expect_started("c");
    fixture.client().kill("c").expect("kill");
    fixture.next_event();
}

#[test]
fn confines_root() {
    let fixture = Fixture::new();
    let path = |name: &str| fixture.path(name);
    for directory in ["all/own/run", "all/other", "hidden"] {
        fs::create_dir_all(path(directory)).expect("directories");
    }
    fs::write(path("all/other/file"), "x").expect("written");
    fs::write(path("hidden/file"), "x").expect("written");
    fs::write(path("key"), "x").expect("written");

    let script = "ls ../../..; ls ../../../all; ls ../../../hidden | wc -l; cat ../../../key; \
                  touch here && ls; touch ../there 2>/dev/null || echo refused; \
                  grep CapEff /proc/self/status | tr -s '\\t' ' '; \
                  mount -t tmpfs none . 2>/dev/null || echo refused; \
                  (echo 1 >/proc/sys/vm/overcommit_memory) 2>/dev/null || echo refused; \
                  mkdir /sys/fs/cgroup/x 2>/dev/null || echo refused";
    let mut setup = fixture.shell("c", script);
    setup.directory = path("all/own/run");
    setup.spec.confinement = Some(Confinement {
        capabilities: 1 << 1,
        no_new_privileges: false,
        read_only: vec!["/sys".into(), "/nonexistent".into()],
        hidden: vec![path_bytes(path("hidden")), path_bytes(path("key"))],
        volumes: Vec::new(),
        sandboxes: path_bytes(path("all")),
        sandbox: path_bytes(path("all/own/run")),
    });

    let (_, mut output) = setup.launch();
    let mut text = String::new();
    output.read_to_string(&mut text).expect("output");
    assert!(text.starts_with("all\n"), "{text}");
    let rest = text.split_once("own\n").map_or("", |(_, rest)| rest);
    assert_eq!(
        rest, "0\nhere\nrefused\nCapEff: 0000000000000002\nrefused\nrefused\nrefused\n",
        "{text}"
    );
    assert!(path("all/own/run/here").exists(), "the file should appear in the host's sandbox");

    fixture.expect_started("c");
    assert_eq!(fixture.expect_exited("c"), 0);
}

#[test]
fn shared_memory_is_the_containers_own() {
    let fixture = Fixture::new();
    let name = format!("mezzo-test-{}", std::process::id());
    let script = format!("ls /dev/shm | wc -l; echo x >/dev/shm/{name}; stat -c %a /dev/shm");
    let (_, mut output) = fixture.shell("c", &script).launch();
    assert_eq!(next_line(&mut output), "0");
    assert_eq!(next_line(&mut output), "1777");
    fixture.expect_started("c");
    assert_eq!(fixture.expect_exited("c"), 0);
    assert!(!PathBuf::from("/dev/shm").join(name).exists());
}

#[test]
fn volumes_are_seen_in_hidden_directories() {
    let fixture = Fixture::new();
    let path = |name: &str| fixture.path(name);
    for directory in ["all/own", "volumes/a/1", "volumes/a/2", "volumes/b/3", "disk", "hidden/x"] {
        fs::create_dir_all(path(directory)).expect("directories");
    }

    let script = "cd ../..; find volumes disk hidden | sort | tr '\\n' ' '; echo; \
                  touch volumes/a/1/file disk/file; \
                  touch volumes/a/file 2>/dev/null || echo refused";
    let mut setup = fixture.shell("c", script);
    setup.directory = path("all/own");
    setup.spec.confinement = Some(Confinement {
        capabilities: 1 << 1,
        no_new_privileges: false,
        read_only: Vec::new(),
        hidden: vec![
            path_bytes(path("hidden")),
            path_bytes(path("volumes")),
            path_bytes(path("disk")),
        ],
        volumes: vec![
            path_bytes(path("volumes/a/1")),
            path_bytes(path("volumes/b/3")),
            path_bytes(path("disk")),
        ],
        sandboxes: path_bytes(path("all")),
        sandbox: path_bytes(path("all/own")),
    });

    let (_, mut output) = setup.launch();
    let expected = "disk hidden volumes volumes/a volumes/a/1 volumes/b volumes/b/3";
    assert_eq!(next_line(&mut output), expected);
    assert_eq!(next_line(&mut output), "refused");

    fixture.expect_started("c");
    assert_eq!(fixture.expect_exited("c"), 0);
    for file in ["volumes/a/1/file", "disk/file"] {
        assert!(path(file).exists(), "{file}");
    }
}

#[test]
fn secrets_are_seen_in_the_container_alone() {
    let fixture = Fixture::new();
    fs::create_dir(fixture.path(SECRETS)).expect("directory");
    fs::set_permissions(
        fixture.directory.path(),
        std::os::unix::fs::PermissionsExt::from_mode(0o755),
    )
    .expect("mode");

    let script = "cat .secrets/0 .secrets/1; echo; (echo x >.secrets/0) 2>/dev/null || echo refused; \
                  stat -f -c %T .secrets; read line; sleep 1000";
    let mut setup = fixture.shell("c", script);
    setup.run_as(65_534, 65_534, Vec::new());
    setup.spec.secrets = vec![b"one".to_vec(), b"two".to_vec()];

    let (_, mut output) = setup.launch();
    assert_eq!(next_line(&mut output), "onetwo");
    assert_eq!(next_line(&mut output), "refused");
    assert_eq!(next_line(&mut output), "ramfs");
    assert_eq!(fs::read_dir(fixture.path(SECRETS)).expect("directory").count(), 0);

    fixture.expect_started("c");
    fixture.client().kill("c").expect("kill");
    fixture.next_event();
}

#[test]
fn secret_files_get_their_modes() {
    let fixture = Fixture::new();
    fs::create_dir(fixture.path(SECRETS)).expect("directory");
    let mut setup = fixture.shell("c", "echo $(stat -c %a .secrets .secrets/*) $(.secrets/1)");
    setup.spec.secrets = vec![b"key".to_vec(), b"#!/bin/sh\necho ran".to_vec()];
    setup.spec.secret_modes = vec![0o400, 0o775];
    let (_, mut output) = setup.launch();
    assert_eq!(next_line(&mut output), "511 400 775 ran");
    fixture.expect_started("c");
    fixture.next_event();
}

#[test]
fn system_calls_are_filtered() {
    let fixture = Fixture::new();
    let mut setup = fixture.shell("c", "umask 077; umask; grep Seccomp: /proc/self/status");
    // Deny umask(2).
    setup.spec.system_calls = filter_denying(95, 166);
    setup.run_as(65_534, 65_534, Vec::new());

    let (_, mut output) = setup.launch();
    assert_ne!(next_line(&mut output), "0077");
    assert_eq!(next_line(&mut output), "Seccomp:\t2");
    fixture.expect_started("c");
    assert_eq!(fixture.expect_exited("c"), 0);

    let mut setup = fixture.shell("d", "true");
    setup.spec.system_calls = vec![0; 3];
    let (_, _output) = setup.launch();
    match fixture.next_event() {
        Event::LaunchFailed { failure, .. } => {
            assert_eq!(failure.to_string(), "cannot install the seccomp filter: Invalid argument");
        }
        other => panic!("{other:?}"),
    }
}

/// Regression test: the CPU quota (`late_limit`) was set too early, and throttled the setup of the
/// container. The launcher must write the quota after the setup, but before the command starts.
#[test]
fn sets_a_late_limit_before_the_command_starts() {
    let fixture = Fixture::new();
    let limit = fixture.path("limit");
    let file = File::create(&limit).expect("file");
    let mut setup = fixture.shell("limited", &format!("cat {}", limit.display()));
    setup.late_limit = Some(file.into());
    setup.spec.late_limit = "1000 100000".into();
    let (_, mut output) = setup.launch();
    assert_eq!(next_line(&mut output), "1000 100000");
}
