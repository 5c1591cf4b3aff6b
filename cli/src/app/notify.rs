//! `mezzo notify`.

use std::path::{Path, PathBuf};

use hyper::{Method, StatusCode};
use mezzo_access::SchedulerKind;
use mezzo_apps_notifications::TargetId;
use mezzo_apps_notifications::api::{
    DeliveryStatus, NETWORKS_PATH, NewTarget, Selection, TARGETS_PATH, TargetStatus,
};
use mezzo_journal::Timestamp;
use mezzo_types::top_level_role;
use serde::Serialize;
use serde_json::json;

use super::client::{Client, RequestError, SchedulerFlag};
use super::domains::percent_encoded;
use super::secret::input;
use crate::arguments::Global;
use crate::client::scheduler;
use crate::output::failure::{Failure, note};
use crate::output::quantity::age;
use crate::output::{self, Row};

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  mezzo notify add chat --on failures < url.txt
  mezzo notify test chat
  mezzo notify add ops --cluster --heartbeat monitor-url.txt < url.txt
  mezzo notify allow 10.0.3.7")]
pub(crate) struct NotifyArguments {
    #[command(subcommand)]
    command: NotifyCommand,

    #[command(flatten)]
    scheduler: SchedulerFlag,
}

#[derive(Debug, clap::Subcommand)]
enum NotifyCommand {
    /// Add a target. The webhook's URL comes from stdin, or from a hidden prompt on a terminal.
    Add(AddArguments),
    /// List the targets with their last delivery and failure. URLs are never shown.
    #[command(alias = "list")]
    Ls,
    /// Send a sample message, and wait for the receiver's answer.
    Test(TargetFlags),
    /// Remove a target.
    #[command(alias = "remove", alias = "delete")]
    Rm(TargetFlags),
    /// Let the targets of all roles use a private address or network. Needs an administrator.
    Allow {
        /// Address such as 10.0.3.7, or network such as 10.0.3.0/24 [default: list the allowed
        /// networks]
        network: Option<String>,
    },
    /// Undo `allow`. The targets in that network then fail.
    Disallow {
        /// Network that `mezzo notify allow` lists.
        network: String,
    },
}

#[derive(Debug, clap::Args)]
struct TargetFlags {
    /// Name of the target, such as chat.
    name: String,
    /// Top-level role whose events the target gets [default: the context's role, or else
    /// --cluster]
    #[arg(long)]
    role: Option<String>,
    /// Select a target for the cluster and all roles. Needs an administrator.
    #[arg(long, conflicts_with = "role")]
    cluster: bool,
}

