//! A real image registry on loopback, with images that are built from Debian's busybox.

use std::fs::{self, File};
use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::thread;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use sha2::{Digest, Sha256};
use tempfile::TempDir;
use tokio::net::TcpSocket;

use crate::joined::Machine;
use crate::masters::reserve_port;
use crate::timeouts::output;
use crate::wait::retry;
use crate::wire::ip;

const BUILD_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/busybox_image.sh");

/// An htpasswd line for the user `me` with the password `secret`, hashed by bcrypt with the lowest
/// cost.
const PASSWORDS: &str = "me:$2y$04$L3yibjv.tGOdh/8AJtl80O5OqHmq1qlglP1NmKDEcg4hB5a.oZyO6";

/// An address that is reserved for documentation, and so belongs to no real host.
const LOCAL_MIRROR_IP: &str = "198.51.100.1";

/// A running `docker-registry`. Dropping it ends the process and removes its files.
pub struct Registry {
    directory: TempDir,
    process: Child,
    address: String,
    _reserved_port: TcpSocket,
}

impl Registry {
    /// Starts a registry that needs no credentials.
    pub fn start() -> Result<Self> {
        Self::start_with(false)
    }

    /// Starts a registry that accepts only the credentials of
    /// [`docker_config`](Self::docker_config).
    pub fn start_private() -> Result<Self> {
        Self::start_with(true)
    }

    fn start_with(is_private: bool) -> Result<Self> {
        let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
        let port = reserve_port()?;
        let address = port.local_addr()?.to_string();

        let root = directory.path().display();
        let mut config = format!(
            "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {root}/data}}}}\nhttp: {{addr: '{address}'}}\n"
        );
        if is_private {
            fs::write(directory.path().join("passwords"), PASSWORDS)?;
            config += &format!("auth: {{htpasswd: {{realm: test, path: {root}/passwords}}}}\n");
        }
        fs::write(directory.path().join("config.yml"), config)?;

        let process = serve(directory.path())?;
        let registry = Registry { directory, process, address, _reserved_port: port };
        registry.wait_until_listening()?;
        Ok(registry)
    }

    /// Ends the process, so that connections are refused. The images and the address stay.
    pub fn stop(&mut self) -> Result<()> {
        self.process.kill()?;
        self.process.wait()?;
        Ok(())
    }

    /// Starts the process again after [`stop`](Self::stop).
    pub fn resume(&mut self) -> Result<()> {
        self.process = serve(self.directory.path())?;
        self.wait_until_listening()
    }

    /// Returns the `host:port` on loopback.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Forwards the registry's port on the loopback interface of `agent`, until the test ends. With
    /// default settings, an agent uses plain HTTP only on loopback.
    pub fn serve_to(&self, agent: &Machine) -> Result<()> {
        let listener = agent.host().run(|| TcpListener::bind(&self.address))?;
        self.forward_from(listener).map(drop)
    }

    /// Serves the registry on the address of `machine`, until the test ends. Builds need such an
    /// address, because they cannot reach loopback.
    pub fn serve_on(&self, machine: &Machine) -> Result<SocketAddr> {
        self.forward_from(machine.host().run(|| TcpListener::bind((machine.ip(), 0)))?)
    }

    /// Like [`serve_on`](Self::serve_on). Returns a value for `MEZZO_REGISTRY_HOSTS_DIR` that makes
    /// the registry a mirror of Docker Hub, where `python:3` is `library/python:3`.
    pub fn mirror_docker_hub_on(&self, machine: &Machine) -> Result<String> {
        self.write_mirror_settings(self.serve_on(machine)?)
    }

    /// Like [`mirror_docker_hub_on`](Self::mirror_docker_hub_on), for agents in the test's own
    /// network namespace, which gets a further address.
    pub fn mirror_docker_hub(&self) -> Result<String> {
        ip(&format!("address replace {LOCAL_MIRROR_IP}/32 dev lo"))?;
        self.write_mirror_settings(self.forward_from(TcpListener::bind((LOCAL_MIRROR_IP, 0))?)?)
    }

    fn write_mirror_settings(&self, address: SocketAddr) -> Result<String> {
        let hosts = self.directory.path().join("hosts");
        let settings = format!("[host.\"http://{address}\"]\n");
        fs::create_dir_all(hosts.join("docker.io"))?;
        fs::write(hosts.join("docker.io/hosts.toml"), settings)?;
        Ok(hosts.to_string_lossy().into_owned())
    }

