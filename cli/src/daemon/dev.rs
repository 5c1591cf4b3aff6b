//! `mezzo dev`: a cluster in one process.

use std::ffi::OsString;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Parser;
use futures::future::select_all;
use mezzo_access::{Owners, create_owner_writable, protected_directory};
use mezzo_agent::Shutdown;
use mezzo_agent_sys::is_rootless;
use mezzo_apps::Server;
use mezzo_atomic_file::Draft;
use mezzo_scheduler_shell::PortChoice;
use mezzo_sdk::IdentityFlags;
use mezzo_telemetry::{Heartbeat, init_logging};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use uuid::Uuid;

use crate::daemon::dev_ports::with_ports;
use crate::daemon::{announce, certs, dev_owners, rootless};
use crate::output::failure::{Failure, note, warn};
use crate::platform::default_user;
use crate::platform::interrupt::Interrupts;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
When the cluster is ready, it prints `ready HOST:PORT` with the master's address on stdout.

The cluster serves only root and you, also if you start it with sudo. Without root, it runs plain \
commands and apps without isolation.

Ctrl-C stops the tasks, then the agent and the master; a second Ctrl-C exits immediately. The \
data is kept for the next `mezzo dev`, which starts the apps and services again.")]
pub(crate) struct DevFlags {
    /// Data directory. As root, avoid home directories, because tasks of other users need access to
    /// it [default: /var/lib/mezzo/dev, or ~/.local/state/mezzo/dev without root]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,

    /// Port of the master; 0 picks a free port.
    #[arg(long, default_value_t = 5050)]
    port: u16,

    /// Port of the agent; 0 picks a free port.
    #[arg(long, default_value_t = 5051)]
    agent_port: u16,

    /// Port of the app scheduler's API. If it is in use, the next free port is taken.
    #[arg(long, default_value_t = 8080)]
    app_port: u16,

    /// Port of the HTTP router in front of apps. If it is in use, the next free port is taken.
    #[arg(long, default_value_t = 8088)]
    router_port: u16,

    /// Port on which the router serves HTTPS. If it is in use, the next free port is taken.
    #[arg(long, default_value_t = 8443)]
    router_https_port: u16,

    /// Port of the service scheduler's API; 0 picks a free port.
    #[arg(long, default_value_t = 0)]
    service_port: u16,

    /// Encrypt all connections and require client certificates. Creates certificates for the
    /// daemons and you in the data directory, and prints how to use yours.
    #[arg(long)]
    tls: bool,

    /// Let every user of this machine and every task control the cluster, and thus become root. For
    /// frameworks that run as tasks or as another user. Needs root.
    #[arg(long, conflicts_with = "tls")]
    open: bool,

    /// The only users that the daemons serve, if certificates do not decide that.
    #[arg(skip)]
    owners: Option<Owners>,

    /// Resources available to tasks, such as `cpus:4;mem:8192`. Omitted resources are detected. The
    /// ports default to 1024-32000, without those of the daemons.
    #[arg(long)]
    resources: Option<String>,

    /// YAML file with the Docker volume plugins and options that each role may use [default: no
    /// external volumes]
    #[arg(long, value_name = "FILE")]
    volume_drivers: Option<PathBuf>,

    /// Log level: error, warn, info, debug or trace, or directives such as `info,mezzo_agent=debug`
    /// [default: RUST_LOG, or warn]
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
}

/// TLS flags (certificate, key and CA) of the daemons and of the user's CLI commands. Empty without
/// `--tls`.
#[derive(Debug, Default)]
struct Identities {
    master: IdentityFlags,
    agent: IdentityFlags,
    scheduler: IdentityFlags,
    services: IdentityFlags,
    user: IdentityFlags,
}

impl Identities {
    fn create(directory: &Path) -> Result<Self, Failure> {
        let hint = |failure: Failure| failure.hint("choose another directory with --data-dir DIR");
        // Unlike `mezzo certs`, also reject the directory if it or a parent is group-writable or
        // belongs to another non-root user, as a home directory does.
        if let Some(insecure_dir) = certs::check_directory(directory).map_err(hint)? {
            return Err(hint(Failure::new(certs::replaceable_message(&insecure_dir))));
        }

        let directory = directory.join("certs");
        let local_hosts = ["localhost".to_owned(), "127.0.0.1".to_owned()];
        let issue = |principal, host: &[String]| {
            certs::issue(&directory, principal, host, VALIDITY_DAYS).map_err(hint)
        };
        Ok(Identities {
            master: issue("master", &local_hosts)?,
            agent: issue("agent", &local_hosts)?,
            scheduler: issue("marathon", &local_hosts)?,
            services: issue("services", &local_hosts)?,
            user: issue("you", &[])?,
        })
    }
}

