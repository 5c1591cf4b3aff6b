//! The flags that all schedulers have.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use mezzo_access::{AclsFlag, IdentityFlags, acls_flag};
use mezzo_http_server::PageFlags;
use mezzo_types::parse_duration;

use crate::ShellError;

// A doc comment would replace the description of the command.
#[derive(Debug, Clone, clap::Args)]
#[group(id = "scheduler_flags")]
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

    /// Name or address at which clients and other copies reach this copy [default: --ip]
    #[arg(long, value_name = "HOST")]
    pub hostname: Option<String>,

    /// Time after which a standby replaces a leader that does not respond, from 1secs to 1hrs.
    #[arg(long, value_name = "TIME", default_value = "5secs", value_parser = parse_duration)]
    #[arg(help_heading = "Availability")]
    pub lease_timeout: Duration,

    /// Time for which tasks keep running while no copy of the scheduler runs.
    #[arg(long, value_name = "TIME", default_value = "52weeks", value_parser = parse_duration)]
    #[arg(help_heading = "Availability")]
    pub failover_timeout: Duration,

    /// Start no tasks and advance no updates, to remove an app or service that keeps the scheduler
    /// from working. Running tasks keep running, but are not replaced.
    #[arg(long, help_heading = "Availability")]
    pub no_launches: bool,

    /// File with the principals and secrets of API callers, in the format of the master's
    /// --credentials. Certificates signed by --tls-ca are accepted too. With either flag, all
    /// callers must authenticate.
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub http_credentials: Option<PathBuf>,

    /// File with the keys that verify bearer tokens, in the format of the master's --jwt-keys.
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    pub jwt_keys: Option<PathBuf>,

    /// Access control lists; use the same value as for the masters. Without them, every caller may
    /// do everything that the scheduler may do.
    #[arg(long, value_name = "JSON", value_parser = acls_flag, help_heading = "Security")]
    pub acls: Option<AclsFlag>,

    /// Serve the API without authentication, even beyond loopback or with a --credential.
    #[arg(long, help_heading = "Security")]
    pub insecure: bool,

    /// The only users to serve. Set by `mezzo dev`.
    #[arg(skip)]
    pub owners: Option<mezzo_access::Owners>,

    #[command(flatten, next_help_heading = "Security")]
    pub pages: PageFlags,
}

impl Flags {
    /// Returns whether callers must authenticate.
    pub fn authenticates(&self) -> bool {
        self.http_credentials.is_some() || self.jwt_keys.is_some() || self.identity.tls_ca.is_some()
    }

    pub(crate) fn validate(&self) -> Result<(), ShellError> {
        if !self.authenticates() && !self.insecure {
            if !self.ip.is_loopback() {
                return Err(ShellError::NotLoopback(self.ip));
            }
            if self.identity.credential.is_some() || self.identity.token.is_some() {
                return Err(ShellError::SharedCredential);
            }
        }
        if self.ip.is_unspecified() && self.hostname.is_none() {
            return Err(ShellError::NoHostname(self.ip));
        }
        Ok(())
    }

    /// Returns the name or address that this copy announces.
    pub fn host(&self) -> String {
        self.hostname.clone().unwrap_or_else(|| self.ip.to_string())
    }
}
