//! Arguments of `mezzo run`, and the tasks built from them.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::time::Duration;

use mezzo_sdk::v1::command_info::Uri;
use mezzo_sdk::{Secret, Task, Volume};
use mezzo_types::{ResourceName, Scalar, parse_megabytes};

use crate::arguments::Global;
use crate::arguments::secret_file::{SecretFile, parse_secret_variable};
use crate::arguments::values::{positive_amount, positive_duration, positive_megabytes};
use crate::output::failure::Failure;
use crate::task::run::container::ContainerArguments;
use crate::task::run::disk::IoArguments;
use crate::task::run::health::HealthArguments;
use crate::task::run::input::InputArguments;
use crate::task::run::network::NetworkArguments;
use crate::task::run::placement::PlacementArguments;

/// Maximum length of a task name derived from the command. Task ids are limited to 255 bytes.
const NAME_LENGTH_MAX: usize = 64;

/// CPUs that an instance requests without `--cpus`.
pub(crate) const DEFAULT_CPUS: f64 = 0.1;

/// Minimum memory of a task in megabytes. Agents round smaller requests up, as in Mesos.
const MEMORY_MIN: f64 = 32.0;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Exits with the command's exit code, or 128 + N if signal N killed it; 124 after --timeout; 130 \
after Ctrl-C; 1 if the command could not be run. With several instances, the first failed \
instance determines the exit code.

Ctrl-C sends the task its stop signal (usually SIGTERM), then SIGKILL \
after its grace period, and waits for it to end. A \
second Ctrl-C exits without waiting.

After --detach, use `mezzo logs` to see the task's output and `mezzo kill` to stop it. The task \
is not restarted when it ends.")]
pub(crate) struct RunArguments {
    /// CPU request and limit per instance. Without this flag an instance requests 0.1 CPUs and may
    /// use more while they are idle.
    #[arg(long, value_name = "N", value_parser = positive_amount)]
    pub(crate) cpus: Option<f64>,

    /// Memory per instance, in megabytes or with a unit, such as 1G; at least 32M. An instance that
    /// uses more is killed.
    #[arg(long, value_name = "SIZE", default_value = "32", value_parser = parse_memory)]
    pub(crate) mem: f64,

    /// Disk space per instance, in megabytes or with a unit, such as 10G. An instance that writes
    /// more gets an error or is killed [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = parse_megabytes)]
    pub(crate) disk: Option<f64>,

    /// Number of ports per instance, passed in the variables PORT0, PORT1 and so on.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) ports: u16,

    /// Number of dedicated GPUs per instance.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) gpus: u32,

    /// Custom resource per instance, such as fpgas:1; can be repeated.
    #[arg(long = "resource", value_name = "NAME:AMOUNT", value_parser = parse_custom_resource)]
    pub(crate) resources: Vec<(ResourceName, Scalar)>,

    /// Name and id of the task [default: derived from the image or the command]
    #[arg(long, value_parser = parse_name)]
    pub(crate) name: Option<String>,

    /// User to run the task as [default: the context's user, or the current user; with --image, the
    /// image's user or root]
    #[arg(long)]
    pub(crate) user: Option<String>,

    /// Role whose resources are used [default: the role of a built image; else the context's role;
    /// else the default role of apps if only that role has the task's secrets, or may connect to
    /// those apps on --network cluster; else *]
    #[arg(long)]
    pub(super) role: Option<String>,

    /// Borrow CPUs and memory from agents with --lend. They count against no quota, but the task
    /// can be evicted at any time.
    #[arg(long)]
    pub(crate) revocable: bool,

    /// Evict tasks of preemptible roles if the cluster is full. The master needs --preempt-after,
    /// and --role needs a guarantee or a higher priority.
    #[arg(long, conflicts_with = "revocable")]
    pub(crate) preempt: bool,