/// The master's `--secrets-key` in the data directory.
const SECRETS_KEY: &str = "secrets-key";

/// Validity of the certificates, which are reissued at each start.
const VALIDITY_DAYS: i64 = 365;

/// Parser for the master's flags, so that clap fills in their defaults.
#[derive(Debug, Parser)]
struct MasterFlags {
    #[command(flatten)]
    flags: mezzo_master::Flags,
}

#[derive(Debug, Parser)]
struct AgentFlags {
    #[command(flatten)]
    flags: mezzo_agent::Flags,
}

#[derive(Debug, Parser)]
struct SchedulerFlags {
    #[command(flatten)]
    flags: mezzo_apps::Flags,
}

#[derive(Debug, Parser)]
struct ServiceFlags {
    #[command(flatten)]
    flags: mezzo_services::Flags,
}

/// Runs until it is interrupted.
pub(crate) async fn run(flags: DevFlags) -> Result<(), Failure> {
    start_logging(&flags)?;
    let mut interrupts = Interrupts::listen()?;

    let directory = data_directory(flags.data_dir.clone())?;
    let flags = DevFlags { owners: owners(&flags, &directory)?, ..flags };
    let key_path = directory.join(SECRETS_KEY);
    create_missing_key(&key_path).map_err(|error| {
        Failure::from_error(format!("could not create {}", key_path.display()), &error)
    })?;
    let identities =
        if flags.tls { Identities::create(&directory)? } else { Identities::default() };

    let mut master = start_master(&flags, &directory, identities.master)?;
    let master_address = master.ready().await?;

    let server = bind_scheduler(&flags, master_address, identities.scheduler).await?;
    let apps_note = describe_apps(&server);
    let apps = start_apps(server);
    let services = start_services(&flags, master_address, identities.services).await?;
    let flags = with_offered_ports(flags);
    let agent = start_agent(&flags, &directory, master_address, identities.agent)?;
    let mut cluster = DevCluster { agent, services, apps, master };

    let Some(agent_address) = cluster.ready(&mut interrupts).await? else {
        return cluster.shut_down(&mut interrupts).await;
    };
    note(&apps_note);
    note(&welcome(master_address, agent_address, &directory, &identities.user));
    warn_about_access(&flags);
    announce(master_address);

    cluster.supervise(&mut interrupts).await
}

fn start_logging(flags: &DevFlags) -> Result<(), Failure> {
    let level = match &flags.log_level {
        Some(level) => Some(level.as_str()),
        None if std::env::var_os("RUST_LOG").is_some() => None,
        None => Some("warn"),
    };
    init_logging(level).map_err(|error| Failure::of(&error))?;
    Ok(())
}

/// Adds the default range of ports, without the ports of the daemons, to `--resources`.
fn with_offered_ports(flags: DevFlags) -> DevFlags {
    // Use the configured ports. The bound ports can differ between runs, and an agent refuses to
    // recover if it has lost a port. For that reason the HTTPS port stays on offer.
    let daemon_ports = [flags.port, flags.agent_port, flags.app_port, flags.router_port];
    DevFlags { resources: Some(with_ports(flags.resources.as_deref(), daemon_ports)), ..flags }
}

fn describe_apps(server: &Server) -> String {
    let app_url = server.url();
    let router_port = server.flags().router_port;
    let https_port = server.flags().router_https_port.unwrap_or_default();
    format!(
        "apps have their API at {app_url} and their routes on ports {router_port} (HTTP) and \
         {https_port} (HTTPS)"
    )
}

fn owners(flags: &DevFlags, directory: &Path) -> Result<Option<Owners>, Failure> {
    if is_rootless() && flags.open {
        let hint = "omit --open; without root, the tasks reach the cluster anyway";
        Err(Failure::new("--open needs root").hint(hint))
    } else if is_rootless() {
        Ok(Some(Owners::of_process()))
    } else if flags.open || flags.tls {
        Ok(None)
    } else {
        dev_owners::under_root(&cgroups_root(directory)).map(Some)
    }
}

