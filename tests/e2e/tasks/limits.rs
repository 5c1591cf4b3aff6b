//! The default resource limits of tasks.

use mezzo_tests_harness::{Cluster, Options};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::images::succeeded;

#[test]
fn soft_limits_do_not_depend_on_the_start_of_the_agent() {
    let lower = |resource, soft| {
        let (_, hard) = getrlimit(resource).unwrap();
        setrlimit(resource, soft, hard).unwrap();
        hard
    };
    let open_files = lower(Resource::RLIMIT_NOFILE, 1024).min(65_536);
    let stack_kib = lower(Resource::RLIMIT_STACK, 7 << 20).min(8 << 20) / 1024;

    let cluster = Cluster::start(Options::default()).unwrap();
    let shell = |arguments: &[&str], script| {
        succeeded(&cluster.mezzo(&[arguments, &["--", "sh", "-c", script]].concat()).unwrap())
    };
    shell(&["run", "-d", "--name", "idle"], "sleep 1000");

    for command in [&["run"][..], &["exec", "idle"]] {
        let limits = shell(command, "echo $(ulimit -Sn) $(ulimit -Ss)");
        assert_eq!(limits, format!("{open_files} {stack_kib}"), "{command:?}");
    }
}
