//! Runs the containers of one image in the same way on Mezzo and on Podman.

use std::cell::Cell;
use std::fmt::Debug;
use std::process::{Child, Command, Stdio};

use mezzo_tests_harness::{
    Cluster, Options, Podman, bash_with_downloads, eventually, output, output_of, reserve_port,
};

use crate::images::succeeded;

const BUILD_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/comparisons/build_image.sh");
const IMAGES: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/comparison-images");

/// Builds the image of the recipe `name` unless it is cached, and returns its reference for Mezzo.
pub(crate) fn build_image(name: &str) -> String {
    stdout_of(bash_with_downloads().args([BUILD_SCRIPT, name, IMAGES]));
    format!("oci:{IMAGES}/{name}")
}

/// Runs `scenario` with the image `name` on both engines. Returns its result, which must be the
/// same on both.
pub(super) fn compare<T: Debug + PartialEq>(name: &str, scenario: impl Fn(&Engine<'_>) -> T) -> T {
    let reference = build_image(name);
    let run = |backend: Backend<'_>, image: String| {
        let socket = reserve_port().expect("a port should be free");
        let port = socket.local_addr().expect("the socket should be bound").port();
        scenario(&Engine { backend, image, port, containers: Cell::new(0) })
    };

    let podman = Podman::new().expect("Podman should get a directory");
    // Use a relative path, because Podman names the image after the path, and refuses capital
    // letters.
    let id = stdout_of(podman.command().current_dir(IMAGES).args([
        "pull",
        "--quiet",
        &format!("oci:{name}"),
    ]));
    let on_podman = run(Backend::Podman(&podman), id);

    let agent_flags = vec![format!("--image-local-dirs={IMAGES}")];
    let options = Options { root_submissions: false, agent_flags, ..Options::default() };
    let cluster = Cluster::start(options).expect("the cluster should start");
    let on_mezzo = run(Backend::Mezzo(&cluster), reference);
    assert_eq!(on_mezzo, on_podman, "Mezzo (left) differs from Podman (right)");
    on_mezzo
}

enum Backend<'a> {
    Mezzo(&'a Cluster),
    Podman(&'a Podman),
}

/// Mezzo or Podman. Each container gets one CPU and 300 MiB. Options are those of `docker run`,
/// without the dashes.
pub(super) struct Engine<'a> {
    backend: Backend<'a>,
    image: String,
    /// The value of `SERVER_PORT` in each container.
    port: u16,
    /// Number of containers that were started.
    containers: Cell<u32>,
}

pub(super) struct Container {
    name: String,
    /// The `run` command, which relays the container's output and exit code.
    client: Child,
}

impl Engine<'_> {
    /// Returns the address at which the image's server listens.
    pub(super) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Runs a command, which must succeed, and returns its stdout.
    pub(super) fn run(&self, options: &[&str], command: &[&str]) -> String {
        succeeded(
            &output_of(self.spawn(options, command).client).expect("the container should end"),
        )
    }

    /// Starts the image's default command.
    pub(super) fn start(&self, options: &[&str]) -> Container {
        self.spawn(options, &[])
    }

    /// Repeats a request until the server answers it.
    pub(super) fn wait<T>(&self, request: impl Fn() -> Option<T>) -> T {
        eventually(&format!("the server of {}", self.image), request)
            .expect("the server should answer")
    }

    /// Stops a container, which must exit with code 0. Returns how often its output contains each
    /// of `messages`.
    pub(super) fn stop(
        &self,
        Container { name, client }: Container,
        messages: &[&str],
    ) -> Vec<usize> {
        match self.backend {
            Backend::Mezzo(cluster) => {
                succeeded(&cluster.mezzo(&["kill", &name]).expect("mezzo should run"))
            }
            Backend::Podman(podman) => stdout_of(podman.command().args(["stop", &name])),
        };
        let output = output_of(client).expect("the container should end");
        let log = succeeded(&output) + &String::from_utf8_lossy(&output.stderr);
        messages.iter().map(|message| log.matches(message).count()).collect()
    }

    fn spawn(&self, options: &[&str], command: &[&str]) -> Container {
        let name = format!("container{}", self.containers.replace(self.containers.get() + 1));
        let flags = ["--name", &name, "--cpus=1", "--env", &format!("SERVER_PORT={}", self.port)];

        let client = match self.backend {
            Backend::Mezzo(cluster) => {
                let mut run = vec!["run", "--mem=300", "--grace=60s", "--image", &self.image];
                run.extend(options.iter().flat_map(|option| ["--docker-option", option]));
                cluster
                    .mezzo_in_background(&[&run[..], &flags, &["--"], command].concat())
                    .expect("mezzo should run")
            }
            Backend::Podman(podman) => {
                let mut run = podman.run_command();
                run.args(["--memory=300m", "--stop-timeout=60"]).args(flags);
                run.args(options.iter().map(|option| format!("--{option}")))
                    .arg(&self.image)
                    .args(command);
                run.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
                run.spawn().expect("Podman should run")
            }
        };
        Container { name, client }
    }
}

#[track_caller]
fn stdout_of(command: &mut Command) -> String {
    succeeded(&output(command).expect("the command should run"))
}
