//! `mezzo volumes`: lists and removes persistent and named volumes.

use std::collections::BTreeMap;

use mezzo_access::SchedulerKind;
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::Volume;
use mezzo_harms::{Action, Harm, HarmKind};
use mezzo_sdk::Agent;
use mezzo_sdk::v1::agent::StoredVolume;
use mezzo_sdk::v1::master::response::GetFrameworks;
use mezzo_sdk::v1::{AgentId, AgentInfo, Resource};
use mezzo_toolkit::owner_of;
use serde::{Serialize, Serializer};

use crate::app::all_volumes;
use crate::arguments::Global;
use crate::client::agent_calls::Agents;
use crate::client::find;
use crate::client::impact::Schedulers;
use crate::client::scheduler::candidates;
use crate::output::failure::{Failure, note, warn};
use crate::output::{self, Row};
use crate::task::usage::amount::{absent, bytes};

#[derive(Debug, clap::Args)]
pub(crate) struct VolumesArguments {
    /// Use only this agent, given by its name, address or id [default: all connected agents]
    #[arg(long, global = true)]
    agent: Option<String>,

    /// Use only the volumes of this role.
    #[arg(long, global = true)]
    role: Option<String>,

    /// Use only the volumes of this kind.
    #[arg(long, global = true, value_parser = ["persistent", "named"])]
    kind: Option<String>,

    #[command(subcommand)]
    command: Option<VolumesCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum VolumesCommand {
    /// List the volumes with their owner, size and usage (the default).
    #[command(alias = "list")]
    Ls,
    /// Delete a volume that no task uses, with all its data.
    #[command(alias = "remove")]
    Rm(RemoveArguments),
}

#[derive(Debug, clap::Args)]
struct RemoveArguments {
    /// Name of the volume as `ls` shows it, or its persistence id.
    volume: String,
    /// Confirm the deletion, like --delete-data.
    #[arg(long)]
    force: bool,
    /// Accept a volume of an app, project or service whose scheduler is gone for good.
    #[arg(long)]
    orphan: bool,
}

pub(crate) async fn volumes(global: &Global, arguments: VolumesArguments) -> Result<(), Failure> {
    let VolumesArguments { agent, role, kind, command } = arguments;
    let frameworks = global.connect().await?.frameworks().await?;
    let lookup = all_volumes(global, &frameworks).await;
    let owners = Owners::new(&frameworks, lookup.as_deref().unwrap_or_default());

    let fetch_rows = async |agent: Agent, info: &AgentInfo, machine: &str| {
        let volumes = agent.volumes().await?.into_iter();
        Ok(Vec::from_iter(volumes.map(|volume| VolumeRow::new(volume, info, machine, &owners))))
    };
    let mut outcomes =
        Agents { global, agent_filter: agent.as_deref() }.for_each_agent(fetch_rows).await?;

    let mut rows = Vec::from_iter(outcomes.results.drain(..).flatten());
    rows.retain(|row| role.as_ref().is_none_or(|role| row.role == *role));
    rows.retain(|row| kind.as_ref().is_none_or(|kind| row.kind == kind));
    rows.sort_by(|a, b| (&a.name, &a.role, &a.agent).cmp(&(&b.name, &b.role, &b.agent)));

    match command.unwrap_or(VolumesCommand::Ls) {
        VolumesCommand::Ls => {
            output::print(global.output, &rows)?;
            if let Err(failure) = &lookup
                && rows.iter().any(|row| matches!(row.owner, Some(Owner::Unknown)))
            {
                warn(&format!("some owners are unknown: {}", failure.without_hint()));
            }
            outcomes.check()
        }
        VolumesCommand::Rm(arguments) => {
            // An agent that did not answer may have the volume that is meant.
            outcomes
                .check()
                .map_err(|failure| failure.hint("name the volume's agent with --agent"))?;

            let volume = only_volume(&rows, &arguments.volume)?;
            arguments.confirm(global, volume).await?;
            remove(global, volume).await
        }
    }
}

/// The user of a volume. An agent cannot tell an abandoned volume from that of a stopped service or
/// a nightly job.
#[derive(Debug)]
enum Owner {
    Project(PathId),
    App(PathId),
    Service,
    /// A scheduler has reserved the volume, but is down or gone, or hides it from the caller.
    Unknown,
}

impl Owner {
    fn path(&self) -> Option<&PathId> {
        match self {
            Owner::Project(path) | Owner::App(path) => Some(path),
            Owner::Service | Owner::Unknown => None,
        }
    }
}

impl Serialize for Owner {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.path().serialize(serializer)
    }
}