    /// Set an environment variable; may be repeated.
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = parse_variable)]
    pub(crate) env: Vec<(String, String)>,

    /// Set an environment variable to a secret from `mezzo secret set`; may be repeated.
    #[arg(long, value_name = "NAME=SECRET", value_parser = parse_secret_variable)]
    pub(crate) secret: Vec<(String, String)>,

    /// Mount a secret as a read-only file; may be repeated. A relative PATH is in the sandbox; an
    /// absolute PATH needs --image. The default mode is 0444 in an image, and 0400 otherwise.
    #[arg(long, value_name = "SECRET:PATH[:mode=OCTAL]")]
    secret_file: Vec<SecretFile>,

    /// File to fetch into the sandbox: a path on the agent or an HTTP(S) URL. Archives are
    /// unpacked. May be repeated.
    #[arg(long, value_name = "URI")]
    pub(crate) uri: Vec<String>,

    /// Like --uri, but make the file executable and do not unpack it.
    #[arg(long, value_name = "URI")]
    pub(crate) uri_executable: Vec<String>,

    /// Number of instances. With more than one, the ids end in .0, .1 and so on, and a summary is
    /// printed instead of the output; use `mezzo logs` to see the output.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) instances: u32,

    /// Wait until all instances fit, and launch them together; at most 1,000. If an instance fails,
    /// the others are killed, unless the run has detached.
    #[arg(long, conflicts_with = "preempt")]
    pub(crate) gang: bool,

    /// Kill the tasks after this time, such as 30s or 5m.
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    pub(crate) timeout: Option<Duration>,

    /// Time between the stop signal and SIGKILL when a task is killed; the agent's default is 3s.
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    pub(crate) grace: Option<Duration>,

    /// Time to wait for a suitable offer before reporting which resources are missing. The task
    /// keeps waiting.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = positive_duration)]
    pub(crate) patience: Duration,

    /// Print the task ids once the tasks are running, and leave them running in the background.
    #[arg(short, long)]
    pub(crate) detach: bool,

    #[command(flatten)]
    pub(crate) input: InputArguments,

    /// Command and its arguments. For shell syntax, use `-- sh -c '…'`.
    #[arg(last = true, required_unless_present = "image", value_name = "COMMAND")]
    pub(crate) command: Vec<String>,

    // Keep the flattened groups last: clap applies a group's help heading to all fields that follow
    // the group.
    #[command(flatten)]
    pub(crate) container: ContainerArguments,

    #[command(flatten)]
    pub(crate) network: NetworkArguments,

    #[command(flatten)]
    pub(crate) io: IoArguments,

    #[command(flatten)]
    pub(crate) health: HealthArguments,

    #[command(flatten)]
    pub(crate) placement: PlacementArguments,
}

impl RunArguments {
    /// Returns the user for the `FrameworkInfo`. Tasks run as this user unless `--user` or their
    /// image names a user. With `--image` the result is root, so that an image without a user runs
    /// as root.
    pub(crate) fn user(&self, global: &Global) -> Result<String, Failure> {
        if self.container.image.is_some() {
            return Ok("root".to_owned());
        }
        if let Some(user) = &self.user {
            return Ok(user.clone());
        }
        global.task_user()
    }

    pub(crate) fn role<'a>(&'a self, global: &'a Global) -> &'a str {
        self.role.as_deref().or(global.default_role.as_deref()).unwrap_or("*")
    }

    /// Returns whether a flag or the context has chosen the role.
    pub(super) fn has_role(&self, global: &Global) -> bool {
        self.role.is_some() || global.default_role.is_some()
    }

    /// Returns the secrets that the flags name.
    pub(super) fn secret_references(&self) -> Vec<String> {
        let variables = self.secret.iter().map(|(_, secret)| secret);
        let files = self.secret_file.iter().map(|file| &file.secret);
        variables.chain(files).chain(&self.container.pull_secret).cloned().collect()
    }

    /// Returns `--name`, else the image's name, else the command's file name.
    pub(crate) fn name(&self) -> String {
        match &self.name {
            Some(name) => name.clone(),
            None => {
                let program = self.command.first().map(String::as_str);
                name_of_command(self.container.short_name().or(program).unwrap_or_default())
            }
        }
    }

    /// Builds the tasks in instance order. `--name` is used as the id. A name derived from the
    /// command gets a random suffix to distinguish it from other runs.
    pub(crate) fn tasks(&self) -> Vec<Task> {
        let name = self.name();
        let id_prefix = match &self.name {
            Some(name) => name.clone(),
            None => format!("{name}-{}", random_suffix()),
        };
        (0..self.instances)
            .map(|number| {
                let id = if self.instances == 1 {
                    id_prefix.clone()
                } else {
                    format!("{id_prefix}.{number}")
                };
                self.task(id, &name)
            })
            .collect()
    }

