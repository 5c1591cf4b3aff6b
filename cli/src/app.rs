//! `mezzo app`, `mezzo job`, `mezzo routes`, `mezzo domain` and `mezzo secret`, the clients of the
//! app scheduler.

mod acme;
mod apply;
mod backup;
pub(crate) mod backup_facts;
mod builds;
mod built_images;
mod client;
mod compose;
mod defaults;
mod deploy;
mod domains;
mod drain;
mod events;
mod file;
mod flags;
mod holds;
mod job;
mod journal;
mod list;
mod logs;
mod names;
mod network;
mod notify;
mod progress;
mod project;
mod rebalance;
mod replace;
mod routes;
mod run;
mod secret;
mod show;
mod sole_images;
mod tasks;
mod turn;
mod versions;
mod volumes;

use mezzo_apps_model::api::{Apply, ApplyMode, PREFIX, Restart};
use mezzo_apps_model::defaults::DefaultSet;
use mezzo_apps_model::{PathId, Timestamp, unbuilt_image};
use mezzo_builds::BuiltImage;
use serde_json::Value;

pub(crate) use self::acme::{AcmeArguments, acme};
pub(crate) use self::backup::{AgentSets, StorageArguments, backup_storage};
pub(crate) use self::builds::{
    BuildArguments, BuiltImageRow, abbreviate_images, build_image, kept_image, list_built_images,
    remove_built_image,
};
use self::builds::{BuildFlags, Sources, complete_name};
use self::client::{Client, SchedulerFlag};
use self::defaults::{Defaults, RelativeId};
use self::deploy::{DeployFlags, ValueFlags, WaitFlags};
pub(crate) use self::domains::{DomainArguments, domain};
pub(crate) use self::drain::warn_about_quota_limits;
use self::flags::{BackupFlags, Draft, NetworkFlags, ServiceFlags, SpecificFlags, TaskFlags};
pub(crate) use self::job::{JobArguments, job};
pub(crate) use self::journal::{EventsArguments, events};
pub(crate) use self::list::{now, readiness, state};
pub(crate) use self::logs::{app_of, log_name};
pub(crate) use self::names::{names, suggest_name, takes_name};
pub(crate) use self::notify::{NotifyArguments, notify, targets_added_by};
use self::project::{MessageFlag, PullFlag};
pub(crate) use self::routes::settings::{RouterSettingsArguments, router_settings};
pub(crate) use self::routes::{RoutesArguments, routes};
pub(crate) use self::secret::input::read as read_secret;
pub(crate) use self::secret::{
    SecretArguments, default_role_of_apps, role_of_apps, secret, service_references,
};
pub(crate) use self::sole_images::SoleImages;
pub(crate) use self::tasks::{AppTasks, instance_of};
pub(crate) use self::volumes::all_volumes;
use crate::arguments::Global;
use crate::output::failure::{Failure, note};
use crate::task::logs::LogOptions;
use crate::task::session::{self, ExecArguments};

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  mezzo app create web --image nginx -p 80 --instances 3 --route web.localhost --wait
  mezzo app update web --image nginx:alpine --wait
  mezzo app create api --build . -p 8000 --route api.localhost --wait
  mezzo app apply -f compose.yaml -m 'new checkout' --wait
  mezzo app rollback shop --wait
  mezzo app run shop/web -- ./manage.py check
  mezzo app apply -f marathon.json --dry-run")]
pub(crate) struct AppArguments {
    #[command(subcommand)]
    command: AppCommand,

    #[command(flatten)]
    scheduler: SchedulerFlag,
}