/// The facts from which the owner of a volume follows.
struct Owners<'a> {
    /// The app scheduler's volumes by persistence id.
    listed: BTreeMap<&'a str, &'a Volume>,
    /// The framework ids of the service scheduler.
    service_frameworks: Vec<&'a str>,
}

impl<'a> Owners<'a> {
    fn new(frameworks: &'a GetFrameworks, listed: &'a [Volume]) -> Self {
        let services = candidates(SchedulerKind::SERVICES, frameworks).into_iter();
        let ids = services.filter_map(|framework| framework.framework_info.id.as_ref());
        Owners {
            listed: listed.iter().map(|volume| (volume.id.as_str(), volume)).collect(),
            service_frameworks: ids.map(|id| id.value.as_str()).collect(),
        }
    }

    fn of(&self, volume: &StoredVolume) -> Option<Owner> {
        if let Some(listed) = self.listed.get(volume.name.as_str()) {
            let path = listed.app.clone();
            return Some(if listed.of_project { Owner::Project(path) } else { Owner::App(path) });
        }

        // Mezzo's schedulers put their framework id into the labels of their reservations.
        let disk = mezzo_types::Resource::from_proto(volume.resource.as_ref()?).ok()?;
        let (framework, _) = owner_of(&disk)?;
        let is_service = self.service_frameworks.contains(&framework);
        Some(if is_service { Owner::Service } else { Owner::Unknown })
    }

    /// Returns the name that the owner has given the volume, or else its stored name.
    fn name_of(&self, volume: &StoredVolume) -> String {
        let listed = self.listed.get(volume.name.as_str());
        listed.map_or_else(|| volume.name.clone(), |listed| listed.shown_name())
    }
}

impl RemoveArguments {
    /// Fails unless the volume has no owner that answers, and the user accepts its deletion.
    async fn confirm(&self, global: &Global, volume: &VolumeRow) -> Result<(), Failure> {
        let VolumeRow { shown_name: name, machine, .. } = volume;
        let mut harms = Vec::new();

        if volume.owner.is_some() {
            let master = global.connect().await?;
            let action = Action::RemoveVolume { id: volume.name.clone() };
            harms = Schedulers::new(global, &master).impact(&action).await?.harms;

            let message = format!("{name} may belong to an app, project or service");
            harms.push(Harm::new(HarmKind::Unchecked, name, message).remedy(
                "use `mezzo app volumes rm` or `mezzo service delete`, unless the volume's \
                 scheduler is gone for good",
            ));
            harms.retain(|_| !self.orphan);
        }

        let message = format!("the volume {name} on {machine} is deleted");
        harms.push(Harm::new(HarmKind::DataLoss, name, message).implied_by_force());
        global.consent.obtain(&harms, self.force).await.map(drop)
    }
}

/// Finds a volume by name. Refuses to guess, because a removal cannot be undone.
fn only_volume<'a>(rows: &'a [VolumeRow], name: &str) -> Result<&'a VolumeRow, Failure> {
    match Vec::from_iter(rows.iter().filter(|row| row.name == name || row.shown_name == name)).as_slice() {
        [] => Err(Failure::new(format!("found no volume {name:?}"))
            .hint("`mezzo volumes` lists the volumes")),
        [only] => Ok(only),
        several => Err(Failure::new(format!("{} volumes have the name {name:?}", several.len()))
            .hint("choose a volume with --agent, --role or --kind, or by its name in `mezzo volumes -o json`")),
    }
}

async fn remove(global: &Global, volume: &VolumeRow) -> Result<(), Failure> {
    let VolumeRow { shown_name: name, role, machine, .. } = volume;
    let master = global.connect().await?;
    let agent_id = AgentId { value: volume.agent_id.clone() };
    if let Some(resource) = volume.resource.clone() {
        master.destroy_volumes(agent_id, [resource]).await?;
        note(&format!("{machine}: removing {name}; its space stays reserved for role {role}"));
    } else {
        let agent = master.agent(&find::agent(&master, &agent_id).await?).await?;
        agent.remove_named_volume(role, &volume.name).await?;
        note(&format!("{machine}: removed {name}"));
    }
    Ok(())
}

