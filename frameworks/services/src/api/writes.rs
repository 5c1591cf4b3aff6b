//! Requests that change a service, and their permissions.
//!
//! A change needs `manage_services`, `run_tasks` for the user, and `register_frameworks`,
//! `reserve_resources` and `create_volumes` for the service's role. The scheduler itself also needs
//! `store_state`, `unreserve_resources`, `resize_volumes`, `destroy_volumes`, and for an adoption
//! `view_executors`.
//!
//! # Known risks
//! - The manager of a service can choose its image, and thereby reach its data and its passwords.
//! - All roles share the names of services. Creating a service with a deleted service's name
//!   restores its role, image and passwords, unless the request sets another `role`, which is
//!   refused.
//! - A developer in the role `services` manages all services that have that default role.

use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use http::{Method, Uri};
use mezzo_access::{Caller, SchedulerKind};
use mezzo_authorization::{AccessDenied, Action, Object};
use mezzo_harms::Confirmation;
use mezzo_http_server::{BodyError, query_value, query_values, read_body};
use mezzo_scheduler_shell::{DispatchError, Handle};
use mezzo_sdk::Master;
use mezzo_services_core::api::{Changes, PackageSource};
use mezzo_services_core::{Command, Draft, Error, Package, PortRequest, Scheduler, Service};
use serde_json::{from_slice, from_value};
use tokio::time::timeout;
use uuid::Uuid;

use super::secrets::NewSecrets;
use super::{ApiError, Reply, check, flag, json, segments};
use crate::leader::State;
use crate::server::Daemon;
use crate::storages;

/// Maximum size of a request's body; enough for the largest package.
const BODY_BYTES_MAX: usize = 512 << 10;

/// Estimated memory of parsed JSON, for each byte of its text.
const MEMORY_PER_BYTE: usize = 64;

/// Maximum time for which a request waits for the list of agents.
const AGENTS_TIMEOUT: Duration = Duration::from_secs(5);

/// A command on its way to the leader's loop.
#[derive(Clone)]
struct Submission {
    caller: Caller,
    name: String,
    command: Command,
    confirmation: Confirmation,
    is_dry_run: bool,
    /// The services that a dry run regards as deleted.
    after: Vec<String>,
    has_pinned_secrets: bool,
    has_found_storage: bool,
    has_checked_ports: bool,
}

enum Outcome {
    Answered(Response),
    /// The command is valid and permitted, but the leader's loop must not wait for the versions of
    /// these secrets.
    NeedsSecrets(NewSecrets),
    /// The service begins to use the backup storage of this role, which must exist.
    NeedsStorage(String),
    /// The agents must have these ports.
    NeedsAgents(Vec<PortRequest>),
}

pub(super) async fn answer(
    daemon: &Daemon,
    leader: &Handle<State>,
    caller: Caller,
    request: Request,
) -> Reply {
    let (head, body) = request.into_parts();
    let ["v1", "services", name, ..] = segments(&head.uri)[..] else {
        return Err(ApiError::UnknownEndpoint);
    };
    // Spend no memory on the body of a caller that may not change the service.
    caller.acls().check_in_any_role(caller.name(), Action::ManageServices, Some(name))?;

    check_query(&head.uri)?;
    let name = name.to_owned();
    let confirmed = Vec::from_iter(query_values(head.uri.query(), "confirm"));
    let confirmation = Confirmation::parse(&confirmed.join(","));
    let is_dry_run = flag(&head.uri, "dry_run")?;
    let after =
        if is_dry_run { query_values(head.uri.query(), "after").collect() } else { Vec::new() };

    let budget = daemon.replica.budget.clone();
    let body =
        read_body(&head.headers, body, BODY_BYTES_MAX, &daemon.replica.limits, &budget).await?;
    let parsing = body.parse(move |bytes| {
        budget
            .charge(bytes.len() * MEMORY_PER_BYTE)
            .map(|memory| (memory, parse(&head.method, &head.uri, &bytes)))
    });
    let (_memory, command) = parsing.await.map_err(BodyError::from)?;
    let mut command = command?;

    if let Command::Adopt { executors, .. } = &mut command {
        *executors = leader.master.executors().await?.executors;
    }

    // The ACLs may have changed while the body was arriving.
    let caller = caller.refreshed();
    let mut submission = Submission {
        caller,
        name,
        command,
        confirmation,
        is_dry_run,
        after,
        has_pinned_secrets: false,
        has_found_storage: false,
        has_checked_ports: false,
    };
    loop {
        let attempt = submission.clone();
        match leader.write(move |state| apply(state, attempt)).await?? {
            Outcome::Answered(response) => return Ok(response),
            Outcome::NeedsSecrets(secrets) => {
                secrets.pin(&leader.master, &mut submission.command).await?;
                submission.has_pinned_secrets = true;
            }
            Outcome::NeedsStorage(role) => {
                storages::require(&leader.master, &role).await?;
                submission.has_found_storage = true;
            }
            Outcome::NeedsAgents(ports) => {
                check_ports(&leader.master, &ports).await?;
                submission.has_checked_ports = true;
            }
        }
    }
}

