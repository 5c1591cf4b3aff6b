//! `--route` for Compose files, and the questions about ports that a translation leaves open.

use mezzo_apps_compose::{RouteRequest, Routing, Translation};
use mezzo_apps_model::api::PREFIX;
use mezzo_apps_model::routing::ProjectRouting;
use mezzo_sdk::v1::master::response::get_agents::Agent;

use crate::app::client::Client;
use crate::app::defaults::Defaults;
use crate::output::failure::{Failure, note};
use crate::output::quantity::has_port;

#[derive(Debug, Default, PartialEq, clap::Args)]
pub(super) struct PublishFlags {
    /// Publish a service at a URL, such as `web=https://shop.example.org`; may be repeated. Later
    /// applies keep the route [default: the service's first TCP port, and a host in the cluster's
    /// wildcard domain]
    #[arg(long, value_name = "SERVICE[:PORT][=URL]", conflicts_with = "no_start")]
    route: Vec<RouteRequest>,

    /// Remove the routes that --route has given a service, or only the route at URL; may be
    /// repeated.
    #[arg(long, value_name = "SERVICE[=URL]", conflicts_with = "no_start")]
    route_rm: Vec<RouteRequest>,

    /// Secret with the certificate chain and the key in PEM, for the https routes of --route
    /// [default: from ACME]
    #[arg(long, value_name = "SECRET", requires = "route")]
    certificate: Option<String>,
}

impl PublishFlags {
    pub(super) fn routing(&self) -> Routing {
        Routing {
            added: self.route.clone(),
            removed: self.route_rm.clone(),
            certificate: self.certificate.clone(),
            ..Routing::default()
        }
    }
}

/// Asks for the routers' ports that the project cannot get, and for its domain.
pub(super) async fn ask_scheduler(
    client: &Client,
    translation: &Translation,
) -> Result<ProjectRouting, Failure> {
    let group = &translation.group;
    let ports = Vec::from_iter(translation.publication.router_ports.iter().map(u16::to_string));
    let mut path = format!("{PREFIX}/router/projects{group}?ports={}", ports.join(","));
    if let Some(role) = Defaults::of(&client.global).role_in(group) {
        path = format!("{path}&role={role}");
    }

    Ok(client.get(&path).await?)
}

/// Notes the agents' ports that the project wants, but cannot get.
pub(super) fn check_agents(agents: &[Agent], translation: &Translation, routing: &mut Routing) {
    for &port in &translation.publication.agent_ports {
        let offers = |agent: &&Agent| has_port(&agent.agent_info.resources, port);
        if !agents.iter().any(|agent| offers(&agent)) {
            routing.unoffered_ports.insert(port);
        }
        if agents.iter().filter(offers).all(|agent| has_port(&agent.allocated_resources, port)) {
            routing.unavailable_ports.insert(port);
        }
    }
}

/// Prints the new routes and the private ports.
pub(super) fn print(translation: &Translation, routing: &Routing) {
    for line in &translation.publication.added_routes {
        note(line);
    }
    if translation.publication.needs_image_ports {
        note("the plan lacks the routes to the ports of EXPOSE, which only the builds reveal");
    }
    if let Some(line) = translation.publication.private_ports_line(routing) {
        note(&line);
    }
}

/// Prints the project's URLs with the routers' ports, which only the scheduler knows.
pub(super) async fn print_urls(client: &Client, translation: &Translation) -> Result<(), Failure> {
    for status in client.statuses(&translation.group).await? {
        for route in &status.routes {
            note(&format!("{} will answer at {}", status.app.id, route.url));
        }
    }
    Ok(())
}
