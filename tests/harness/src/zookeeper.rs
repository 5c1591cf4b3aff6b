//! A real ZooKeeper ensemble, from Debian's package, on loopback addresses of its own.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

use crate::wait::eventually;

/// The server JAR of the Debian package.
const JAR: &str = "/usr/share/java/zookeeper.jar";
/// A logging backend that writes to stderr, installed with the package.
const LOGGER: &str = "/usr/share/java/slf4j-simple.jar";

const CLIENT_PORT: u16 = 2181;
const PEER_PORT: u16 = 2888;
const ELECTION_PORT: u16 = 3888;

/// ZooKeeper's `tickTime`, the unit of its timeouts, in milliseconds.
const TICK_MS: u32 = 250;

/// Number of ensembles started by this process. Each gets its own IP addresses, which avoids races
/// for free ports.
static ENSEMBLES_STARTED: AtomicU8 = AtomicU8::new(0);

/// A group of ZooKeeper servers. Dropping it kills them.
#[derive(Debug)]
pub struct Ensemble {
    servers: Vec<Server>,
    _directory: TempDir,
}

#[derive(Debug)]
struct Server {
    ip: IpAddr,
    directory: PathBuf,
    running: Option<Child>,
}

impl Ensemble {
    /// Starts up to four servers and waits until they are ready.
    ///
    /// # Errors
    /// Fails if ZooKeeper is not installed, or with the server's log if a server does not start.
    pub fn start(servers: u8) -> Result<Self> {
        ensure!(
            Path::new(JAR).exists(),
            "{JAR} does not exist; run `apt-get install zookeeper`, or `cargo xtask test`, which installs it"
        );

        let directory = tempfile::Builder::new().prefix("mezzo-zookeeper-").tempdir()?;
        let number = ENSEMBLES_STARTED.fetch_add(1, Ordering::Relaxed);
        let ips = Vec::from_iter((1..=servers).map(|server| address(number, server)));
        let mut configured_servers = Vec::new();
        for (server, ip) in (1u8..).zip(&ips) {
            let directory = directory.path().join(server.to_string());
            configure(&directory, server, &ips)?;
            configured_servers.push(Server { ip: *ip, directory, running: None });
        }

        let mut ensemble = Ensemble { servers: configured_servers, _directory: directory };
        for server in 0..ensemble.servers.len() {
            ensemble.launch(server)?;
        }
        ensemble.wait_until_ready()?;
        Ok(ensemble)
    }

    /// Returns the comma-separated client addresses.
    pub fn servers(&self) -> String {
        let address = |server: &Server| format!("{}:{CLIENT_PORT}", server.ip);
        Vec::from_iter(self.servers.iter().map(address)).join(",")
    }

    /// Returns the client address of one server.
    pub fn server(&self, server: usize) -> SocketAddr {
        SocketAddr::new(self.servers[server].ip, CLIENT_PORT)
    }

    /// Returns the server indices, with the leader first.
    ///
    /// # Errors
    /// Fails unless there is exactly one leader.
    pub fn leader_first(&self) -> Result<Vec<usize>> {
        let is_leader =
            |server: &usize| matches!(self.mode(*server).as_deref(), Some("leader" | "standalone"));
        let (mut leaders, mut others): (Vec<_>, Vec<_>) =
            (0..self.servers.len()).partition(is_leader);
        ensure!(leaders.len() == 1, "expected one ZooKeeper leader, found {}", leaders.len());
        leaders.append(&mut others);
        Ok(leaders)
    }

