//! Tasks in container images, with a real registry. The master runs with `--root-submissions`
//! disabled, unless a test enables it.

mod appc;
mod cgroups;
mod confinement;
mod digests;
mod docker_defaults;
mod docker_volumes;
mod files;
mod gpus;
mod no_init;
mod pulls;
mod runtime;
mod stopping;
mod views;
mod volumes;

use std::path::PathBuf;
use std::process::Output;

use mezzo_tests_harness::{Cluster, Options, Registry};

struct Fixture {
    cluster: Cluster,
    registry: Registry,
    /// Full name of a plain busybox image.
    busybox: String,
}

impl Fixture {
    fn start(agent_flags: &[&str]) -> Fixture {
        Fixture::start_with(Options { root_submissions: false, ..Options::default() }, agent_flags)
    }

    fn start_with(options: Options, agent_flags: &[&str]) -> Fixture {
        let registry = Registry::start().expect("the registry should start");
        let busybox = registry
            .push_busybox("busybox", "", &["--config.cmd=sh"])
            .expect("the image should be pushed");
        let agent_flags = agent_flags.iter().map(|flag| (*flag).to_owned()).collect();
        let cluster =
            Cluster::start(Options { agent_flags, ..options }).expect("the cluster should start");
        Fixture { cluster, registry, busybox }
    }

    /// Replaces the image that scripts run in. The arguments are those of
    /// [`Registry::push_busybox`].
    fn with_image(self, script: &str, config: &[&str]) -> Fixture {
        let busybox = self
            .registry
            .push_busybox("custom", script, config)
            .expect("the image should be pushed");
        Fixture { busybox, ..self }
    }

    /// Runs `mezzo` and returns its stdout. The command must succeed.
    #[track_caller]
    fn mezzo(&self, arguments: &[&str]) -> String {
        succeeded(&self.cluster.mezzo(arguments).expect("mezzo should run"))
    }

    fn try_shell(&self, flags: &[&str], script: &str) -> Output {
        let arguments =
            [&["run", "--image", &self.busybox], flags, &["--", "sh", "-ec", script]].concat();
        self.cluster.mezzo(&arguments).expect("mezzo should run")
    }

    /// Runs a script in busybox and returns its stdout. The script must succeed.
    #[track_caller]
    fn shell(&self, flags: &[&str], script: &str) -> String {
        succeeded(&self.try_shell(flags, script))
    }

    #[track_caller]
    fn assert_refused(&self, flags: &[&str], fragment: &str) {
        assert_failed(&self.try_shell(flags, "true"), fragment);
    }

    /// Returns the directories of the containers that have writable layers.
    fn writable_layers(cluster: &Cluster) -> Vec<PathBuf> {
        let entries =
            std::fs::read_dir(cluster.agent_work_dir().join("rootfs")).into_iter().flatten();
        entries.flatten().map(|entry| entry.path()).collect()
    }

    fn wait_until_released(&mut self) {
        let released =
            |cluster: &Cluster| Fixture::writable_layers(cluster).is_empty().then_some(());
        self.cluster
            .wait("the writable layers to be removed", released)
            .expect("the wait should succeed");
    }
}

#[track_caller]
pub(crate) fn succeeded(output: &Output) -> String {
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {stdout}{stderr}", output.status);
    stdout.trim_end().to_owned()
}

#[track_caller]
pub(crate) fn assert_failed(output: &Output, fragment: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains(fragment), "{}: {stderr}", output.status);
}