/// Accepts the ports if the master does not list its agents. The change may be urgent, and the
/// status names a missing port too.
async fn check_ports(master: &Master, requests: &[PortRequest]) -> Result<(), Error> {
    let Ok(Ok(agents)) = timeout(AGENTS_TIMEOUT, master.agents()).await else {
        tracing::warn!("could not list the agents; accepting the ports of a service unchecked");
        return Ok(());
    };

    for request in requests {
        request.check(&agents)?;
    }
    Ok(())
}

/// Refuses unknown names, so that `dryRun`, as the app scheduler spells it, does not make a real
/// change.
fn check_query(uri: &Uri) -> Result<(), ApiError> {
    let pairs = uri.query().unwrap_or_default().split('&');
    for name in pairs.filter_map(|pair| pair.split('=').next()) {
        if !matches!(name, "" | "after" | "confirm" | "data" | "dry_run" | "force" | "plan") {
            return Err(ApiError::UnknownQuery(name.to_owned()));
        }
    }
    Ok(())
}

fn parse(method: &Method, uri: &Uri, body: &[u8]) -> Result<Command, ApiError> {
    let body = if body.is_empty() { b"{}" } else { body };
    let force = flag(uri, "force")?;
    Ok(match (method.as_str(), &segments(uri)[3..]) {
        ("POST", []) => Command::Create(from_slice(body)?),
        ("PATCH", []) => Command::Update(from_slice(body)?),
        ("DELETE", []) => Command::Delete { data: flag(uri, "data")?, force },
        ("POST", ["rollback"]) => Command::Rollback,
        ("POST", ["adopt"]) => Command::Adopt { executors: Vec::new(), force },
        ("POST", ["nodes", "add"]) => Command::AddNodes(from_slice(body)?),
        ("POST", &["nodes", action]) => Command::Nodes {
            action: from_value(action.into())?,
            selection: from_slice(body)?,
            force,
        },
        ("POST", &["run", plan]) => {
            Command::Run { plan: plan.to_owned(), arguments: from_slice(body)? }
        }
        ("POST", &["plans", action]) => Command::Plan {
            action: from_value(action.into())?,
            plan: query_value(uri.query(), "plan"),
            force,
        },
        _ => return Err(ApiError::UnknownEndpoint),
    })
}

fn apply(state: &mut State, submission: Submission) -> Result<Outcome, ApiError> {
    let Submission {
        ref caller,
        ref name,
        command,
        confirmation,
        is_dry_run,
        after,
        has_pinned_secrets,
        has_checked_ports,
        has_found_storage,
    } = submission;
    let State { core, daemon, clock, encryption, storages, .. } = state;

    check_command(core, caller, name, &command)?;
    if !core.is_subscribed() {
        return Err(DispatchError::NoMaster.into());
    }
    if let Some(problem) = encryption.key_problem() {
        return Err(ApiError::WrongKey(problem.to_owned()));
    }

    let has_working_key = encryption.is_ready() && !encryption.must_reload();
    if core.deletes_without_record(name, &command, has_working_key)
        && let Some(mut status) = core.status_of(clock.now(), name)
    {
        caller.check_on(Action::ManageServices, Object::new(name, &status.role))?;
        if is_dry_run {
            status.effects.push(format!("kill the tasks of {name}"));
        } else {
            core.kill_unmanaged(name);
            core.forget_undecryptable(name);
        }
        return json(&status).map(Outcome::Answered);
    }

    // An uploaded package could reveal an inherited password in the error of a template, so this
    // precedes the draft.
    if let Command::Create(changes) | Command::Update(changes) = &command
        && let Some(PackageSource::Files(files)) = &changes.package
    {
        for joined in Package::try_from(files.clone())?.joins(&changes.parameters) {
            check_join(core, caller, &joined)?;
        }
    }

    let is_deletion = matches!(command, Command::Delete { .. });
    let draft = core.draft_after(&after, name, command, &mut || Uuid::new_v4().as_u128())?;
    if is_deletion {
        caller.check(Action::RegisterFrameworks, Some(&draft.service.role()))?;
    } else {
        check_draft(daemon, core, caller, &draft)?;
        draft.service.check_times(core.service(name).ok(), clock.now())?;
    }

    if !has_checked_ports && !draft.new_ports.is_empty() {
        return Ok(Outcome::NeedsAgents(draft.new_ports));
    }
    if !has_pinned_secrets
        && let Some(secrets) = NewSecrets::of(&draft.service, core.service(name).ok())
    {
        return Ok(Outcome::NeedsSecrets(secrets));
    }
    if draft.service.needs_storage() && !core.service(name).is_ok_and(Service::needs_storage) {
        if !has_found_storage {
            return Ok(Outcome::NeedsStorage(draft.service.parent_role().to_owned()));
        }
        storages.invalidate();
    }
    if is_dry_run {
        return json(&core.preview(&draft)).map(Outcome::Answered);
    }

    confirmation.check(&draft.harms)?;
    let status = core.status(&draft.service);
    core.commit(clock.now(), draft.by(caller.name()));
    json(&status).map(Outcome::Answered)
}