#[derive(Debug, clap::Subcommand)]
enum AppCommand {
    /// Create an app, and keep its instances running.
    Create(Box<Definition<ServiceFlags>>),
    /// Change an app, and replace its instances step by step. Settings without a flag stay as they
    /// are.
    Update(Box<Definition<ServiceFlags>>),
    /// List apps.
    #[command(alias = "list")]
    Ls {
        /// Project or group whose apps and jobs to list.
        #[arg(default_value = "/")]
        group: RelativeId,
    },
    /// Change the number of instances.
    Scale {
        #[command(flatten)]
        app: Name,
        /// Number of instances; 0 stops the app but keeps its definition and volumes.
        instances: u32,
        #[command(flatten)]
        deploy: DeployFlags,
    },
    /// Replace all instances of an app or a project step by step, with the latest versions of their
    /// secrets.
    Restart {
        #[command(flatten)]
        app: Name,
        #[command(flatten)]
        message: MessageFlag,
        #[command(flatten)]
        pull: PullFlag,
        #[command(flatten)]
        deploy: DeployFlags,
    },
    /// Start one instance with new, empty volumes, for example after the loss of its machine. The
    /// old volumes are kept. Apps that share the volumes move with the instance.
    #[command(mut_arg("force", |flag| flag.help("Confirm that the instance loses its data")))]
    Replace(replace::ReplaceArguments),
    /// Spread the instances evenly again, for example after a machine has returned.
    Rebalance {
        #[command(flatten)]
        app: Name,
        #[command(flatten)]
        wait: WaitFlags,
    },
    /// List the releases of a project, or the stored versions of an app.
    Versions {
        #[command(flatten)]
        app: Name,
        #[command(flatten)]
        values: ValueFlags,
    },
    /// Return a project or an app to the last release that worked. Volumes, and settings such as
    /// the number of instances, stay.
    Rollback(versions::RollbackArguments),
    /// Continue a deployment that waits after its canaries or after a failure.
    Promote {
        #[command(flatten)]
        app: Name,
        #[command(flatten)]
        wait: WaitFlags,
    },
    /// Run a command in an instance, like `mezzo exec`.
    Exec(ExecArguments),
    /// Run a command once in a new task, with the definition of an app.
    Run(run::RunArguments),
    /// List, import, export or delete volumes.
    #[command(subcommand)]
    Volumes(volumes::VolumesCommand),
    #[command(flatten)]
    Data(backup::DataCommand),
    #[command(flatten)]
    Common(CommonCommand),
}

/// The subcommands that apps and jobs share.
#[derive(Debug, clap::Subcommand)]
enum CommonCommand {
    /// Create or replace the apps, jobs and groups in a file, or the services of a Compose file.
    Apply(apply::ApplyArguments),
    /// Show the settings and the instances, or the release and the apps of a project.
    Show {
        #[command(flatten)]
        app: Name,
        /// Print the definition, which `apply` accepts: as YAML, or as JSON with --output json.
        #[arg(long)]
        definition: bool,
    },
    /// Explain why tasks do not start, or why their number has changed.
    Explain(Name),
    /// Print or search the output of the instances, in order of time.
    Logs {
        #[command(flatten)]
        app: Name,
        #[command(flatten)]
        choice: logs::TaskChoice,
        #[command(flatten)]
        options: LogOptions,
    },
    /// Watch tasks start and end, until Ctrl-C. `mezzo events` lists past changes and problems.
    Events {
        /// App, job or group whose events to print.
        #[arg(default_value = "/")]
        name: RelativeId,
    },
    /// End the hold of an app or a project after a restore of the masters, and replace the tasks
    /// that the backup lacks.
    #[command(mut_arg("force", |flag| flag.hide(true)))]
    Adopt {
        #[command(flatten)]
        app: Name,
        #[command(flatten)]
        deploy: DeployFlags,
    },
    /// Stop all instances of an app, a job or a project, and delete the definitions. The volumes
    /// are kept, unless you pass --delete-data.
    #[command(alias = "remove", alias = "delete")]
    #[command(mut_arg("force", |flag| flag.help("Also remove subgroups, or a certificate that other apps use. Deletes no data")))]
    Rm {
        #[command(flatten)]
        app: Name,
        #[command(flatten)]
        deploy: DeployFlags,
    },
}

#[derive(Debug, clap::Args)]
struct Name {
    /// Name such as web, or a path with groups such as /shop/web. If the context has a role, web
    /// means /ROLE/web.
    #[arg(value_name = "NAME")]
    id: RelativeId,
}

impl Name {
    async fn find(&self, client: &Client) -> Result<PathId, Failure> {
        self.id.find(client).await
    }

    fn id(&self, client: &Client) -> Result<PathId, Failure> {
        self.id.resolve(&client.global)
    }
}