fn warn_about_access(flags: &DevFlags) {
    if is_rootless() {
        warn(rootless::WARNING);
    } else if flags.open {
        warn("with --open, every user of this machine and every task can become root");
    }
}

/// The running daemons.
struct DevCluster {
    agent: Daemon<Shutdown>,
    services: Daemon<()>,
    apps: Daemon<()>,
    master: Daemon<()>,
}

impl DevCluster {
    /// Waits until the schedulers and the agent are ready. Returns the agent's address, or `None`
    /// after an interrupt. Stops the master if a daemon cannot start.
    async fn ready(&mut self, interrupts: &mut Interrupts) -> Result<Option<SocketAddr>, Failure> {
        let all_ready = async {
            self.apps.ready().await?;
            self.services.ready().await?;
            self.agent.ready().await
        };
        let started = tokio::select! {
            // Both arms are cancel-safe: cancelling either wait loses neither the agent's address
            // nor a signal.
            address = all_ready => address.map(Some),
            _ = interrupts.next() => Ok(None),
        };

        if started.is_err() {
            self.master.stop(()).await?;
        }
        started
    }

    /// Waits for an interrupt or for a daemon to exit, and then stops the cluster.
    async fn supervise(mut self, interrupts: &mut Interrupts) -> Result<(), Failure> {
        let Self { agent, services, apps, master } = &mut self;
        tokio::select! {
            // All arms are cancel-safe: if `wait()` is cancelled here, a later call still returns
            // the daemon's exit result.
            _ = interrupts.next() => {}
            result = master.wait() => {
                agent.stop(Shutdown::Stop).await?;
                return result;
            }
            (result, ..) = select_all([apps.wait(), services.wait()].map(Box::pin)) => {
                agent.stop(Shutdown::Stop).await?;
                master.stop(()).await?;
                return result;
            }
            result = agent.wait() => {
                master.stop(()).await?;
                return result;
            }
        }

        self.shut_down(interrupts).await
    }

    /// Stops the tasks and all daemons.
    async fn shut_down(mut self, interrupts: &mut Interrupts) -> Result<(), Failure> {
        note("stopping the tasks, the agent and the master; press Ctrl-C again to exit now");
        let graceful_shutdown = async {
            // Stop the schedulers first, so that they do not replace the tasks that the agent ends.
            let schedulers = self.apps.stop(()).await.and(self.services.stop(()).await);
            let agent = self.agent.stop(Shutdown::EndTasksAndLeave).await;
            let master = self.master.stop(()).await;
            schedulers.and(agent).and(master)
        };

        tokio::select! {
            // A second Ctrl-C exits immediately. It deliberately cancels the graceful shutdown.
            outcome = graceful_shutdown => outcome,
            _ = interrupts.next() => {
                warn("tasks may still be running; the next `mezzo dev` recovers them");
                Ok(())
            }
        }
    }
}

/// Handle to a daemon that runs in its own Tokio task. `S` is the message that stops the daemon.
struct Daemon<S> {
    address: oneshot::Receiver<SocketAddr>,
    stop: Option<oneshot::Sender<S>>,
    task: JoinHandle<Result<(), Failure>>,
}

type ReadyCallback = Box<dyn FnOnce(SocketAddr) + Send>;

impl<S> Daemon<S> {
    fn start<F>(run: impl FnOnce(ReadyCallback, oneshot::Receiver<S>) -> F) -> Self
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let (ready, address) = oneshot::channel();
        let (stop, stopped) = oneshot::channel();
        let ready = Box::new(move |address| {
            // Sending fails only when the process is exiting.
            let _ = ready.send(address);
        });
        let task = tokio::spawn(run(ready, stopped));
        Daemon { address, stop: Some(stop), task }
    }

    /// Waits until the daemon is ready and returns its address.
    async fn ready(&mut self) -> Result<SocketAddr, Failure> {
        match (&mut self.address).await {
            Ok(address) => Ok(address),
            Err(_) => {
                self.wait().await?;
                Err(Failure::new("a daemon of `mezzo dev` exited before it was ready"))
            }
        }
    }

    /// Waits for the daemon to exit.
    async fn wait(&mut self) -> Result<(), Failure> {
        match (&mut self.task).await {
            Ok(outcome) => outcome,
            Err(error) => Err(Failure::from_error("a daemon crashed", &error)),
        }
    }

    /// Stops the daemon and waits for it to exit.
    async fn stop(&mut self, message: S) -> Result<(), Failure> {
        if let Some(stop) = self.stop.take() {
            // Ignore the error: sending fails only if the daemon has already exited, and `wait`
            // below returns its exit result.
            let _ = stop.send(message);
        }
        self.wait().await
    }
}

