//! Flags of `mezzo marathon`.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use mezzo_access::{AclsFlag, IdentityFlags, acls_flag};
use mezzo_http_server::PageFlags;
use mezzo_types::parse_duration;

use crate::MarathonError;

/// Settings of the app scheduler. All copies must have the same settings, apart from their addresses.
#[derive(Debug, Clone, clap::Args)]
#[group(id = "marathon_flags")]
#[command(next_help_heading = "Network")]
pub struct Flags {
    /// Addresses of the masters, in the format of `--master`.
    #[arg(skip)]
    pub master: String,

    /// The scheduler's own credential and certificates.
    #[arg(skip)]
    pub identity: IdentityFlags,

    /// IP address of the API. Addresses other than loopback need authentication or --insecure.
    #[arg(long, alias = "http_address", default_value = "127.0.0.1")]
    pub ip: IpAddr,

    /// Port of the API; 0 picks a free port.
    #[arg(long, alias = "http_port", default_value_t = 8080)]
    pub port: u16,

    /// Name or address at which clients and other copies reach this copy [default: --ip]
    #[arg(long, value_name = "HOST")]
    pub hostname: Option<String>,

    /// IP address of the HTTP router [default: --ip]
    #[arg(long, value_name = "IP")]
    pub router_ip: Option<IpAddr>,

    /// Port of the HTTP router, which serves the routes of apps; 0 picks a free port.
    #[arg(long, value_name = "PORT", default_value_t = 8088)]
    pub router_port: u16,

    /// Do not start the HTTP router.
    #[arg(long)]
    pub no_router: bool,

    /// Name of the framework. Copies with the same name and principal share their apps.
    #[arg(long, alias = "framework_name", value_name = "NAME", default_value = "marathon")]
    #[arg(help_heading = "Availability")]
    pub framework_name: String,

    /// Time after which a standby replaces a leader that does not respond, from 1secs to 1hrs.
    #[arg(long, value_name = "DURATION", default_value = "5secs", value_parser = parse_duration)]
    #[arg(help_heading = "Availability")]
    pub lease_timeout: Duration,

    /// Time for which apps keep running while no copy of the scheduler runs.
    #[arg(long, value_name = "DURATION", default_value = "52weeks", value_parser = parse_duration)]
    #[arg(help_heading = "Availability")]
    pub failover_timeout: Duration,

    /// Role of apps that name no role.
    #[arg(long, alias = "mesos_role", value_name = "ROLE", default_value = "marathon")]
    #[arg(help_heading = "Apps")]
    pub mesos_role: String,

    /// Let waiting instances evict the tasks of preemptible roles. The masters need --preempt-after.
    #[arg(long, help_heading = "Apps")]
    pub preempt: bool,

    /// User of apps if neither the app nor its image names a user.
    #[arg(long, alias = "mesos_user", value_name = "USER", default_value = "root")]
    #[arg(help_heading = "Apps")]
    pub mesos_user: String,

    /// CNI network of apps that use the mode `container` without a name.
    #[arg(long, alias = "default_network_name", value_name = "NAME", help_heading = "Apps")]
    pub default_network_name: Option<String>,

    /// With `top`, the apps of a new top-level group must use the group's name as their role.
    #[arg(long, alias = "new_group_enforce_role", value_name = "MODE", default_value = "off")]
    #[arg(value_parser = ["off", "top"], help_heading = "Apps")]
    pub new_group_enforce_role: String,

    /// Lowest service port to assign.
    #[arg(long, alias = "local_port_min", value_name = "PORT", default_value_t = 10_000)]
    #[arg(help_heading = "Apps")]
    pub local_port_min: u16,

    /// Highest service port to assign.
    #[arg(long, alias = "local_port_max", value_name = "PORT", default_value_t = 20_000)]
    #[arg(help_heading = "Apps")]
    pub local_port_max: u16,

    /// Maximum number of concurrent deployments.
    #[arg(long, alias = "max_running_deployments", value_name = "COUNT", default_value_t = 100)]
    #[arg(help_heading = "Apps")]
    pub max_running_deployments: usize,

    /// Time after which a task that has not started is replaced. Includes the download of its image.
    #[arg(long, value_name = "DURATION", default_value = "5mins", value_parser = parse_duration)]
    #[arg(help_heading = "Apps")]
    pub task_launch_timeout: Duration,

    /// File with the principals and secrets of API callers, in the format of the master's --credentials.
    /// Certificates signed by --tls-ca are accepted too. With either flag, all callers must authenticate.
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub http_credentials: Option<PathBuf>,

    /// File with the keys that verify bearer tokens, in the format of the master's --jwt-keys.
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub jwt_keys: Option<PathBuf>,

    /// Access control lists; use the same value as for the masters. Without them, every caller may do everything
    /// that the scheduler may do.
    #[arg(long, value_name = "JSON", value_parser = acls_flag, help_heading = "Security")]
    pub acls: Option<AclsFlag>,

    /// Serve the API without authentication, even beyond loopback or with a --credential.
    #[arg(long, help_heading = "Security")]
    pub insecure: bool,

    #[command(flatten, next_help_heading = "Security")]
    pub pages: PageFlags,
}

impl Flags {
    /// Returns whether callers must authenticate.
    pub(crate) fn authenticates(&self) -> bool {
        self.http_credentials.is_some() || self.jwt_keys.is_some() || self.identity.tls_ca.is_some()
    }

    pub(crate) fn validate(&self) -> Result<(), MarathonError> {
        if !self.authenticates() && !self.insecure {
            if !self.ip.is_loopback() {
                return Err(MarathonError::NotLoopback(self.ip));
            }
            if self.identity.credential.is_some() || self.identity.token.is_some() {
                return Err(MarathonError::SharedCredential);
            }
        }
        if self.ip.is_unspecified() && self.hostname.is_none() {
            return Err(MarathonError::NoHostname(self.ip));
        }
        let (min, max) = (self.local_port_min, self.local_port_max);
        if !(1..=max).contains(&min) {
            return Err(MarathonError::ServicePorts { min, max });
        }
        Ok(())
    }

    /// Returns the name or address that this copy announces.
    pub(crate) fn host(&self) -> String {
        self.hostname.clone().unwrap_or_else(|| self.ip.to_string())
    }
}
