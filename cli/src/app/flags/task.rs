//! The flags that apps and jobs share.

use std::time::Duration;

use mezzo_apps_model::{
    AppDefinition, Artifact, ContainerVolume, EnvValue, Patch, PathId, SecretRef,
};

use super::container::ContainerFlags;
use super::files::FileFlags;
use super::mounts::MountFlags;
use super::{Draft, whole_seconds};
use crate::arguments::Global;
use crate::arguments::secret_file::{SecretFile, parse_secret_variable};
use crate::arguments::values::{positive_amount, positive_duration, positive_megabytes};
use crate::output::failure::Failure;
use crate::task::run::{parse_memory, parse_variable};

#[derive(Debug, clap::Args)]
pub(crate) struct TaskFlags {
    /// CPU request and limit per instance. By default an instance requests 0.1 CPUs and may use
    /// more while they are idle.
    #[arg(long, value_name = "N", value_parser = positive_amount)]
    cpus: Option<f64>,

    /// Memory per instance, in megabytes or with a unit, such as 1G [default: 128; for a gang with
    /// GPUs, 4G per GPU]
    #[arg(long, value_name = "SIZE", value_parser = parse_memory)]
    mem: Option<f64>,

    /// Disk space per instance, in megabytes or with a unit, such as 10G.
    #[arg(long, value_name = "SIZE", value_parser = positive_megabytes)]
    disk: Option<f64>,

    /// Number of dedicated GPUs per instance.
    #[arg(long, value_name = "N")]
    gpus: Option<u32>,

    /// User to run the tasks as [default: the context's user, or the current user; with --image,
    /// the image's user]
    #[arg(long)]
    user: Option<String>,

    /// Role whose resources are used: the scheduler's role, or the name of the top-level group.
    #[arg(long)]
    role: Option<String>,

    /// Set an environment variable; may be repeated.
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = parse_variable)]
    env: Vec<(String, String)>,

    /// Set an environment variable to a secret from `mezzo secret set`; may be repeated.
    #[arg(long, value_name = "NAME=SECRET", value_parser = parse_secret_variable)]
    secret: Vec<(String, String)>,

    /// Mount a secret as a read-only file; may be repeated. A relative PATH is in the sandbox; an
    /// absolute PATH needs --image. The default mode is 0444 in an image, and 0400 otherwise.
    #[arg(long, value_name = "SECRET:PATH[:mode=OCTAL]")]
    secret_file: Vec<SecretFile>,

    #[command(flatten)]
    files: FileFlags,

    #[command(flatten)]
    mounts: MountFlags,

    /// Set a label; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_variable)]
    label: Vec<(String, String)>,

    /// File to fetch into the sandbox: a path on the agent or an HTTP(S) URL. Archives are
    /// unpacked. May be repeated.
    #[arg(long, value_name = "URI")]
    uri: Vec<String>,

    /// Rule for choosing agents, such as hostname:UNIQUE or rack:IS:r1; may be repeated.
    ///
    /// FIELD is hostname, @name or @agent (NAME and ID in `mezzo agents`), @arch, @region, @zone or
    /// an attribute of agents. OPERATOR is IS, LIKE, UNLIKE, UNIQUE, MAX_PER, CLUSTER or GROUP_BY.
    #[arg(long, value_name = "FIELD:OPERATOR[:VALUE]")]
    constraint: Vec<String>,

    /// Time between the stop signal and SIGKILL [default: 10s; 30s with a writable volume]
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    grace: Option<Duration>,

    /// Remove a field of the definition, such as env.DEBUG, constraints or mezzo.routes; may be
    /// repeated.
    #[arg(long, value_name = "FIELD")]
    unset: Vec<String>,

    /// Command and its arguments. For shell syntax and variables, use `-- sh -c '…'`.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,

    #[command(flatten)]
    container: ContainerFlags,
}

impl TaskFlags {
    /// Begins a new definition.
    pub(in crate::app) fn begin(&self, id: &PathId, global: &Global) -> Result<Draft, Failure> {
        let has_image = self.container.image.is_some();
        if !has_image && self.command.is_empty() {
            return Err(Failure::new("nothing to run")
                .hint("pass --image IMAGE, --build DIR, or a command after --"));
        }

        let mut definition = AppDefinition::new(id.clone());
        if !has_image && self.user.is_none() {
            definition.user = Some(global.task_user()?);
        }

        Ok(Draft::new(definition))
    }

    pub(in crate::app) fn image(&self) -> Option<&str> {
        self.container.image.as_deref()
    }

    /// Acts as `--image`.
    pub(in crate::app) fn set_image(&mut self, image: String) {
        self.container.image = Some(image);
    }

    pub(in crate::app) fn write(&self, draft: &mut Draft) -> Result<(), Failure> {
        draft.unset(&self.unset)?;

        self.write_resources(draft);
        self.write_process(&mut draft.changes);
        self.write_variables(&mut draft.changes);

        self.files.write(draft)?;
        self.write_secret_files(draft);

        self.mounts.write(draft)?;
        self.container.check_volumes(draft)?;
        self.container.write(draft);
        Ok(())
    }

    fn write_resources(&self, draft: &mut Draft) {
        if self.cpus.is_some() && draft.has_unlimited_cpus() {
            draft.changes.resource_limits.cpus = Patch::Remove;
        }

        let changes = &mut draft.changes;
        changes.cpus = self.cpus;
        changes.mem = self.mem;
        changes.disk = self.disk;
        changes.gpus = self.gpus;
        changes.role.clone_from(&self.role);

        for constraint in &self.constraint {
            changes.constraints.push(constraint.splitn(3, ':').map(str::to_owned).collect());
        }
    }

    fn write_process(&self, changes: &mut AppDefinition) {
        if !self.command.is_empty() {
            changes.cmd = Patch::Remove;
            changes.args = Some(self.command.clone());
        }
        if let Some(user) = &self.user {
            changes.user = Some(user.clone());
        }

        changes.task_kill_grace_period_seconds = self.grace.map(whole_seconds);
        changes.labels.extend(self.label.iter().cloned());
        for uri in &self.uri {
            changes.fetch.push(Artifact { uri: uri.clone(), ..Artifact::default() });
        }
    }

    fn write_variables(&self, changes: &mut AppDefinition) {
        for (name, value) in &self.env {
            changes.env.insert(name.clone(), EnvValue::Text(value.clone()));
        }

        for (name, source) in &self.secret {
            changes.add_secret(name, source);
            changes.env.insert(name.clone(), EnvValue::Secret(SecretRef { secret: name.clone() }));
        }
    }

    fn write_secret_files(&self, draft: &mut Draft) {
        for SecretFile { secret, path, mode } in &self.secret_file {
            // The prefix separates these entries from those of variables.
            let key = format!("file:{path}");
            draft.changes.add_secret(&key, secret);
            draft.add_volumes(vec![ContainerVolume::secret(path, &key)]);

            if mode.is_some() {
                draft.changes.mezzo.secret_file_modes.insert(path.clone(), *mode);
            }
        }
    }
}