/// The arguments of `create` and `update`. `F` holds the flags that only apps or only jobs have.
#[derive(Debug, clap::Args)]
struct Definition<F: clap::Args> {
    #[command(flatten)]
    app: Name,
    #[command(flatten)]
    deploy: DeployFlags,
    #[command(flatten)]
    task: TaskFlags,
    #[command(flatten)]
    build: BuildFlags,
    #[command(flatten)]
    network: NetworkFlags,
    #[command(flatten)]
    specific: F,
    #[command(flatten)]
    backup: BackupFlags,
}

impl<F: clap::Args + SpecificFlags> Definition<F> {
    /// Creates or updates the app.
    async fn apply(&mut self, client: &Client, mode: ApplyMode) -> Result<(), Failure> {
        let id = self.app.id(client)?;
        let mut began_at = None;
        if let Some(build) = self.build.build(id.segments().next_back().unwrap_or_default()) {
            began_at =
                self.build_image(client, Sources::read(build).await?.for_app(&id), mode).await?;
        } else if let Some(name) = self.task.image()
            && name.starts_with(BuiltImage::SCHEME)
        {
            let image = complete_name(client, name).await?;
            self.task.set_image(image.to_string());
        }

        let request = Apply { began_at, ..self.request(client, mode).await? };
        deploy::apply(client, request, &self.deploy).await
    }

    /// Makes the image of `sources` the app's image, and returns the scheduler's time before
    /// the build. A dry run builds nothing.
    async fn build_image(
        &mut self,
        client: &Client,
        sources: Sources,
        mode: ApplyMode,
    ) -> Result<Option<Timestamp>, Failure> {
        // A trial finds the app's role, and shows a mistake in the flags before a long build.
        self.task.set_image(unbuilt_image(sources.name()));
        let request = self.request(client, mode).await?;
        let trial = Apply { dry_run: true, force: self.deploy.force, ..request };
        let plan = client.submit(&format!("{PREFIX}/apply"), trial).await?;
        let Some(role) = plan.roles.values().next() else {
            return Err(Failure::new("the app scheduler has not named the role of the app"));
        };

        if !self.deploy.dry_run {
            self.task.set_image(sources.build(client, role).await?.to_string());
        } else if let Some(image) = sources.find(client, role).await? {
            self.task.set_image(image.to_string());
        } else {
            note(&format!("would build {}", sources.name()));
        }
        Ok(plan.planned_at)
    }

    async fn request(&self, client: &Client, mode: ApplyMode) -> Result<Apply, Failure> {
        if mode == ApplyMode::Update {
            return Ok(Apply { definition: self.patch(client).await?, mode, ..Apply::default() });
        }

        let draft = self.task.begin(&self.app.id(client)?, &client.global)?;
        let mut draft = self.fill_in(client, draft).await?;
        Defaults::of(&client.global).fill_in(&mut draft.changes);

        let definition = draft.into_json();
        Ok(Apply { definition, mode, defaults: DefaultSet::Mezzo, ..Apply::default() })
    }

    /// Returns the merge patch for an app, or a list of patches for the backups of a project.
    async fn patch(&self, client: &Client) -> Result<Value, Failure> {
        let id = self.app.find(client).await?;
        let project = if self.backup.are_given() { client.as_project(&id).await? } else { None };
        let Some(project) = project else {
            let draft = Draft::update(client.status(&id).await?.app);
            return Ok(self.fill_in(client, draft).await?.into_json());
        };

        let mut patches = Vec::new();
        let apps = client.members(&project).await?.into_iter().map(|status| status.app);
        for app in apps.filter(|app| self.backup.concern(app)) {
            let mut draft = Draft::update(app.clone());
            self.backup.write(&mut draft)?;
            let patch = draft.into_json();

            if self.fill_in(client, Draft::update(app)).await?.into_json() != patch {
                return Err(Failure::new(format!(
                    "{id} is a project, which takes only the flags of backups"
                ))
                .hint("give the other flags to one of its apps"));
            }
            patches.push(patch);
        }

        if patches.is_empty() {
            return Err(Failure::new(format!("{id} has no app whose backups these flags change"))
                .hint("--backup CRON gives a schedule to the apps that write to volumes"));
        }
        Ok(patches.into())
    }