fn check_command(
    core: &Scheduler,
    caller: &Caller,
    name: &str,
    command: &Command,
) -> Result<(), AccessDenied> {
    let require = |action| match core.service(name) {
        Ok(service) => check(caller, action, service),
        // The role of a new service is checked in its draft.
        Err(_) => caller.acls().check_in_any_role(caller.name(), action, Some(name)),
    };
    require(Action::ManageServices)?;

    match command {
        // The scheduler itself evaluates a package's templates, and cannot limit their memory.
        Command::Create(Changes { package, .. }) | Command::Update(Changes { package, .. })
            if matches!(package, Some(PackageSource::Files(_))) =>
        {
            require(Action::UploadServicePackages)
        }
        Command::Delete { force, .. }
        | Command::Adopt { force, .. }
        | Command::Nodes { force, .. }
        | Command::Plan { force, .. }
            if *force =>
        {
            require(Action::ForceServices)
        }
        _ => Ok(()),
    }
}

/// Checks the right to add nodes to the cluster of the service `name`.
fn check_join(core: &Scheduler, caller: &Caller, name: &str) -> Result<(), AccessDenied> {
    match core.service(name) {
        Ok(joined) => check(caller, Action::ManageServices, joined),
        Err(_) => caller.check(Action::ManageServices, Some(name)),
    }
}

/// Applies the checks that the master would apply if the caller ran the services with its own
/// framework. The scheduler's principal must pass them too, because the services could otherwise
/// never start.
fn check_draft(
    daemon: &Daemon,
    core: &Scheduler,
    caller: &Caller,
    draft: &Draft,
) -> Result<(), AccessDenied> {
    let replica = &daemon.replica;
    let scheduler = replica
        .principal
        .clone()
        .map(|principal| Caller::new(Some(principal), replica.acls.snapshot()));

    for service in draft.dependencies.iter().chain([&draft.service]) {
        check(caller, Action::ManageServices, service)?;
        // A dependency may revive a deleted service, with its data.
        if let Ok(old) = core.service(service.name()) {
            check(caller, Action::ManageServices, old)?;
        }

        for name in service.uses() {
            let mut known = draft.dependencies.iter().chain(core.services());
            match known.find(|used| used.name() == name) {
                Some(used) => check(caller, Action::ViewServiceSecrets, used)?,
                None => caller.check(Action::ViewServiceSecrets, Some(name))?,
            }
        }
        for name in service.joins() {
            check_join(core, caller, &name)?;
        }

        let resizes =
            core.service(service.name()).is_ok_and(|old| service.enlarges_volumes_of(old));
        let receives_storage = service.may_receive_storage();
        for launcher in scheduler.iter().chain([caller]) {
            if resizes {
                launcher.check(Action::ResizeVolumes, Some(&service.role()))?;
            }
            // A framework in the parent role could read the storage's keys too.
            if receives_storage {
                launcher.check(Action::RegisterFrameworks, Some(service.parent_role()))?;
            }
            launcher.check_on(Action::RunTasks, Object::new(&daemon.user, &service.role()))?;
            let has_volumes = true;
            for &action in SchedulerKind::role_actions(has_volumes) {
                launcher.check(action, Some(&service.role()))?;
            }
        }
    }
    Ok(())
}