    fn task(&self, id: String, name: &str) -> Task {
        let check_ports = self.health.ports_needed().saturating_sub(self.network.published_ports());
        let mut task = Task::command(id, name)
            .cpus(self.cpus.unwrap_or(DEFAULT_CPUS))
            .mem(self.mem)
            .ports(usize::from(self.ports).max(check_ports))
            .gpus(self.gpus)
            .io_limits(self.io.limits())
            .argv(self.command.iter().map(String::as_str));
        task = self.container.apply(task);
        task = self.network.apply(task);
        task = self.input.apply(task);

        // Without an image, the task inherits `--user` from the framework.
        if let Some(user) = &self.user
            && self.container.image.is_some()
        {
            task = task.user(user);
        }
        if self.cpus.is_none() {
            task = task.cpu_limit(f64::INFINITY);
        }
        if self.revocable {
            task = task.revocable();
        }
        if let Some(disk) = self.disk {
            task = task.disk(disk);
        }
        if let Some(grace) = self.grace {
            task = task.kill_grace(grace);
        }
        if let Some(check) = self.health.check() {
            task = task.health_check(check);
        }

        for (name, value) in &self.env {
            task = task.env(name, value);
        }
        for (name, secret) in &self.secret {
            task = task.secret(name, Secret::named(secret));
        }
        for SecretFile { secret, path, mode } in &self.secret_file {
            let mut volume = Volume::file(Secret::named(secret), path);
            if let Some(mode) = mode {
                volume = volume.file_mode(mode.bits());
            }
            task = task.volume(volume);
        }

        for uri in &self.uri {
            task = task.uri(uri);
        }
        for uri in &self.uri_executable {
            let value = uri.clone();
            let executable = Some(true);
            task = task.fetch(Uri { value, executable, ..Uri::default() });
        }
        task
    }
}

pub(crate) fn parse_memory(text: &str) -> Result<f64, String> {
    match positive_megabytes(text)? {
        amount if amount < MEMORY_MIN => {
            Err(format!("a task needs at least {MEMORY_MIN} MiB of memory"))
        }
        amount => Ok(amount),
    }
}

pub(crate) fn parse_variable(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some(("", _)) => Err("the name before the = is missing".to_owned()),
        Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
        None => Err("not of the form NAME=VALUE".to_owned()),
    }
}

fn parse_custom_resource(text: &str) -> Result<(ResourceName, Scalar), String> {
    match text.split_once(':') {
        None | Some(("", _)) => Err("expected NAME:AMOUNT, such as fpgas:1".to_owned()),
        Some((name @ ("cpus" | "mem" | "disk" | "gpus" | "ports"), _)) => {
            Err(format!("'{name}' is not a custom resource; use --{name}"))
        }
        Some((name, amount)) => {
            Ok((name.into(), Scalar::from_f64(positive_amount(amount)?).unwrap_or(Scalar::MAX)))
        }
    }
}

/// Checks that a name is a valid task id and leaves room for an instance number.
fn parse_name(text: &str) -> Result<String, String> {
    if text.is_empty() || text == "." || text == ".." {
        return Err("must not be empty, '.' or '..'".to_owned());
    }
    if text.len() > 240 {
        return Err("must not be longer than 240 bytes".to_owned());
    }
    if text.contains(|c: char| c.is_control() || c == '/' || c == '\\') {
        return Err("must not contain /, \\ or control characters".to_owned());
    }
    Ok(text.to_owned())
}

fn name_of_command(program: &str) -> String {
    let file = program.rsplit('/').find(|part| !part.is_empty()).unwrap_or("");
    let name: String =
        file.chars().filter(|c| !c.is_control() && *c != '\\').take(NAME_LENGTH_MAX).collect();
    if name.is_empty() || name == "." || name == ".." { "task".to_owned() } else { name }
}

