//! The inputs that decide which ports are published, and the outcome.
//!
//! A first translation finds the questions to the cluster. Until they are answered, all ports count
//! as available.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use mezzo_apps_model::routing::ProjectRouting;
use mezzo_apps_model::{PathId, Protocol};

use crate::RouteRequest;
use crate::project::ComposeProject;
use crate::report::Report;

/// The usual ports of web servers. They only choose the example in a message.
const WEB_PORTS: [u16; 5] = [80, 443, 3000, 8000, 8080];

/// The user's flags about routes, and the cluster's answers to a [`Publication`].
#[derive(Clone, Default)]
pub struct Routing {
    /// The values of `--route`.
    pub added: Vec<RouteRequest>,
    /// The values of `--route-rm`.
    pub removed: Vec<RouteRequest>,
    /// The secret with the certificate of the added routes.
    pub certificate: Option<String>,
    pub project: ProjectRouting,
    /// The wanted ports that no agent has.
    pub unoffered_ports: BTreeSet<u16>,
    /// The wanted ports that are free on no agent.
    pub unavailable_ports: BTreeSet<u16>,
    /// The TCP ports of each service's image; `None` if they are unknown.
    pub image_ports: Option<BTreeMap<PathId, Vec<u16>>>,
}

/// The ports that a file wants, and those that it gets.
#[derive(Default)]
pub struct Publication {
    /// The routers' ports that the services want, and do not have yet.
    pub router_ports: BTreeSet<u16>,
    /// The agents' ports that the services want.
    pub agent_ports: BTreeSet<u16>,
    /// True if a route is left out until [`Routing::image_ports`] are known.
    pub needs_image_ports: bool,
    /// A sentence about each route of `--route`, and each newly opened port of the routers.
    pub added_routes: Vec<String>,
    pub(crate) private_ports: Vec<PrivatePort>,
}

/// An item of `ports` that only other services can reach.
#[derive(PartialEq)]
pub(crate) struct PrivatePort {
    pub service: String,
    pub first: u16,
    pub last: u16,
    pub protocol: Protocol,
    /// True if the service has a route to another port.
    pub has_route: bool,
}

impl Routing {
    /// Reports the flags that name no active service.
    pub(crate) fn check_services(&self, project: &ComposeProject<'_>, report: &Report) {
        for (flag, requests) in [("--route", &self.added), ("--route-rm", &self.removed)] {
            for RouteRequest { service, .. } in requests {
                if !project.services.contains_key(service) {
                    let names = Vec::from_iter(project.services.keys().map(String::as_str));
                    report.error(
                        &format!("{flag} {service}"),
                        format!("names no active service; choose from {}", names.join(", ")),
                    );
                }
            }
        }
    }
}

impl Publication {
    /// Returns the line that lists the private ports, if there are any.
    pub fn private_ports_line(&self, routing: &Routing) -> Option<String> {
        if self.private_ports.is_empty() {
            return None;
        }

        let list = Vec::from_iter(self.private_ports.iter().map(PrivatePort::to_string)).join(", ");
        Some(format!("private: {list}; {}", self.remedy(routing)))
    }

    fn remedy(&self, routing: &Routing) -> String {
        if self.private_ports.iter().all(|port| port.protocol == Protocol::Udp) {
            return "UDP needs a published port that an agent offers, by default 31000 to 32000"
                .to_owned();
        }

        let is_web =
            |port: &&PrivatePort| port.protocol == Protocol::Tcp && WEB_PORTS.contains(&port.first);
        let url = if routing.project.domain.is_some() { "" } else { "=https://HOST" };
        let example = match self.private_ports.iter().find(is_web) {
            Some(port) if port.has_route => format!("{}:{}=https://HOST", port.service, port.first),
            Some(port) => format!("{}{url}", port.service),
            None => format!("SERVICE{url}"),
        };
        format!("publish a service with --route {example}")
    }
}

impl fmt::Display for PrivatePort {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.service, self.first)?;
        if self.last != self.first {
            write!(formatter, "-{}", self.last)?;
        }
        if self.protocol == Protocol::Udp {
            formatter.write_str("/udp")?;
        }
        Ok(())
    }
}