#[derive(Debug, clap::Args)]
struct AddArguments {
    #[command(flatten)]
    target: TargetFlags,
    /// Events to send.
    #[arg(long, value_name = "EVENTS", default_value = "failures")]
    on: Events,
    /// URL of an outside monitor to call every minute, or a file with that URL.
    #[arg(long, value_name = "URL|FILE")]
    heartbeat: Option<String>,
    /// File with the JSON to send, such as {"content": "{{ text }}"}.
    #[arg(long, value_name = "FILE")]
    template: Option<PathBuf>,
    /// Replace a target with this name. The new URL gets the undelivered events.
    #[arg(long)]
    force: bool,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Events {
    /// Problems and their ends.
    Failures,
    /// Also releases, other changes and successful plans.
    All,
}

impl TargetFlags {
    /// An administrator's context has no role, and its user wants to hear of all teams.
    fn id(&self, context_role: Option<&str>) -> Result<TargetId, Failure> {
        let role = self.role.as_deref().or(context_role.map(top_level_role));
        let owner = if self.cluster { None } else { role };
        TargetId::new(owner, &self.name).map_err(|error| Failure::of(&error))
    }
}

/// Returns the targets whose URLs `user` has entered.
pub(crate) async fn targets_added_by(
    global: &Global,
    user: &str,
) -> Result<Vec<TargetId>, Failure> {
    let frameworks = global.connect().await?.frameworks().await?;
    let all: Vec<TargetStatus> =
        scheduler::list(global, &frameworks, SchedulerKind::APPS, TARGETS_PATH).await?;

    let own = all.iter().filter(|target| target.author.as_deref() == Some(user));
    Ok(own.filter_map(|target| TargetId::new(target.role.as_deref(), &target.name).ok()).collect())
}

pub(crate) async fn notify(global: &Global, arguments: NotifyArguments) -> Result<(), Failure> {
    let client = &Client::for_apps(global, arguments.scheduler).await?;

    match arguments.command {
        NotifyCommand::Add(arguments) => add(client, arguments).await?,
        NotifyCommand::Ls => {
            let targets: Vec<TargetStatus> = client.get(TARGETS_PATH).await.map_err(failure)?;
            output::print(global.output, &Vec::from_iter(targets.into_iter().map(TargetRow::new)))?;
        }
        NotifyCommand::Test(target) => {
            let id = target.id(client.global.default_role.as_deref())?;
            change(client, Method::POST, &target_path(&id, "/test")).await?;
            note(&format!("{id} has accepted a sample message"));
        }
        NotifyCommand::Rm(target) => {
            let id = target.id(client.global.default_role.as_deref())?;
            change(client, Method::DELETE, &target_path(&id, "")).await?;
            note(&format!("removed {id}"));
        }
        NotifyCommand::Allow { network: None } => {
            let networks: Vec<String> = client.get(NETWORKS_PATH).await.map_err(failure)?;
            let rows = networks.into_iter().map(|network| NetworkRow { network });
            output::print(global.output, &Vec::from_iter(rows))?;
        }
        NotifyCommand::Allow { network: Some(network) } => {
            change(client, Method::PUT, &network_path(&network)).await?;
            note(&format!("the targets of all roles may now use {network}"));
        }
        NotifyCommand::Disallow { network } => {
            change(client, Method::DELETE, &network_path(&network)).await?;
            note(&format!("removed {network} from the allowed networks"));
        }
    }

    Ok(())
}

async fn add(client: &Client, arguments: AddArguments) -> Result<(), Failure> {
    let AddArguments { target, on, heartbeat, template, force } = arguments;
    let id = target.id(client.global.default_role.as_deref())?;

    let on = match on {
        Events::Failures => Selection::Failures,
        Events::All => Selection::All,
    };
    let heartbeat = match heartbeat {
        Some(path) if !path.contains("://") => Some(read_file("--heartbeat", path.as_ref())?),
        url => url,
    };
    let template = template.map(|path| read_file("--template", &path)).transpose()?;
    let url = String::from_utf8(input::read("URL of the webhook", false).await?)
        .map_err(|_| Failure::new("invalid URL: must be text in UTF-8"))?;

    let path = format!("{}&force={force}", target_path(&id, ""));
    let body = json!(NewTarget { url, on, heartbeat, template });
    let added: TargetStatus =
        client.call(Method::POST, &path, Some(body)).await.map_err(failure)?;
    if let Some(problem) = added.problem {
        return Err(Failure::new(problem).hint("`mezzo notify ls` shows when the problem ends"));
    }

    note(&format!("added {id}; `{}` sends a sample", added.test_command()));
    Ok(())
}

/// The failure omits the path, which may be a mistyped URL.
fn read_file(flag: &str, path: &Path) -> Result<String, Failure> {
    std::fs::read_to_string(path)
        .map_err(|error| Failure::from_error(format!("could not read the file of {flag}"), &error))
}

async fn change(client: &Client, method: Method, path: &str) -> Result<(), Failure> {
    client.call(method, path, None).await.map_err(failure)
}

fn failure(error: RequestError) -> Failure {
    match error {
        RequestError::Refused(StatusCode::NOT_FOUND, _) => Failure::from(error)
            .hint("`mezzo notify ls` lists the targets; --role or --cluster selects their owner"),
        RequestError::Refused(StatusCode::FORBIDDEN, _) => Failure::from(error).hint(
            "--role selects one of your roles; the cluster's targets and `allow` need an administrator",
        ),
        _ => error.into(),
    }
}

fn target_path(id: &TargetId, suffix: &str) -> String {
    let path = format!("{TARGETS_PATH}/{}{suffix}", id.name());
    match id.role() {
        Some(role) => format!("{path}?role={}", percent_encoded(role)),
        None => format!("{path}?cluster=true"),
    }
}

fn network_path(network: &str) -> String {
    format!("{NETWORKS_PATH}?network={}", percent_encoded(network))
}

#[derive(Serialize)]
struct TargetRow {
    name: String,
    role: Option<String>,
    on: Selection,
    author: Option<String>,
    has_heartbeat: bool,
    last_delivery_at: Option<Timestamp>,
    last_heartbeat_at: Option<Timestamp>,
    failure: Option<String>,
}

impl TargetRow {
    fn new(status: TargetStatus) -> Self {
        let TargetStatus { name, role, on, author, messages, heartbeat, problem, .. } = status;
        let reason = |status: &DeliveryStatus| Some(status.failure.as_ref()?.reason.clone());
        let failure = problem
            .or_else(|| reason(&messages))
            .or_else(|| Some(format!("heartbeat: {}", reason(heartbeat.as_ref()?)?)));

        Self {
            name,
            role,
            on,
            author,
            has_heartbeat: heartbeat.is_some(),
            last_delivery_at: messages.last_success,
            last_heartbeat_at: heartbeat.and_then(|status| status.last_success),
            failure,
        }
    }
}

impl Row for TargetRow {
    const HEADINGS: &'static [&'static str] =
        &["NAME", "ROLE", "ON", "AUTHOR", "LAST DELIVERY", "LAST HEARTBEAT", "FAILURE"];
    const OPTIONAL_HEADINGS: &'static [&'static str] = &["AUTHOR", "LAST HEARTBEAT", "FAILURE"];

    fn cells(&self) -> Vec<String> {
        let on = match self.on {
            Selection::Failures => "failures",
            Selection::All => "all",
        };
        vec![
            self.name.clone(),
            self.role.as_deref().unwrap_or("(cluster)").to_owned(),
            on.to_owned(),
            self.author.clone().unwrap_or_default(),
            ago(self.last_delivery_at),
            if self.has_heartbeat { ago(self.last_heartbeat_at) } else { String::new() },
            self.failure.clone().unwrap_or_default(),
        ]
    }
}

fn ago(time: Option<Timestamp>) -> String {
    let Some(time) = time else { return "-".to_owned() };
    format!("{} ago", age(Timestamp::now().duration_since(time).as_secs_f64()))
}

#[derive(Serialize)]
struct NetworkRow {
    network: String,
}

impl Row for NetworkRow {
    const HEADINGS: &'static [&'static str] = &["NETWORK"];

    fn cells(&self) -> Vec<String> {
        vec![self.network.clone()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_without_any_role_belongs_to_the_cluster() {
        let owner = |role: Option<&str>, cluster, context_role| {
            let flags = TargetFlags { name: "chat".into(), role: role.map(Into::into), cluster };
            flags.id(context_role).unwrap().role().map(str::to_owned)
        };

        assert_eq!(owner(None, false, None), None);
        assert_eq!(owner(None, true, Some("shop")), None);
        assert_eq!(owner(None, false, Some("shop/eu")).as_deref(), Some("shop"));
        assert_eq!(owner(Some("bank"), false, Some("shop")).as_deref(), Some("bank"));
    }
}
