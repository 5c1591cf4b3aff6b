//! Flags of `mezzo router`.

use std::net::IpAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use mezzo_access::IdentityFlags;
use mezzo_router::Limits;
use mezzo_types::{parse_positive_duration, parse_size};

/// The default of `--work-dir`.
pub const DEFAULT_WORK_DIR: &str = "/var/lib/mezzo-router";

/// The default of `--admin-port`.
pub const DEFAULT_ADMIN_PORT: u16 = 8089;

// A doc comment would replace the description of the command.
#[derive(Debug, Clone, clap::Args)]
#[group(id = "router_flags")]
#[command(next_help_heading = "Network")]
pub struct Flags {
    /// Addresses of the masters, in the format of `--master`.
    #[arg(skip)]
    pub master: String,

    /// The router's own credential and certificates.
    #[arg(skip)]
    pub identity: IdentityFlags,

    /// IP address on which the router serves routes; `::` includes IPv4.
    #[arg(long, default_value = "0.0.0.0")]
    pub ip: IpAddr,

    /// Ports for HTTP; 0 picks a free port.
    #[arg(long, value_name = "PORT,…", value_delimiter = ',', default_value = "80")]
    pub http_port: Vec<u16>,

    /// Port for HTTPS; 0 picks a free port.
    #[arg(long, value_name = "PORT", default_value_t = 443)]
    pub https_port: u16,

    /// Name or address at which clients reach this router, for `mezzo routes` [default: the
    /// machine's host name]
    #[arg(long, value_name = "HOST")]
    pub name: Option<String>,

    /// Addresses or networks of load balancers. Their X-Forwarded headers are kept, and they may
    /// use all connections.
    #[arg(long, value_name = "CIDR,…", value_delimiter = ',', value_parser = parse_network)]
    pub trusted_proxies: Vec<IpNet>,

    /// Directory for the last routes and certificates, from which the router starts.
    #[arg(long, value_name = "DIR", default_value = DEFAULT_WORK_DIR)]
    #[arg(help_heading = "Availability")]
    pub work_dir: PathBuf,

    /// Time for which open requests and connections may continue after SIGTERM.
    #[arg(long, value_name = "TIME", default_value = "5mins", value_parser = parse_positive_duration)]
    #[arg(help_heading = "Availability")]
    pub drain_timeout: Duration,

    /// Time without contact to the app scheduler after which the router probes all instances. Use
    /// 3/5 of the scheduler's --lease-timeout.
    #[arg(long, value_name = "TIME", default_value = "3secs", value_parser = parse_positive_duration)]
    #[arg(help_heading = "Availability")]
    pub stale_after: Duration,

    /// Maximum number of client connections on all ports together, and of requests in progress.
    #[arg(long, value_name = "COUNT", default_value = "16384", help_heading = "Limits")]
    pub max_connections: NonZeroUsize,

    /// Maximum size of the headers of a request or response, from 8KB to 512KB.
    #[arg(long, value_name = "SIZE", default_value = "64KB", value_parser = parse_header_size)]
    #[arg(help_heading = "Limits")]
    pub max_header_size: usize,

    /// Maximum number of concurrent requests on an HTTP/2 connection.
    #[arg(long, value_name = "COUNT", default_value = "128", help_heading = "Limits")]
    pub max_streams: NonZeroU32,

    /// Time for a client's TLS handshake.
    #[arg(long, value_name = "TIME", default_value = "10secs", value_parser = parse_positive_duration)]
    #[arg(help_heading = "Limits")]
    pub handshake_timeout: Duration,

    /// Time for a client to send the headers of its next request. Must exceed a load balancer's
    /// keep-alive timeout.
    #[arg(long, value_name = "TIME", default_value = "60secs", value_parser = parse_positive_duration)]
    #[arg(help_heading = "Limits")]
    pub header_timeout: Duration,

    /// Time for an app to begin its response, unless the route has a timeout.
    #[arg(long, value_name = "TIME", default_value = "60secs", value_parser = parse_positive_duration)]
    #[arg(help_heading = "Limits")]
    pub response_timeout: Duration,

    /// Time without traffic after which a response or a WebSocket is aborted.
    #[arg(long, value_name = "TIME", default_value = "5mins", value_parser = parse_positive_duration)]
    #[arg(help_heading = "Limits")]
    pub idle_timeout: Duration,

    /// Number of threads that serve clients [default: the number of CPUs]
    #[arg(long, value_name = "COUNT", help_heading = "Limits")]
    pub threads: Option<NonZeroUsize>,

    /// IP address for /health and /metrics/prometheus, which need no authentication.
    #[arg(long, value_name = "IP", default_value = "127.0.0.1", help_heading = "Monitoring")]
    pub admin_ip: IpAddr,

    /// Port for /health and /metrics/prometheus; 0 picks a free port.
    #[arg(long, value_name = "PORT", default_value_t = DEFAULT_ADMIN_PORT, help_heading = "Monitoring")]
    pub admin_port: u16,

    /// Host names that the admin port accepts, besides IP addresses, --name and the machine's
    /// names.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', help_heading = "Monitoring")]
    pub allowed_hosts: Vec<String>,

    /// File to which the router appends a line of JSON for each request; `-` for stderr.
    #[arg(long, value_name = "FILE", help_heading = "Monitoring")]
    pub access_log: Option<PathBuf>,
}

impl Flags {
    pub(crate) fn limits(&self) -> Limits {
        Limits {
            connections: self.max_connections.get(),
            header_bytes: self.max_header_size,
            streams: self.max_streams.get(),
            handshake: self.handshake_timeout,
            head: self.header_timeout,
            response: self.response_timeout,
            idle: self.idle_timeout,
            table_age: Some(self.stale_after),
        }
    }
}

fn parse_network(text: &str) -> Result<IpNet, String> {
    let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    network.map_err(|_| "must be an IP address, or a network such as 10.0.0.0/24".to_owned())
}

fn parse_header_size(text: &str) -> Result<usize, String> {
    let bytes = parse_size(text).map_err(|error| error.to_string())?;
    if !(8 << 10..=512 << 10).contains(&bytes) {
        return Err("must be between 8KB and 512KB".to_owned());
    }
    Ok(bytes as usize)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: Flags,
    }

    #[test]
    fn has_the_default_limits_of_the_embedded_router() {
        let limits = Limits { table_age: None, ..Line::parse_from(["router"]).flags.limits() };
        assert_eq!(format!("{limits:?}"), format!("{:?}", Limits::default()));
    }

    #[test]
    fn rejects_limits_that_would_fail_every_request() {
        for flag in ["--max-connections=0", "--response-timeout=0s", "--max-header-size=1KB"] {
            assert!(Line::try_parse_from(["router", flag]).is_err(), "{flag}");
        }
    }
}
