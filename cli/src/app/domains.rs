//! `mezzo domain`.

use hyper::{Method, StatusCode};
use mezzo_apps_model::api::{ClaimStatus, Domain, ForeignRoute, PREFIX};

use super::client::{Client, RequestError, SchedulerFlag};
use super::show;
use crate::arguments::Global;
use crate::output::failure::{Failure, note, warn};
use crate::output::{self, Row};

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  mezzo domain assign shop.example.org shop
  mezzo domain assign :5432 shop
  mezzo domain ls
  mezzo domain claims
  mezzo domain free old.example.org")]
pub(crate) struct DomainArguments {
    #[command(subcommand)]
    command: DomainCommand,

    #[command(flatten)]
    scheduler: SchedulerFlag,
}

#[derive(Debug, clap::Subcommand)]
enum DomainCommand {
    /// Let only a role and its sub-roles add routes for a TCP port, or in a domain and its
    /// subdomains. Existing routes stay.
    Assign {
        /// Domain such as shop.example.org, or TCP port such as :5432.
        #[arg(value_parser = parse_name)]
        name: String,
        /// Role that gets the domain or port.
        role: String,
        /// Confirm that other roles cannot bring back their routes after a removal.
        #[arg(long)]
        force: bool,
    },
    /// List the assigned domains and ports, with the routes that other roles still have there.
    #[command(alias = "list")]
    Ls,
    /// End the assignment of a domain or TCP port. Its routes stay.
    #[command(alias = "remove", alias = "delete")]
    Rm {
        /// Domain such as shop.example.org, or TCP port such as :5432.
        #[arg(value_parser = parse_name)]
        name: String,
        /// Confirm that routes which need this assignment cannot return after a removal.
        #[arg(long)]
        force: bool,
    },
    /// List the hosts and TCP ports that roles own: those of their routes, and of the routes that
    /// they removed in the last seven days.
    Claims,
    /// End a role's claim to a host or TCP port, so that other roles can use it at once.
    Free {
        /// Host such as shop.example.org, or TCP port such as :5432.
        #[arg(value_parser = parse_name)]
        name: String,
        /// Remove the routes that still use the host or port. Their clients then fail.
        #[arg(long)]
        force: bool,
    },
}

/// Accepts a port also as `mezzo routes` prints it, and as a number, which would otherwise pass as
/// a host name. The scheduler checks the result.
fn parse_name(text: &str) -> Result<String, String> {
    let name = text.strip_prefix("tcp://").unwrap_or(text);
    if name.contains('/') {
        return Err("must have no scheme and no path, because a host has one owner".to_owned());
    }
    Ok(name.parse::<u32>().map_or_else(|_| name.to_owned(), |port| format!(":{port}")))
}

pub(crate) async fn domain(global: &Global, arguments: DomainArguments) -> Result<(), Failure> {
    let client = Client::for_apps(global, arguments.scheduler).await?;

    match arguments.command {
        DomainCommand::Assign { name, role, force } => {
            let path =
                format!("{}&role={}", path_of("domains", &name, force), percent_encoded(&role));
            let assigned: Domain =
                client.call(Method::PUT, &path, None).await.map_err(change_failure)?;
            note(&format!("assigned {} to the role {}", assigned.name, assigned.role));
            for ForeignRoute { host, app } in &assigned.foreign_routes {
                warn(&format!(
                    "{app} has another role, and keeps its route {host}; `mezzo domain free {host} --force` removes the route"
                ));
            }
        }
        DomainCommand::Ls => {
            let domains: Vec<Domain> = client.get(&format!("{PREFIX}/domains")).await?;
            show::print(&client, &domains, &output::table(&domains))?;
        }
        DomainCommand::Rm { name, force } => {
            delete(&client, &path_of("domains", &name, force)).await?;
            note(&format!("{name} is no longer assigned to a role"));
        }
        DomainCommand::Claims => {
            let claims: Vec<ClaimStatus> = client.get(&format!("{PREFIX}/claims")).await?;
            show::print(&client, &claims, &output::table(&claims))?;
        }
        DomainCommand::Free { name, force } => {
            delete(&client, &path_of("claims", &name, force)).await?;
            note(&format!("freed {name}"));
        }
    }

    Ok(())
}

async fn delete(client: &Client, path: &str) -> Result<(), Failure> {
    client.call(Method::DELETE, path, None).await.map_err(|error| match error {
        RequestError::Refused(StatusCode::NOT_FOUND, _) => Failure::from(error).hint(
            "`mezzo domain ls` lists the names for `rm`, and `mezzo domain claims` those for `free`",
        ),
        _ => change_failure(error),
    })
}

fn change_failure(error: RequestError) -> Failure {
    match error {
        RequestError::Refused(StatusCode::FORBIDDEN, _) => Failure::from(error)
            .hint("only administrators can change who owns a domain, host or port"),
        _ => error.into(),
    }
}

fn path_of(collection: &str, name: &str, force: bool) -> String {
    format!("{PREFIX}/{collection}/{}?force={force}", percent_encoded(name))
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

impl Row for ClaimStatus {
    const HEADINGS: &'static [&'static str] = &["NAME", "ROLE", "APPS", "EXPIRES"];

    fn cells(&self) -> Vec<String> {
        let apps = Vec::from_iter(self.apps.iter().map(ToString::to_string)).join(", ");
        let apps = if apps.is_empty() { "-".to_owned() } else { apps };
        let expiry = self.expires_at.map_or_else(|| "-".to_owned(), |time| time.to_string());
        vec![self.name.clone(), self.role.clone(), apps, expiry]
    }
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