/// The JSON form of a volume.
#[derive(Debug, Serialize)]
struct VolumeRow {
    name: String,
    /// `persistent` or `named`.
    kind: &'static str,
    role: String,
    /// The creator of a persistent volume.
    principal: Option<String>,
    agent_id: String,
    agent: String,
    /// Null for a named volume, which has no limit.
    size_bytes: Option<u64>,
    used_bytes: Option<u64>,
    in_use: bool,
    /// The path of the project or app, if the app scheduler lists the volume.
    owner: Option<Owner>,
    #[serde(skip)]
    resource: Option<Resource>,
    /// The name that the owner has given, or else `name`.
    #[serde(skip)]
    shown_name: String,
    #[serde(skip)]
    machine: String,
}

impl VolumeRow {
    fn new(volume: StoredVolume, agent: &AgentInfo, machine: &str, owners: &Owners<'_>) -> Self {
        let owner = owners.of(&volume);
        let shown_name = owners.name_of(&volume);

        let StoredVolume { role, name, resource, used_bytes, in_use, .. } = volume;
        let persistence =
            resource.as_ref().and_then(|resource| resource.disk.as_ref()?.persistence.as_ref());
        let size_mb = resource.as_ref().and_then(|resource| resource.scalar);
        VolumeRow {
            owner,
            shown_name,
            machine: machine.to_owned(),
            name,
            kind: if resource.is_some() { "persistent" } else { "named" },
            role,
            principal: persistence.and_then(|persistence| persistence.principal.clone()),
            agent_id: agent.id.clone().unwrap_or_default().value,
            agent: agent.hostname.clone(),
            size_bytes: size_mb.map(|size| (size.value * f64::from(1 << 20)) as u64),
            used_bytes,
            in_use,
            resource,
        }
    }
}

impl Row for VolumeRow {
    const HEADINGS: &'static [&'static str] =
        &["VOLUME", "OWNER", "KIND", "ROLE", "CREATOR", "AGENT", "SIZE", "USED", "STATE"];
    const OPTIONAL_HEADINGS: &'static [&'static str] = &["OWNER"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.shown_name.clone(),
            self.owner.as_ref().and_then(Owner::path).map(ToString::to_string).unwrap_or_default(),
            self.kind.to_owned(),
            self.role.clone(),
            self.principal.clone().unwrap_or_else(absent),
            self.machine.clone(),
            self.size_bytes.map_or_else(absent, bytes),
            self.used_bytes.map_or_else(absent, bytes),
            match &self.owner {
                _ if self.in_use => "in use".to_owned(),
                Some(Owner::Project(path) | Owner::App(path)) => format!("belongs to {path}"),
                Some(Owner::Service) => "belongs to a service".to_owned(),
                Some(Owner::Unknown) => "owner unknown".to_owned(),
                None => "unused".to_owned(),
            },
        ]
    }
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1::value;

    use super::*;

    /// Returns the row of a persistent volume that `framework` has reserved for an instance.
    fn row(framework: &str, listed: &[Volume]) -> VolumeRow {
        let labels = mezzo_toolkit::Owner {
            framework: framework.into(),
            instance: "db".to_owned(),
            principal: None,
        };
        let mut disk = mezzo_types::Resource::from_proto(&Resource {
            name: "disk".to_owned(),
            r#type: value::Type::Scalar as i32,
            scalar: Some(value::Scalar { value: 64.0 }),
            ..Resource::default()
        })
        .unwrap();
        disk.reservations = vec![labels.reservation("shop")].into();

        let volume = StoredVolume {
            name: "db#data".to_owned(),
            resource: Some(disk.to_proto()),
            ..StoredVolume::default()
        };
        let frameworks = GetFrameworks::default();
        let owners =
            Owners { service_frameworks: vec!["services"], ..Owners::new(&frameworks, listed) };
        VolumeRow::new(volume, &AgentInfo::default(), "worker", &owners)
    }

    #[test]
    fn unlisted_volume_of_a_scheduler_is_not_shown_as_unused() {
        for (framework, state) in [("apps", "owner unknown"), ("services", "belongs to a service")]
        {
            let volume = row(framework, &[]);

            assert_eq!(volume.cells().pop().unwrap(), state);
        }
    }

    #[test]
    fn names_the_owner_of_a_stopped_instances_volume() {
        let app = "/shop/db".parse().unwrap();
        let volume = row("apps", &[Volume { id: "db#data".to_owned(), app, ..Volume::default() }]);

        assert_eq!(volume.cells().pop().unwrap(), "belongs to /shop/db");
        assert_eq!(serde_json::to_value(&volume).unwrap()["owner"], "/shop/db");
    }
}
