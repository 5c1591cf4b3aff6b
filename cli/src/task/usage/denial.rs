//! Port and device accesses that were denied to a task.

use mezzo_apps_model::Timestamp;
use mezzo_sdk::v1::agent::denial::What;
use mezzo_sdk::v1::agent::port_denial::Way;
use mezzo_sdk::v1::agent::{Denial, DeviceDenial, PortDenial};
use serde::Serialize;

use crate::output::json;
use crate::output::quantity::age;
use crate::task::usage::figures::Figure;

/// The JSON form of a denial. Fields that do not apply are null.
#[derive(Debug, Serialize)]
pub(crate) struct DenialJson {
    denied_at: Timestamp,
    /// Seconds since 1970.
    #[serde(skip)]
    timestamp: f64,
    /// Process id on the agent's host.
    process: u32,
    command: String,
    /// True if the access was blocked, false if it was only reported.
    enforced: bool,
    /// The denied operation: `bind`, `bind-ephemeral`, `listen`, `open` or `mknod`.
    call: &'static str,
    protocol: Option<String>,
    family: Option<&'static str>,
    /// Port number; null if the kernel had not chosen a port yet.
    port: Option<u32>,
    /// Device type (`c` for character, `b` for block), with the major and minor number.
    device: Option<String>,
    /// Requested access to the device: any of `r` (read), `w` (write) and `m` (mknod).
    access: Option<String>,
}

impl DenialJson {
    /// Converts a denial. Returns `None` for a kind that this version does not know.
    pub(crate) fn new(denial: &Denial) -> Option<Self> {
        let base = DenialJson {
            denied_at: json::time(denial.timestamp),
            timestamp: denial.timestamp,
            process: denial.process,
            command: denial.command.clone(),
            enforced: denial.enforced,
            call: "",
            protocol: None,
            family: None,
            port: None,
            device: None,
            access: None,
        };
        Some(match denial.what.as_ref()? {
            What::Port(port) => base.with_port(port),
            What::Device(device) => base.with_device(device),
        })
    }

    fn with_port(self, denial: &PortDenial) -> Self {
        let protocol = match denial.protocol {
            6 => "tcp".to_owned(),
            17 => "udp".to_owned(),
            other => format!("protocol {other}"),
        };
        DenialJson {
            call: match denial.way() {
                Way::Bind => "bind",
                Way::BindEphemeral => "bind-ephemeral",
                Way::Listen => "listen",
            },
            protocol: Some(protocol),
            // The agent does not record the address family when a task calls `listen` on an unbound
            // socket.
            family: (denial.way() != Way::Listen).then_some(if denial.ipv6 {
                "ipv6"
            } else {
                "ipv4"
            }),
            port: (denial.port != 0).then_some(denial.port),
            ..self
        }
    }

    fn with_device(self, denial: &DeviceDenial) -> Self {
        let kind = if denial.block { 'b' } else { 'c' };
        let access_flags = [(denial.read, 'r'), (denial.write, 'w'), (denial.mknod, 'm')];
        DenialJson {
            call: if denial.mknod { "mknod" } else { "open" },
            device: Some(format!("{kind} {}:{}", denial.major, denial.minor)),
            access: Some(
                access_flags
                    .into_iter()
                    .filter_map(|(is_requested, c)| is_requested.then_some(c))
                    .collect(),
            ),
            ..self
        }
    }

    /// Formats the denial as a line. `now` is in seconds since 1970, by the agent's clock.
    pub(crate) fn line(&self, now: f64) -> Figure {
        let action = match (&self.device, &self.protocol, self.port) {
            (Some(device), ..) => {
                let access = self.access.as_deref().unwrap_or_default();
                format!("{} device {device} ({access})", self.call)
            }
            (None, protocol, port) => {
                let port = port.map_or_else(String::new, |port| format!(" port {port}"));
                let call = match self.call {
                    "bind-ephemeral" => "bind to the kernel-chosen",
                    "listen" => "listen without bind on",
                    call => call,
                };
                let protocol = protocol.as_deref().unwrap_or_default();
                let family = self.family.map_or_else(String::new, |family| format!("/{family}"));
                format!("{call} {protocol}{family}{port}")
            }
        };

        let outcome = match (self.enforced, self.call) {
            (true, "listen") => "incoming connections are dropped",
            (true, _) => "refused",
            (false, _) => "allowed because the policy is not enforced",
        };

        let value = format!(
            "{} ago: {action} by {} (pid {}): {outcome}",
            age(now - self.timestamp),
            self.command,
            self.process
        );
        Figure::new("denied", value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Row;

    fn line(enforced: bool, target: What) -> String {
        let denial = Denial {
            timestamp: 100.0,
            process: 12,
            command: "nginx".to_owned(),
            enforced,
            what: Some(target),
        };
        DenialJson::new(&denial).expect("a refusal").line(107.5).cells().remove(1)
    }

    fn port(way: Way, port: u32) -> What {
        What::Port(PortDenial { way: way.into(), protocol: 6, ipv6: false, port })
    }

    #[test]
    fn formats_denial_as_one_line() {
        for (line, expected) in [
            (
                line(true, port(Way::Bind, 8080)),
                "7s ago: bind tcp/ipv4 port 8080 by nginx (pid 12): refused",
            ),
            (
                line(false, port(Way::BindEphemeral, 40_000)),
                "7s ago: bind to the kernel-chosen tcp/ipv4 port 40000 by nginx (pid 12): \
                 allowed because the policy is not enforced",
            ),
            (
                line(true, port(Way::Listen, 0)),
                "7s ago: listen without bind on tcp by nginx (pid 12): incoming connections \
                 are dropped",
            ),
            (
                line(
                    true,
                    What::Device(DeviceDenial {
                        major: 10,
                        minor: 200,
                        read: true,
                        write: true,
                        ..Default::default()
                    }),
                ),
                "7s ago: open device c 10:200 (rw) by nginx (pid 12): refused",
            ),
        ] {
            assert_eq!(line, expected);
        }
    }
}
