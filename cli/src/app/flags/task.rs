//! The flags that apps and jobs share.

use std::time::Duration;

use mezzo_apps_model::PathId;
use serde_json::{Value, json};

use super::container::ContainerFlags;
use super::files::FileFlags;
use super::{Draft, whole_seconds};
use crate::arguments::Global;
use crate::arguments::secret_file::{SecretFile, parse_secret_variable};
use crate::arguments::values::{positive_amount, positive_duration, positive_megabytes};
use crate::output::failure::Failure;
use crate::task::run::{DEFAULT_CPUS, parse_memory, parse_variable};

#[derive(Debug, clap::Args)]
pub(crate) struct TaskFlags {
    /// CPU request and limit per instance. By default an instance requests 0.1 CPUs and may use
    /// more while they are idle.
    #[arg(long, value_name = "N", value_parser = positive_amount)]
    cpus: Option<f64>,

    /// Memory per instance, in megabytes or with a unit, such as 1G [default: 128]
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

    /// Set a label; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_variable)]
    label: Vec<(String, String)>,

    /// File to fetch into the sandbox: a path on the agent or an HTTP(S) URL. Archives are
    /// unpacked. May be repeated.
    #[arg(long, value_name = "URI")]
    uri: Vec<String>,

    /// Rule for choosing agents, such as hostname:UNIQUE or rack:IS:r1; may be repeated.
    #[arg(long, value_name = "FIELD:OPERATOR[:VALUE]")]
    constraint: Vec<String>,

    /// Time between the stop signal and SIGKILL; the agent's default is 3s.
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
    /// Begins a new definition. Marathon's defaults of a whole CPU and a port do not suit a quick
    /// command.
    pub(in crate::app) fn defaults(&self, id: &PathId, global: &Global) -> Result<Draft, Failure> {
        let has_image = self.container.image.is_some();
        if !has_image && self.command.is_empty() {
            return Err(
                Failure::new("nothing to run").hint("pass --image IMAGE, or a command after --")
            );
        }
        let user = (!has_image && self.user.is_none()).then(|| global.task_user()).transpose()?;
        let limits = json!({ "cpus": "unlimited" });
        let changes = json!({ "id": id, "user": user, "cpus": DEFAULT_CPUS, "resourceLimits": limits, "portDefinitions": [] });
        Ok(Draft::new(changes))
    }

    pub(in crate::app) fn write(&self, draft: &mut Draft) -> Result<(), Failure> {
        self.unset.iter().try_for_each(|field| unset(draft, field))?;
        if self.cpus.is_some() && draft.get("resourceLimits/cpus") == "unlimited" {
            *draft.field("resourceLimits/cpus") = Value::Null;
        }
        if !self.command.is_empty() {
            *draft.field("cmd") = Value::Null;
        }
        draft.set("args", &self.command);
        draft.set("cpus", self.cpus);
        draft.set("mem", self.mem);
        draft.set("disk", self.disk);
        draft.set("gpus", self.gpus);
        draft.set("user", &self.user);
        draft.set("role", &self.role);
        draft.set("taskKillGracePeriodSeconds", self.grace.map(whole_seconds));
        draft.set("fetch", Vec::from_iter(self.uri.iter().map(|uri| json!({ "uri": uri }))));
        let constraints = self.constraint.iter().map(|text| Vec::from_iter(text.splitn(3, ':')));
        draft.set("constraints", Vec::from_iter(constraints));
        for (field, pairs) in [("env", &self.env), ("labels", &self.label)] {
            pairs.iter().for_each(|(name, value)| draft.field(field)[name] = json!(value));
        }
        for (name, secret) in &self.secret {
            draft.field("env")[name] = json!({ "secret": name });
            draft.field("secrets")[name] = json!({ "source": secret });
        }
        self.files.write(draft)?;
        for SecretFile { secret, path, mode } in &self.secret_file {
            // The prefix separates these entries from those of variables.
            let key = format!("file:{path}");
            draft.field("secrets")[&key] = json!({ "source": secret });
            let volume = json!({ "containerPath": path, "secret": key });
            draft.merge_list("container/volumes", "containerPath", vec![volume]);
            if let Some(mode) = mode {
                draft.field("mezzo/secretFileModes")[path] = json!(mode);
            }
        }
        self.container.check_volumes(draft)?;
        self.container.write(draft);
        Ok(())
    }
}

fn unset(draft: &mut Draft, field: &str) -> Result<(), Failure> {
    let keys = match field.split_once('.') {
        // The names of labels, variables and secrets may contain dots.
        Some((map @ ("labels" | "env" | "secrets"), name)) => vec![map, name],
        _ => field.split('.').collect(),
    };
    if keys.iter().try_fold(&draft.stored, |value, key| value.get(key)).is_none() {
        return Err(Failure::new(format!(
            "invalid --unset {field}: the definition has no such field"
        ))
        .hint("`mezzo app show NAME --definition` prints the fields"));
    }
    *keys.iter().fold(&mut draft.changes, |value, key| &mut value[key]) = Value::Null;
    Ok(())
}