    /// Returns the address of `listener`.
    fn forward_from(&self, listener: TcpListener) -> Result<SocketAddr> {
        let local_address = listener.local_addr()?;
        let address = self.address.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                // The agent reports a failed connection as a failed pull.
                let _ = TcpStream::connect(&address).and_then(|server| forward(client, server));
            }
        });
        Ok(local_address)
    }

    /// Builds and pushes the image `name`, and returns its full name. `script` runs in the image's
    /// root directory. `config` are options of `umoci config`. Another push of `name` moves the
    /// tag.
    pub fn push_busybox(&self, name: &str, script: &str, config: &[&str]) -> Result<String> {
        run(Command::new(BUILD_SCRIPT).arg(self.local_reference(name)).arg(script).args(config))?;
        self.push(name)
    }

    /// Returns the reference to the local copy of the image `name`, as
    /// `<OCI layout directory>:<tag>`. `umoci` accepts this form directly, and `skopeo` with the
    /// prefix `oci:`.
    pub fn local_reference(&self, name: &str) -> String {
        format!("{}:{name}", self.layout().display())
    }

    /// Returns the directory of the OCI layout with the local copies of all images.
    pub fn layout(&self) -> PathBuf {
        self.directory.path().join("layout")
    }

    /// Pushes the [local copy](Self::local_reference) of an image, and returns its full name.
    pub fn push(&self, name: &str) -> Result<String> {
        self.push_from(&format!("oci:{}", self.local_reference(name)), name)
    }

    /// Pushes the image `source`, such as `oci:DIRECTORY`, as `name`, whose default tag is
    /// `latest`. Returns its full name.
    pub fn push_from(&self, source: &str, name: &str) -> Result<String> {
        let tag = if name.contains(':') { "" } else { ":latest" };
        let full_name = format!("{}/{name}{tag}", self.address);
        let mut copy = Command::new("skopeo");
        copy.args([
            "--insecure-policy",
            "copy",
            "--quiet",
            "--dest-tls-verify=false",
            "--dest-creds=me:secret",
        ]);
        run(copy.arg(source).arg(format!("docker://{full_name}")))?;
        Ok(full_name)
    }

    /// Sets a field in the configuration of a pushed image, and moves the tag to the result. Unlike
    /// `umoci`, this method can set Docker's own fields, such as `Healthcheck`.
    pub fn amend(&self, name: &str, field: &str, value: Value) -> Result<()> {
        let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
        let local_copy = format!("dir:{}", directory.path().display());
        let mut copy = Command::new("skopeo");
        copy.args(["--insecure-policy", "copy", "--quiet", "--src-tls-verify=false"]);
        run(copy.arg(format!("docker://{}/{name}", self.address)).arg(&local_copy))?;

        let manifest_path = directory.path().join("manifest.json");
        let mut manifest: Value = serde_json::from_slice(&fs::read(&manifest_path)?)?;
        let old_digest = manifest["config"]["digest"].as_str().context("found no configuration")?;
        let old_path = directory.path().join(old_digest.trim_start_matches("sha256:"));
        let mut config: Value = serde_json::from_slice(&fs::read(old_path)?)?;

        config["config"][field] = value;
        let config = config.to_string();
        let hash = hex::encode(Sha256::digest(&config));
        fs::write(directory.path().join(&hash), &config)?;

        manifest["config"]["digest"] = format!("sha256:{hash}").into();
        manifest["config"]["size"] = config.len().into();
        fs::write(manifest_path, manifest.to_string())?;
        self.push_from(&local_copy, name).map(drop)
    }

    /// Returns a Docker configuration file with valid credentials.
    pub fn docker_config(&self) -> String {
        format!(r#"{{"auths": {{"{}": {{"auth": "bWU6c2VjcmV0"}}}}}}"#, self.address)
    }

    /// Returns the number of manifests and of blobs that were requested with GET.
    pub fn downloads(&self) -> (usize, usize) {
        let log = self.log();
        let count = |kind| {
            log.lines().filter(|line| line.contains("\"GET /v2/") && line.contains(kind)).count()
        };
        (count("/manifests/"), count("/blobs/"))
    }

    /// Sends a signal to the registry. After SIGSTOP it accepts connections and does not answer.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill(Pid::from_raw(self.process.id().try_into()?), signal)?)
    }

    fn wait_until_listening(&self) -> Result<()> {
        retry("the registry to listen", || Ok(TcpStream::connect(&self.address)?))
            .with_context(|| self.log())?;
        Ok(())
    }

    fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.stop();
    }
}

fn serve(directory: &Path) -> Result<Child> {
    let log = File::options().create(true).append(true).open(directory.join("log"))?;
    let mut serve = Command::new("docker-registry");
    serve.arg("serve").arg(directory.join("config.yml")).stdout(log.try_clone()?).stderr(log);
    serve.spawn().context("cannot start docker-registry")
}

fn forward(client: TcpStream, server: TcpStream) -> io::Result<()> {
    for (mut from, mut to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
        thread::spawn(move || {
            // Either side may close its connection at any time.
            let _ = io::copy(&mut from, &mut to);
            let _ = to.shutdown(Shutdown::Write);
        });
    }
    Ok(())
}

fn run(command: &mut Command) -> Result<()> {
    let result = output(command)?;
    ensure!(
        result.status.success(),
        "{command:?} failed: {}",
        String::from_utf8_lossy(&result.stderr)
    );
    Ok(())
}
