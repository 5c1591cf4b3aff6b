//! This machine's router, and its public ports.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};

use serde::{Deserialize, Serialize};

use crate::output::failure::Failure;

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// A machine's router, which is separate from the app scheduler.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RouterMode {
    Separate(Ports),
    Off,
}

impl RouterMode {
    /// Replaces the address `old`. A router on any other address stays there.
    pub(super) fn moved(self, old: IpAddr, new: IpAddr) -> Self {
        match self {
            Self::Separate(ports) if ports.ip == old => Self::Separate(Ports { ip: new, ..ports }),
            _ => self,
        }
    }
}

/// The public address and ports of a separate router.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ports {
    ip: IpAddr,
    http: u16,
    https: u16,
    /// A second HTTP port, which no command sets any more.
    former_http: Option<u16>,
}

impl Ports {
    /// Returns the names and values of the router's flags.
    pub(super) fn flag_values(self) -> Vec<(&'static str, String)> {
        let http = match self.former_http {
            Some(former) if former != self.http => format!("{},{former}", self.http),
            _ => self.http.to_string(),
        };
        vec![
            ("ip", self.ip.to_string()),
            ("http_port", http),
            ("https_port", self.https.to_string()),
        ]
    }

    fn check_free(self) -> Result<(), Failure> {
        // The first socket stays open, so that equal ports fail too.
        let _http = self.bind(self.http, "--http-port")?;
        self.bind(self.https, "--https-port").map(drop)
    }

    fn bind(self, port: u16, flag: &str) -> Result<TcpListener, Failure> {
        let address = SocketAddr::new(self.ip, port);
        TcpListener::bind(address).map_err(|error| {
            let hint = match error.kind() {
                io::ErrorKind::AddrInUse => format!(
                    "stop the program that `ss -ltnp sport = {port}` shows, or choose another \
                     {flag}; a new master also accepts --no-router"
                ),
                io::ErrorKind::PermissionDenied => {
                    format!("run this command as root, or choose a {flag} above 1023")
                }
                _ => "pass an address of this machine as --router-ip".to_owned(),
            };
            Failure::from_error(format!("the router cannot listen at {address}"), &error).hint(hint)
        })
    }
}

#[derive(Debug, Default, PartialEq, clap::Args)]
pub(super) struct PortFlags {
    /// IP address of the router; 0.0.0.0 stands for all addresses [default: the address of the
    /// other daemons]
    #[arg(long, value_name = "IP")]
    router_ip: Option<IpAddr>,

    /// HTTP port of the router [default: 80]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    http_port: Option<u16>,

    /// HTTPS port of the router [default: 443]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    https_port: Option<u16>,
}

impl PortFlags {
    /// Chooses the ports of a new router, and checks that they are free.
    pub(super) fn choose(&self, ip: IpAddr) -> Result<Ports, Failure> {
        let defaults = Ports { ip, http: HTTP_PORT, https: HTTPS_PORT, former_http: None };
        let ports = self.apply_to(defaults);
        ports.check_free()?;
        Ok(ports)
    }

    /// Refuses flags that the command would have to ignore, because it sets up no new router.
    pub(super) fn check_unchanged(&self, mode: RouterMode) -> Result<(), Failure> {
        match mode {
            _ if *self == Self::default() => Ok(()),
            RouterMode::Separate(ports) if self.apply_to(ports) == ports => Ok(()),
            RouterMode::Separate(_) => {
                Err(Failure::new("this machine's router was set up with another address or port")
                    .hint("change it in /etc/default/mezzo-router, or with --foreground in router.env"))
            }
            RouterMode::Off => Err(Failure::new(
                "--router-ip, --http-port and --https-port need a router, but this command starts none",
            )
            .hint("use a token for a router, or `mezzo cluster add-router` on a master")),
        }
    }

    fn apply_to(&self, ports: Ports) -> Ports {
        Ports {
            ip: self.router_ip.unwrap_or(ports.ip),
            http: self.http_port.unwrap_or(ports.http),
            https: self.https_port.unwrap_or(ports.https),
            ..ports
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_busy_port() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let busy = listener.local_addr().unwrap();
        let flags =
            PortFlags { router_ip: None, http_port: Some(busy.port()), https_port: Some(0) };
        let failure = format!("{:?}", flags.choose(busy.ip()).unwrap_err());
        assert!(failure.contains("another --http-port"), "{failure}");
    }

    #[test]
    fn keeps_the_second_http_port_of_a_stored_router() {
        let stored = r#"{"ip":"10.0.0.1","http":80,"https":443,"former_http":8088}"#;
        let ports: Ports = serde_json::from_str(stored).unwrap();
        assert!(ports.flag_values().contains(&("http_port", "80,8088".to_owned())));
    }
}
