//! `mezzo domain`.

use hyper::{Method, StatusCode};
use mezzo_apps_model::api::{Domain, ForeignRoute, PREFIX};

use super::client::{Client, RequestError, SchedulerFlag};
use crate::arguments::Global;
use crate::output::failure::{Failure, note, warn};
use crate::output::{self, Row};

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  mezzo domain assign shop.example.org shop
  mezzo domain ls")]
pub(crate) struct DomainArguments {
    #[command(subcommand)]
    command: DomainCommand,

    #[command(flatten)]
    scheduler: SchedulerFlag,
}

#[derive(Debug, clap::Subcommand)]
enum DomainCommand {
    /// Let only a role and its sub-roles add routes in a domain and its subdomains. Existing routes
    /// stay.
    Assign {
        /// Domain, such as shop.example.org.
        domain: String,
        /// Role that gets the domain.
        role: String,
    },
    /// List the assigned domains, with the routes that other roles still have in them.
    #[command(alias = "list")]
    Ls,
    /// End the assignment of a domain. Its routes stay.
    #[command(alias = "remove", alias = "delete")]
    Rm {
        /// Domain, such as shop.example.org.
        domain: String,
    },
}

pub(crate) async fn domain(global: &Global, arguments: DomainArguments) -> Result<(), Failure> {
    let client = Client::for_apps(global, arguments.scheduler).await?;

    match arguments.command {
        DomainCommand::Assign { domain, role } => {
            let path = format!("{}?role={}", path_of(&domain), percent_encoded(&role));
            let assigned: Domain = client.call(Method::PUT, &path, None).await?;
            note(&format!("assigned {} to the role {}", assigned.name, assigned.role));
            for ForeignRoute { host, app } in &assigned.foreign_routes {
                warn(&format!(
                    "{app} has another role, and keeps its route {host}; change or remove that app"
                ));
            }
        }
        DomainCommand::Ls => {
            let domains: Vec<Domain> = client.get(&format!("{PREFIX}/domains")).await?;
            output::print(global.output, &domains)?;
        }
        DomainCommand::Rm { domain } => {
            match client.call(Method::DELETE, &path_of(&domain), None).await {
                Ok(()) => note(&format!("{domain} is no longer assigned to a role")),
                Err(error @ RequestError::Refused(StatusCode::NOT_FOUND, _)) => {
                    return Err(Failure::from(error).hint("`mezzo domain ls` lists the domains"));
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    Ok(())
}

fn path_of(domain: &str) -> String {
    format!("{PREFIX}/domains/{}", percent_encoded(domain))
}

/// Leaves common characters as they are, so that the audit log stays readable.
pub(super) fn percent_encoded(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._/".contains(&byte) {
            encoded.push(byte.into());
        } else {
            encoded.push_str(&format!("%{byte:02X}"));
        }
    }
    encoded
}

impl Row for Domain {
    const HEADINGS: &'static [&'static str] = &["DOMAIN", "ROLE", "FOREIGN ROUTES"];

    fn cells(&self) -> Vec<String> {
        let routes =
            self.foreign_routes.iter().map(|route| format!("{} ({})", route.host, route.app));
        let routes = Vec::from_iter(routes).join(", ");
        let routes = if routes.is_empty() { "-".to_owned() } else { routes };
        vec![self.name.clone(), self.role.clone(), routes]
    }
}
