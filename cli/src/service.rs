//! `mezzo service`, the client of the service scheduler.

mod change;
mod delete;
mod flags;
mod last_error;
mod logs;
mod package;
mod settings;
mod show;

use hyper::Method;
use mezzo_access::SchedulerKind;
use mezzo_services_core::Values;
use mezzo_services_core::api::{
    Changes, NewNodes, NodeAction, NodeSelection, PackageSource, PlanAction,
};
use serde_json::{Value, json};

use self::change::Change;
pub(crate) use self::flags::ServiceArguments;
use self::flags::{Create, Name, NodeCommand, PlanCommand, ServiceCommand, Stop, Target, Update};
use crate::app::service_references;
use crate::arguments::Global;
use crate::client::scheduler::Client;
use crate::output::Format;
use crate::output::failure::Failure;

pub(crate) async fn service(global: &Global, arguments: ServiceArguments) -> Result<(), Failure> {
    let client = Client::new(global, SchedulerKind::SERVICES, arguments.scheduler);
    let change = match arguments.command {
        ServiceCommand::Check { directory } => return package::check(&directory),
        ServiceCommand::Packages { package } => {
            return package::show(&client.await?, package).await;
        }
        ServiceCommand::Ls => return show::list(&client.await?).await,
        ServiceCommand::Status(name) => return show::status(&client.await?, &name.service).await,
        ServiceCommand::Explain(name) => return show::explain(&client.await?, &name.service).await,
        ServiceCommand::Logs { name, node, options } => {
            return logs::print(&client.await?, &name.service, node.as_deref(), &options).await;
        }
        ServiceCommand::Endpoints { name, item, secrets } => {
            return show::endpoints(&client.await?, &name.service, item, secrets).await;
        }
        ServiceCommand::Create(flags) => return create(&client.await?, flags).await,
        ServiceCommand::Update(flags) => return update(&client.await?, flags).await,
        ServiceCommand::Rollback(target) => {
            Change::new(target, Method::POST, "/rollback", json!({}))
        }
        ServiceCommand::Adopt { target, force } => {
            Change::new(target, Method::POST, "/adopt", json!({})).with("force", force)
        }
        ServiceCommand::Delete(flags) => return delete::delete(&client.await?, flags).await,
        ServiceCommand::Run { target, plan, settings } => {
            Change::new(target, Method::POST, &format!("/run/{plan}"), json!(settings.values()?))
                .starting(plan)
        }
        ServiceCommand::Plan(command) => change_plans(command),
        ServiceCommand::Node(command) => change_nodes(command)?,
    };

    change.send(&client.await?).await.map(drop)
}

async fn create(client: &Client, flags: Create) -> Result<(), Failure> {
    if flags.secrets && client.global.output != Format::Table {
        return Err(Failure::new("--secrets has no effect with --output json")
            .hint("run `mezzo service endpoints NAME --secrets` after the creation"));
    }

    let source = package::source(flags.package)?;
    let service = match (flags.name, &source) {
        (Some(name), _) => name,
        (None, PackageSource::BuiltIn(name)) => name.clone(),
        (None, PackageSource::Files(files)) => package::parse(files.clone())?.summary().name,
    };

    let mut parameters = flags.settings.values()?;
    if let Some(role) = &client.global.default_role {
        parameters.entry("role".to_owned()).or_insert_with(|| json!(role));
    }
    if flags.insecure {
        parameters.insert("insecure".to_owned(), true.into());
    }
    let changes =
        Changes { package: Some(source), profile: flags.profile, parameters, ..Changes::default() };

    let shows_endpoints = flags.mode.wait && client.global.output == Format::Table;
    let target = Target { name: Name { service: service.clone() }, mode: flags.mode };
    Change::new(target, Method::POST, "", json!(changes)).covering_backup().send(client).await?;
    if shows_endpoints {
        show::endpoints(client, &service, None, flags.secrets).await?;
    }
    Ok(())
}

async fn update(client: &Client, flags: Update) -> Result<(), Failure> {
    let Update { target, package, settings, generate, retire } = flags;
    let package = package.map(package::source).transpose()?;
    let changes =
        Changes { package, profile: None, parameters: settings.values()?, generate, retire };

    let service = target.name.service.clone();
    let shows_warnings = target.mode.wait && client.global.output == Format::Table;
    let status = Change::new(target, Method::PATCH, "", json!(changes)).send(client).await?;
    if shows_warnings {
        // The update has succeeded, even if this request fails.
        let _ = show::fetch_endpoints(client, &service, false).await;
        service_references::note_outdated_apps(&client.global, &status).await;
    }
    Ok(())
}

fn change_plans(command: PlanCommand) -> Change {
    let (action, plans, force) = match command {
        PlanCommand::Pause(plans) => (PlanAction::Pause, plans, false),
        PlanCommand::Resume(plans) => (PlanAction::Resume, plans, false),
        PlanCommand::Retry { plans, force } => (PlanAction::Retry, plans, force),
        PlanCommand::Cancel { plans, force } => (PlanAction::Cancel, plans, force),
    };
    let change = Change::new(plans.target, Method::POST, &format!("/plans/{action}"), json!({}))
        .covering_backup()
        .with("force", force);
    match plans.plan {
        Some(plan) => change.with("plan", plan),
        None => change,
    }
}

fn change_nodes(command: NodeCommand) -> Result<Change, Failure> {
    let mut parameters = Values::new();
    let (action, Stop { nodes, force }) = match command {
        NodeCommand::Add { target, kind, indexes, settings } => {
            let nodes = NewNodes { r#type: kind, indexes, parameters: settings.values()? };
            return Ok(Change::new(target, Method::POST, "/nodes/add", json!(nodes)));
        }
        NodeCommand::Update { nodes, settings, unset } => {
            parameters.extend(
                unset.into_iter().map(|name| (name, Value::Null)).chain(settings.values()?),
            );
            (NodeAction::Update, Stop { nodes, force: false })
        }
        NodeCommand::Start(nodes) => (NodeAction::Start, Stop { nodes, force: false }),
        NodeCommand::Remove(stop) => (NodeAction::Remove, stop),
        NodeCommand::Stop(stop) => (NodeAction::Stop, stop),
        NodeCommand::Restart(stop) => (NodeAction::Restart, stop),
        NodeCommand::Replace(stop) => (NodeAction::Replace, stop),
    };

    let selection = NodeSelection { nodes: nodes.names, parameters };
    let path = format!("/nodes/{action}");
    Ok(Change::new(nodes.target, Method::POST, &path, json!(selection)).with("force", force))
}
