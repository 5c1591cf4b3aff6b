//! The router in a process of its own: [`Server`].

use std::fs::{DirBuilder, File};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use mezzo_access::{Identity, protected_directory};
use mezzo_enrollment::{Upkeep, register_expiry};
use mezzo_http_server::{PageFlags, raise_open_files};
use mezzo_router::{AccessLog, Config, Limits};
use mezzo_telemetry::{Heartbeat, Metrics, ServiceManager};
use nix::unistd::gethostname;

use crate::admin::{Admin, remote_address};
use crate::{Daemon, Flags, Locator, RouterError, Settings, Sockets};

/// A router that has bound its ports and loaded its stored routes.
pub struct Server {
    daemon: Daemon,
    admin: Admin,
    upkeep: Option<Upkeep>,
}

impl Server {
    /// Reads the files of `flags`, and binds the ports for which the service manager has passed no
    /// `inherited` socket. Needs a Tokio runtime.
    ///
    /// # Errors
    /// A file is invalid, or a port cannot be bound. Damaged stored routes are no error.
    pub fn bind(
        flags: &Flags,
        inherited: Vec<TcpListener>,
        manager: ServiceManager,
    ) -> Result<Server, RouterError> {
        let identity = Identity::read(&flags.identity)?;
        let upkeep = Upkeep::start(&flags.identity, &identity)?;
        let metrics = Metrics::new();
        register_expiry(&metrics, &identity);

        let admin_address = SocketAddr::new(flags.admin_ip, flags.admin_port);
        let mut sockets = Sockets::new(inherited, manager);
        // After a change of the flags, a socket on the earlier IP address could block its port.
        sockets.retain_inherited(|address| {
            if address.port() == flags.admin_port {
                address == admin_address
            } else {
                address.ip() == flags.ip
            }
        });

        let mut listen = |ip, port, flag| {
            let address = SocketAddr::new(ip, port);
            sockets.listen_at_start(address).map_err(|source| RouterError::Listen {
                address,
                flag,
                source,
            })
        };
        let admin = listen(flags.admin_ip, flags.admin_port, "--admin-port")?;
        let http = flags.http_port.iter().map(|port| listen(flags.ip, *port, "--http-port"));
        let http = http.collect::<Result<_, _>>()?;
        let https = listen(flags.ip, flags.https_port, "--https-port")?;

        let host_name = || gethostname().unwrap_or_default().to_string_lossy().into_owned();
        let name = flags.name.clone().unwrap_or_else(host_name);
        let names = flags.allowed_hosts.iter().chain([&name]).map(String::as_str);
        let pages = PageFlags::default().rules(flags.admin_ip, names);
        let settings = Settings {
            admin_address: remote_address(admin.local_addr().map_err(RouterError::Start)?, &name),
            name,
            is_embedded: false,
            ip: flags.ip,
            http,
            https: Some(https),
            sockets,
            config: Config {
                limits: fit_to_open_files(flags.limits()),
                trusted_proxies: flags.trusted_proxies.clone(),
                threads: flags.threads,
                access_log: flags.access_log.as_deref().map(open_access_log).transpose()?,
                ..Config::default()
            },
            masters: flags.master.clone(),
            identity,
            locator: Locator::Masters(flags.master.clone()),
            work_dir: Some(open_work_dir(&flags.work_dir)?),
            drain_timeout: flags.drain_timeout,
        };

        let daemon = Daemon::new(settings, &metrics)?;
        let admin = Admin::new(admin, pages, daemon.node(), metrics).map_err(RouterError::Start)?;
        Ok(Server { daemon, admin, upkeep })
    }

    /// Returns the address of the health and metrics endpoints.
    pub fn admin_address(&self) -> SocketAddr {
        self.admin.address
    }

    /// Runs the admin port and the watchdog beside [`Daemon::run`], until `shutdown` resolves.
    ///
    /// # Errors
    /// See [`Daemon::run`].
    pub async fn run(
        self,
        mut heartbeat: Heartbeat,
        shutdown: impl Future<Output = ()>,
        closed: impl FnOnce(),
    ) -> Result<(), RouterError> {
        let Server { daemon, admin, upkeep } = self;
        let shutdown = async move {
            tokio::select! {
                () = shutdown => {}
                never = admin.serve() => match never {},
                never = async { loop { heartbeat.due().await } } => never,
            }
            // The files of the identity now belong to the next process.
            drop(upkeep);
        };
        daemon.run(shutdown, closed).await
    }
}

/// Each client needs two descriptors. A third of all descriptors is left to listeners, probes and
/// idle connections.
fn fit_to_open_files(limits: Limits) -> Limits {
    let open_files = raise_open_files();
    let connections = limits.connections.min((open_files / 3).try_into().unwrap_or(usize::MAX));
    if connections < limits.connections {
        tracing::warn!(
            "lowered --max-connections to {connections}, because this process may open only \
             {open_files} files; raise LimitNOFILE or `ulimit -n`"
        );
    }
    Limits { connections, ..limits }
}

fn open_work_dir(path: &Path) -> Result<PathBuf, RouterError> {
    protected_directory(path, |path| DirBuilder::new().recursive(true).mode(0o700).create(path))
        .map_err(|source| RouterError::WorkDir { path: path.to_owned(), source })
}

fn open_access_log(path: &Path) -> Result<AccessLog, RouterError> {
    let log = if path == Path::new("-") {
        AccessLog::new(io::stderr())
    } else {
        File::options().create(true).append(true).mode(0o640).open(path).and_then(AccessLog::new)
    };
    log.map_err(|source| RouterError::AccessLog { path: path.to_owned(), source })
}