    /// Kills a server and keeps its data.
    ///
    /// # Errors
    /// Fails if the server is not running.
    pub fn kill(&mut self, server: usize) -> Result<()> {
        let mut child =
            self.servers[server].running.take().context("the ZooKeeper server is not running")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Starts or restarts a server. It serves clients once there is a quorum.
    ///
    /// # Errors
    /// Fails if the process cannot be started.
    pub fn launch(&mut self, server: usize) -> Result<()> {
        let server = &mut self.servers[server];
        let log = File::options().create(true).append(true).open(server.directory.join("log"))?;
        let child = Command::new("java")
            // These JVM options reduce memory use and startup time.
            .args(["-Xmx96m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto"])
            .args(["-Dzookeeper.admin.enableServer=false", "-Dzookeeper.jmx.log4j.disable=true"])
            .arg("-cp")
            .arg(format!("{}:{JAR}:{LOGGER}", server.directory.display()))
            .arg("org.apache.zookeeper.server.quorum.QuorumPeerMain")
            .arg(server.directory.join("zoo.cfg"))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .context("cannot start java; install the package zookeeper, which depends on it")?;
        server.running = Some(child);
        Ok(())
    }

    /// Sends a signal to a server, such as SIGSTOP or SIGCONT to simulate a hung machine.
    ///
    /// # Errors
    /// Fails if the server is not running.
    pub fn signal(&self, server: usize, signal: Signal) -> Result<()> {
        let child =
            self.servers[server].running.as_ref().context("the ZooKeeper server is not running")?;
        kill(Pid::from_raw(i32::try_from(child.id())?), signal)?;
        Ok(())
    }

    /// Waits until every running server accepts clients.
    ///
    /// # Errors
    /// Fails if a server is not ready in time. The error includes the end of that server's log.
    pub fn wait_until_ready(&self) -> Result<()> {
        for number in (0..self.servers.len()).filter(|n| self.servers[*n].running.is_some()) {
            if let Err(error) =
                eventually(&format!("ZooKeeper server {number}"), || self.mode(number))
            {
                let log = self.servers[number].directory.join("log");
                let log = std::fs::read_to_string(log).unwrap_or_default();
                let start = log.len().saturating_sub(4000);
                let start =
                    (start..=log.len()).find(|index| log.is_char_boundary(*index)).unwrap_or(0);
                bail!("{error}: …{}", &log[start..]);
            }
        }
        Ok(())
    }

    /// Returns a server's mode, such as `leader`, if it is serving.
    fn mode(&self, server: usize) -> Option<String> {
        let timeout = Duration::from_secs(1);
        let mut stream = TcpStream::connect_timeout(&self.server(server), timeout).ok()?;
        stream.set_read_timeout(Some(timeout)).ok()?;
        stream.write_all(b"srvr").ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        response.lines().find_map(|line| line.strip_prefix("Mode: ")).map(str::to_owned)
    }
}

impl Drop for Ensemble {
    fn drop(&mut self) {
        for child in self.servers.iter_mut().filter_map(|server| server.running.as_mut()) {
            // Kill the server, so that a failing test does not leak it. Ignore errors: it may have
            // exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Returns an address in 127.0.0.0/8. The two middle octets come from this process's PID, and the
/// last octet from the numbers `ensemble` and `server`.
fn address(ensemble: u8, server: u8) -> IpAddr {
    let process = std::process::id();
    let [_, _, high, low] = process.to_be_bytes();
    // Avoid 127.0.x.x, which other programs use.
    let high = 100 + high % 100;
    IpAddr::V4(Ipv4Addr::new(127, high, low, ensemble.wrapping_mul(8).wrapping_add(server)))
}

fn configure(directory: &Path, server: u8, ips: &[IpAddr]) -> Result<()> {
    let data = directory.join("data");
    std::fs::create_dir_all(&data)?;
    std::fs::write(data.join("myid"), server.to_string())?;

    let ip = ips[usize::from(server) - 1];
    let mut lines = vec![
        format!("tickTime={TICK_MS}"),
        "initLimit=20".to_owned(),
        "syncLimit=8".to_owned(),
        format!("dataDir={}", data.display()),
        format!("clientPort={CLIENT_PORT}"),
        format!("clientPortAddress={ip}"),
        "minSessionTimeout=500".to_owned(),
        "maxSessionTimeout=60000".to_owned(),
        "maxClientCnxns=0".to_owned(),
        "4lw.commands.whitelist=srvr".to_owned(),
        // Test data need not be durable.
        "forceSync=no".to_owned(),
    ];
    if ips.len() > 1 {
        let peer = |(number, ip)| format!("server.{number}={ip}:{PEER_PORT}:{ELECTION_PORT}");
        lines.extend((1..).zip(ips).map(peer));
    }
    std::fs::write(directory.join("zoo.cfg"), lines.join("\n") + "\n")?;
    Ok(())
}