/// Creates the data directory if necessary and returns its absolute path.
fn data_directory(directory: Option<PathBuf>) -> Result<PathBuf, Failure> {
    let default = if is_rootless() { rootless::data_directory() } else { None };
    let directory = directory.or(default).unwrap_or_else(|| "/var/lib/mezzo/dev".into());

    let create = if is_rootless() { rootless::create_private } else { create_owner_writable };
    protected_directory(&directory, create).map_err(|error| {
        Failure::from_error(format!("could not use {}", directory.display()), &error)
            .hint("choose another directory with --data-dir DIR")
    })
}

fn create_missing_key(path: &Path) -> io::Result<()> {
    if path.try_exists()? {
        return Ok(());
    }
    let mut draft = Draft::at(&path.with_extension("new"), 0o600)?;
    // Each UUID has 122 random bits.
    writeln!(draft, "{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple())?;
    draft.commit(path)
}

fn start_master(
    flags: &DevFlags,
    directory: &Path,
    identity: IdentityFlags,
) -> Result<Daemon<()>, Failure> {
    let flags = mezzo_master::Flags { identity, ..master_flags(flags, directory)? };
    Ok(Daemon::start(|ready, stop| async move {
        let stop = async {
            // Ignore the error: dropping the sender is also a request to stop.
            let _: Result<(), _> = stop.await;
        };
        mezzo_master::run(flags, Box::new(Heartbeat::default), ready, Box::pin(stop))
            .await
            .map_err(|error| Failure::of(&error))
    }))
}

fn master_flags(flags: &DevFlags, directory: &Path) -> Result<mezzo_master::Flags, Failure> {
    let mut line: Vec<OsString> = vec![
        "master".into(),
        "--ip=127.0.0.1".into(),
        format!("--port={}", flags.port).into(),
        path_flag("--work-dir=", &directory.join("master")),
        path_flag("--secrets-key=", &directory.join(SECRETS_KEY)),
        "--cluster=dev".into(),
        "--root-submissions".into(),
    ];
    if !is_rootless() {
        line.push("--cluster-network=local".into());
    }

    match MasterFlags::try_parse_from(line) {
        Ok(parsed) => Ok(mezzo_master::Flags { owners: flags.owners.clone(), ..parsed.flags }),
        Err(error) => Err(Failure::from_error("invalid flags for the master", &error)),
    }
}

fn start_agent(
    flags: &DevFlags,
    directory: &Path,
    master: SocketAddr,
    identity: IdentityFlags,
) -> Result<Daemon<Shutdown>, Failure> {
    let flags = mezzo_agent::Flags { identity, ..agent_flags(flags, directory, master)? };
    Ok(Daemon::start(|ready, stop| async move {
        let stop = async { stop.await.unwrap_or(Shutdown::Stop) };
        mezzo_agent::run(flags, Heartbeat::default(), ready, Box::pin(stop))
            .await
            .map_err(|error| Failure::of(&error))
    }))
}

fn agent_flags(
    flags: &DevFlags,
    directory: &Path,
    master: SocketAddr,
) -> Result<mezzo_agent::Flags, Failure> {
    let mut line: Vec<OsString> = vec![
        "agent".into(),
        format!("--master={master}").into(),
        "--ip=127.0.0.1".into(),
        format!("--port={}", flags.agent_port).into(),
        path_flag("--work-dir=", &directory.join("agent")),
        path_flag("--runtime-dir=", &directory.join("run")),
        format!("--cgroups-root={}", cgroups_root(directory)).into(),
        // Let tasks use any host path. A restriction would protect nothing, because a `mezzo dev`
        // cluster lets tasks run as root.
        "--allowed-host-paths=/:idmap".into(),
        "--image-local-dirs=/".into(),
        "--allow-privileged".into(),
        // Docker often blocks forwarding on a developer's machine, but local clients still reach
        // the tasks.
        "--tolerate-broken-networks".into(),
        // Recover the tasks of a previous run that offered fewer ports.
        "--reconfiguration-policy=additive".into(),
    ];

    if let Some(file) = &flags.volume_drivers {
        line.push(path_flag("--volume-drivers=", file));
    }
    if let Some(resources) = &flags.resources {
        line.push(format!("--resources={resources}").into());
    }
    if is_rootless() {
        line.extend(rootless::AGENT_FLAGS.map(OsString::from));
    }

    match AgentFlags::try_parse_from(line) {
        Ok(parsed) => Ok(mezzo_agent::Flags {
            owners: flags.owners.clone(),
            shares_ports: true,
            ..parsed.flags
        }),
        Err(error) => Err(Failure::from_error("invalid flags for the agent", &error)),
    }
}

async fn bind_scheduler(
    flags: &DevFlags,
    master: SocketAddr,
    identity: IdentityFlags,
) -> Result<Server, Failure> {
    // After a crash, the next `mezzo dev` waits until the lease has expired.
    let defaults = SchedulerFlags::try_parse_from(["app-scheduler", "--lease-timeout=2secs"])
        .map_err(|error| Failure::from_error("invalid flags for the app scheduler", &error))?;

    let flags = mezzo_apps::Flags {
        shell: mezzo_scheduler_shell::Flags {
            master: master.to_string(),
            identity,
            owners: flags.owners.clone(),
            ..defaults.flags.shell
        },
        port: flags.app_port,
        mesos_user: default_user()?,
        router_port: flags.router_port,
        router_https_port: Some(flags.router_https_port),
        is_dev: true,
        dev_ports: vec![master.port(), flags.agent_port, flags.service_port],
        ..defaults.flags
    };
    Server::bind(flags, PortChoice::NextFree).await.map_err(|error| Failure::of(&error))
}

fn start_apps(server: Server) -> Daemon<()> {
    Daemon::start(|ready, stop| async move {
        let stop = async { stop.await.unwrap_or(()) };
        server
            .run(Heartbeat::default(), ready, Box::pin(stop))
            .await
            .map_err(|error| Failure::of(&error))
    })
}

async fn start_services(
    flags: &DevFlags,
    master: SocketAddr,
    identity: IdentityFlags,
) -> Result<Daemon<()>, Failure> {
    let defaults = ServiceFlags::try_parse_from(["service-scheduler", "--lease-timeout=2secs"])
        .map_err(|error| Failure::from_error("invalid flags for the service scheduler", &error))?;

    let shell = mezzo_scheduler_shell::Flags {
        master: master.to_string(),
        identity,
        owners: flags.owners.clone(),
        ..defaults.flags.shell
    };
    let flags = mezzo_services::Flags { shell, port: flags.service_port, ..defaults.flags };

    let server = mezzo_services::Server::bind(flags).await.map_err(|error| Failure::of(&error))?;
    Ok(Daemon::start(|ready, stop| async move {
        let stop = async { stop.await.unwrap_or(()) };
        server
            .run(Heartbeat::default(), ready, Box::pin(stop))
            .await
            .map_err(|error| Failure::of(&error))
    }))
}

fn path_flag(name: &str, path: &Path) -> OsString {
    let mut option = OsString::from(name);
    option.push(path);
    option
}

/// Returns the name of the cluster's root cgroup, which contains a hash (FNV-1a) of the data
/// directory's path. Clusters with different directories thus get separate cgroups, and a restarted
/// cluster gets the same name again.
fn cgroups_root(directory: &Path) -> String {
    let hash =
        directory.as_os_str().as_encoded_bytes().iter().fold(0x811c_9dc5_u32, |hash, byte| {
            (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
        });
    format!("mezzo-dev-{hash:08x}")
}

/// Returns the welcome message, with commands to try next.
fn welcome(
    master: SocketAddr,
    agent: SocketAddr,
    directory: &Path,
    user: &IdentityFlags,
) -> String {
    // With `--tls`, the suggested commands need the client's private key. Only root can read that
    // key, so tell the user to run them as root.
    let as_root = if user.tls_key.is_some() && !is_rootless() { ", as root" } else { "" };
    let web = match user.tls_ca {
        Some(_) => "run `mezzo ui` with the variables below".to_owned(),
        None => format!("http://{master}/ui/"),
    };
    let server = if is_rootless() {
        "-- sh -c 'exec python3 -m http.server -b 127.0.0.1 $PORT0'"
    } else {
        "--image nginx -p 80"
    };

    let master_variable = (master.port() != 5050).then(|| ("master", master.to_string()));
    let variables = master_variable.into_iter().chain(user.flag_values());
    let export = variables
        .map(|(name, value)| format!("  export MEZZO_{}='{value}'\n", name.to_uppercase()))
        .collect::<String>();

    format!(
        "a cluster is running on this machine: master {master}, agent {agent}, data in {}\n\
         Web interface: {web}\n\
         Ctrl-C stops the cluster and all its tasks. In another terminal{as_root}:\n\n\
         {export}  \
         mezzo run -- echo hello\n  \
         mezzo app create web --instances 3 --route web.localhost --wait {server}\n  \
         mezzo run --detach --name sleeper -- sleep 1000\n  \
         mezzo ps\n  \
         mezzo logs -f sleeper\n  \
         mezzo kill sleeper\n",
        directory.display()
    )
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[derive(Debug, Parser)]
    struct CommandLine {
        #[command(flatten)]
        dev: DevFlags,
    }

    fn dev(line: &[&str]) -> DevFlags {
        CommandLine::try_parse_from(std::iter::once("dev").chain(line.iter().copied()))
            .expect("valid")
            .dev
    }

    #[test]
    fn daemons_get_directories_and_addresses() {
        let flags = dev(&["--port", "0", "--resources", "cpus:2;mem:512"]);
        let directory = Path::new("/data dir");
        let master = master_flags(&flags, directory).expect("flags");
        assert_eq!((master.port, master.root_submissions), (0, true));
        assert_eq!(master.work_dir, directory.join("master"));
        let address = "127.0.0.1:4711".parse().expect("address");
        let agent = agent_flags(&flags, directory, address).expect("flags");
        assert_eq!((agent.master.as_str(), agent.port), ("127.0.0.1:4711", 5051));
        assert_eq!(agent.work_dir, directory.join("agent"));
        assert_eq!(agent.runtime_dir, directory.join("run"));
        assert_eq!(agent.machine.resources.as_deref(), Some("cpus:2;mem:512"));
    }

    #[test]
    fn tls_refuses_directory_that_other_users_can_change() {
        let temporary = tempfile::tempdir().expect("a directory");
        let parent = temporary.path().canonicalize().expect("exists");
        let directory = parent.join("data");
        fs::create_dir(&directory).expect("creates");
        let is_accepted = |parent_mode: u32, mode: u32| {
            fs::set_permissions(&parent, Permissions::from_mode(parent_mode)).expect("chmod");
            fs::set_permissions(&directory, Permissions::from_mode(mode)).expect("chmod");
            Identities::create(&directory).is_ok()
        };

        assert!(!is_accepted(0o755, 0o1777));
        assert!(!is_accepted(0o755, 0o1775));
        assert!(!is_accepted(0o775, 0o755));
        assert!(!is_accepted(0o777, 0o755));
        assert!(is_accepted(0o1777, 0o755));
    }

    #[test]
    fn cgroup_root_depends_on_directory() {
        let root = cgroups_root(Path::new("/root/.mezzo/dev"));
        assert_eq!(root, cgroups_root(Path::new("/root/.mezzo/dev")));
        assert_ne!(root, cgroups_root(Path::new("/root/.mezzo/dev2")));
        assert_eq!(root.len(), "mezzo-dev-".len() + 8);
    }

    #[test]
    fn welcome_exports_non_default_master() {
        let agent = "127.0.0.1:1".parse().expect("address");
        let welcome_for_port = |port: &str| {
            let master = format!("127.0.0.1:{port}").parse().expect("address");
            welcome(master, agent, Path::new("/d"), &IdentityFlags::default())
        };
        assert!(!welcome_for_port("5050").contains("MEZZO_MASTER"));
        assert!(
            welcome_for_port("6060").contains("export MEZZO_MASTER='127.0.0.1:6060'\n  mezzo run")
        );
    }

    #[tokio::test]
    async fn reports_why_daemon_cannot_start() {
        let mut daemon: Daemon<()> =
            Daemon::start(|_ready, _stop| async { Err(Failure::new("no port")) });
        assert_eq!(daemon.ready().await.expect_err("failed").to_string(), "no port");
    }

    #[tokio::test]
    async fn daemon_receives_stop_message() {
        let (sender, receiver) = oneshot::channel();
        let mut daemon = Daemon::start(|ready, stop| async move {
            ready("127.0.0.1:7".parse().expect("address"));
            sender.send(stop.await).expect("the receiver should exist");
            Ok(())
        });
        assert_eq!(daemon.ready().await.expect("ready").port(), 7);
        daemon.stop("leave").await.expect("no failure");
        assert_eq!(receiver.await.expect("the result should be sent"), Ok("leave"));
    }
}