    async fn fill_in(&self, client: &Client, mut draft: Draft) -> Result<Draft, Failure> {
        self.task.write(&mut draft)?;
        self.network.write(&mut draft);
        draft.defaults_to_cluster =
            draft.prefers_cluster_network() && client.network(&PathId::root()).await?.enabled;
        self.specific.write(&mut draft)?;
        self.backup.write(&mut draft)?;
        self.network.check_update(&draft)?;
        Ok(draft)
    }
}

/// Runs a subcommand of `mezzo app`, and returns the exit code.
pub(crate) async fn app(global: &Global, arguments: AppArguments) -> Result<u8, Failure> {
    if matches!(arguments.command, AppCommand::Exec(_))
        && arguments.scheduler != SchedulerFlag::from_environment()
    {
        return Err(
            Failure::new("`exec` does not accept --scheduler").hint("set MEZZO_SCHEDULER instead")
        );
    }

    let client = &Client::for_apps(global, arguments.scheduler).await?;
    let result = match arguments.command {
        AppCommand::Exec(arguments) => return session::exec(global, arguments).await,
        AppCommand::Run(arguments) => return run::run(client, arguments).await,
        AppCommand::Create(mut flags) => flags.apply(client, ApplyMode::Create).await,
        AppCommand::Update(mut flags) => flags.apply(client, ApplyMode::Update).await,
        AppCommand::Ls { group } => list::apps(client, &group.find(client).await?).await,
        AppCommand::Scale { app, instances, deploy } => {
            deploy::scale(client, &app.find(client).await?, instances, &deploy).await
        }
        AppCommand::Restart { app, message: MessageFlag { message }, pull, deploy } => {
            let apps = [app.find(client).await?].into();
            let request = Restart { apps, message, pull: pull.names(), ..Restart::default() };
            deploy::restart(client, request, &deploy).await
        }
        AppCommand::Replace(arguments) => replace::run(client, arguments).await,
        AppCommand::Rebalance { app, wait } => {
            rebalance::run(client, &app.find(client).await?, &wait).await
        }
        AppCommand::Versions { app, values } => {
            versions::list(client, &app.find(client).await?, &values).await
        }
        AppCommand::Rollback(arguments) => versions::roll_back(client, arguments).await,
        AppCommand::Promote { app, wait } => {
            deploy::promote(client, &app.find(client).await?, &wait).await
        }
        AppCommand::Volumes(command) => volumes::run(client, command).await,
        AppCommand::Data(command) => backup::run(client, command).await,
        AppCommand::Common(command) => common(client, command).await,
    };
    result.map(|()| 0)
}

async fn common(client: &Client, command: CommonCommand) -> Result<(), Failure> {
    match command {
        CommonCommand::Apply(arguments) => apply::run(client, arguments).await,
        CommonCommand::Show { app, definition: true } => {
            show::definition(client, &app.find(client).await?).await
        }
        CommonCommand::Show { app, definition: false } => {
            show::status(client, &app.find(client).await?).await
        }
        CommonCommand::Explain(app) => show::explain(client, &app.find(client).await?).await,
        CommonCommand::Logs { app, choice, options } => {
            logs::print(client, &app.find(client).await?, &choice, &options).await
        }
        CommonCommand::Events { name } => events::follow(client, &name.find(client).await?).await,
        CommonCommand::Adopt { app, deploy } => {
            holds::adopt(client, &app.id(client)?, &deploy).await
        }
        CommonCommand::Rm { app, deploy } => remove(client, &app, &deploy).await,
    }
}

/// Removes an app, a job or a project, unless its name could be a mistake.
async fn remove(client: &Client, name: &Name, flags: &DeployFlags) -> Result<(), Failure> {
    let id = name.find(client).await?;
    let project = client.as_project(&id).await?;
    if id != name.id(client)? || (project.is_some() && !name.id.ends_with_name()) {
        return Err(Failure::new(format!("the name is incomplete, and could stand for {id}"))
            .hint(format!("if you mean that, run `mezzo app rm {id}`")));
    }

    deploy::remove(client, &id, flags).await
}