/// Returns five random letters and digits, from an alphabet without look-alike characters. The
/// randomness comes from `RandomState`, which the standard library seeds differently each time.
pub(crate) fn random_suffix() -> String {
    const LETTERS: &[u8; 32] = b"23456789abcdefghijkmnpqrstuvwxyz";
    let bits = RandomState::new().build_hasher().finish();
    (0..5).map(|n| char::from(LETTERS[(bits >> (5 * n)) as usize & 31])).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use mezzo_sdk::{CheckPort, Demand, HealthCheck};

    use super::*;

    #[derive(Debug, Parser)]
    struct CommandLine {
        #[command(flatten)]
        run: RunArguments,
    }

    fn parse(line: &[&str]) -> Result<RunArguments, String> {
        CommandLine::try_parse_from(std::iter::once("run").chain(line.iter().copied()))
            .map(|line| line.run)
            .map_err(|error| error.to_string())
    }

    fn assert_refused(line: &[&str], part: &str) {
        let error = parse(line).expect_err("refused");
        assert!(error.contains(part), "{error}");
    }

    #[test]
    fn applies_defaults() {
        let arguments = parse(&["--", "/bin/sleep", "1"]).expect("valid");
        let tasks = arguments.tasks();
        assert_eq!(tasks.len(), 1);
        assert_eq!(tasks[0].name(), "sleep");
        assert!(tasks[0].id().starts_with("sleep-") && tasks[0].id().len() == 11);
        let demand = Demand { cpus: 0.1, mem_mb: 32.0, disk_mb: 0.0, ports: 0, gpus: 0 };
        assert_eq!(tasks[0].demand(), demand);
        assert!(!arguments.detach);
    }

    #[test]
    fn uses_name_as_id_and_numbers_instances() {
        let arguments = parse(&["--name", "web", "--", "true"]).expect("valid");
        assert_eq!(arguments.tasks()[0].id(), "web");
        let arguments = parse(&["--name", "web", "--instances", "3", "--", "true"]).expect("valid");
        let tasks = arguments.tasks();
        let ids: Vec<&str> = tasks.iter().map(Task::id).collect();
        assert_eq!(ids, ["web.0", "web.1", "web.2"]);
    }

    #[test]
    fn passes_all_flags_to_task() {
        let arguments = parse(&[
            "--cpus",
            "0.5",
            "--mem",
            "64",
            "--disk",
            "10",
            "--ports",
            "2",
            "--gpus",
            "1",
            "--health-http",
            "/up",
            "--name",
            "t",
            "--env",
            "A=b=c",
            "--env",
            "E=",
            "--uri",
            "/x.tar",
            "--uri-executable",
            "http://x/run",
            "--grace",
            "2s",
            "--",
            "sh",
            "-c",
            "--",
            "x",
        ])
        .expect("valid");

        let task = &arguments.tasks()[0];
        let demand = Demand { cpus: 0.5, mem_mb: 64.0, disk_mb: 10.0, ports: 2, gpus: 1 };
        assert_eq!(task.demand(), demand);

        let expected = Task::command("t", "t")
            .cpus(0.5)
            .mem(64.0)
            .disk(10.0)
            .ports(2)
            .gpus(1)
            .argv(["sh", "-c", "--", "x"])
            .kill_grace(Duration::from_secs(2))
            .env("A", "b=c")
            .env("E", "")
            .uri("/x.tar")
            .fetch(Uri {
                value: "http://x/run".to_owned(),
                executable: Some(true),
                ..Uri::default()
            })
            .health_check(HealthCheck::http(CheckPort::Own(0), "/up"));
        assert_eq!(*task, expected);
    }

    #[test]
    fn wrong_usage_names_the_option_and_the_rule() {
        assert_refused(&["true"], "unexpected argument");
        assert_refused(&["--"], "required");
        assert_refused(&["--cpus", "0", "--", "true"], "--cpus <N>': the amount must be greater");
        assert_refused(&["--mem", "1", "--", "true"], "a task needs at least 32 MiB");
        assert_refused(&["--env", "A", "--", "true"], "not of the form NAME=VALUE");
        assert_refused(&["--env", "=A", "--", "true"], "the name before the = is missing");
        assert_refused(&["--secret-file", "key:/key:ro", "--", "true"], "use SECRET:PATH");
        assert_refused(&["--secret", "key", "--", "true"], "use NAME=SECRET with");
        assert_refused(&["--name", "a/b", "--", "true"], "must not contain /");
        assert_refused(&["--instances", "0", "--", "true"], "0 is not in 1..");
        assert_refused(&["--timeout", "5x", "--", "true"], "unknown unit");
    }

    #[test]
    fn derives_valid_name_from_any_command() {
        for (program, name) in
            [("/usr/bin/env", "env"), ("a\\b\n", "ab"), ("/", "task"), ("..", "task")]
        {
            assert_eq!(name_of_command(program), name);
        }
    }

    #[test]
    fn random_suffixes_differ() {
        let suffixes: std::collections::HashSet<String> =
            (0..20).map(|_| random_suffix()).collect();
        assert!(suffixes.len() > 15);
    }
}
