//! Definition of the command line.
//!
//! | module | purpose |
//! |---|---|
//! | `help` | the groups of commands, and the place of the connection flags in the help |
//! | `local_file` | `--file`, which sends a local file to a task |
//! | `plurals` | the singular and the plural of commands |
//! | `secret_file` | `--secret-file`, which mounts a secret in a task |
//! | `text_only` | the commands that refuse `--output json` |
//! | `values` | value parsers that several commands share |

pub(crate) mod external_volume;
pub(crate) mod help;
pub(crate) mod local_file;
mod plurals;
pub(crate) mod secret_file;
pub(crate) mod text_only;
pub(crate) mod values;

use std::ffi::OsString;
use std::sync::Arc;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgMatches, Args, CommandFactory, Parser, Subcommand};
use mezzo_enrollment::{CiSession, Directory};
use mezzo_sdk::{ConnectError, Identity, IdentityFlags, Master};

use crate::app::{
    AppArguments, DomainArguments, EventsArguments, JobArguments, NotifyArguments, RoutesArguments,
    SecretArguments,
};
use crate::backup::BackupArguments;
use crate::client::context::{ContextCommand, ContextName, LeadersFile};
use crate::client::local_machine;
use crate::cluster::admin::{DrainArguments, MaintenanceCommand, QuotaCommand, WeightsCommand};
use crate::cluster::can_i::CanIArguments;
use crate::cluster::images::ImagesArguments;
use crate::cluster::plugins::PluginsCommand;
use crate::cluster::ui::UiArguments;
use crate::cluster::volumes::VolumesArguments;
use crate::cluster::{ClusterCommand, LoginArguments, LoginsCommand, UsersCommand};
use crate::consent::Consent;
#[cfg(feature = "daemons")]
use crate::daemon::{
    self, certs::CertsArguments, dev::DevFlags, doctor::DoctorArguments, registry::LogCommand,
};
use crate::output::Format;
use crate::output::completion::CompletionArguments;
use crate::output::failure::Failure;
use crate::service::ServiceArguments;
use crate::task::explain::ExplainCommand;
use crate::task::files::{CpArguments, FsArguments};
use crate::task::kill::KillArguments;
use crate::task::list::{AgentsArguments, FrameworksArguments, PsArguments};
use crate::task::logs::LogsArguments;
use crate::task::resize::ResizeArguments;
use crate::task::run::RunArguments;
use crate::task::session::{AttachArguments, DebugArguments, ExecArguments, PortForwardArguments};
use crate::task::usage::{StatsArguments, TopArguments};

pub(crate) const DEFAULT_MASTER: &str = "127.0.0.1:5050";

/// Mezzo runs your programs on a cluster of Linux machines.
#[derive(Debug, Parser)]
#[command(
    name = "mezzo",
    bin_name = "mezzo",
    version,
    propagate_version = true,
    max_term_width = help::WIDTH_MAX
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) global: Global,

    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Parses a command line. The layout of the help takes longer to build than the commands, so only
/// a request for help or a mistake pays for it.
pub(crate) fn parse(argv: &[OsString]) -> Result<ArgMatches, clap::Error> {
    let matches = plurals::add_aliases(Arguments::command()).try_get_matches_from(argv);
    matches.or_else(|_| command_line().try_get_matches_from(argv))
}

/// Returns the definition of [`Arguments`] with the layout of the help, and the plurals.
pub(crate) fn command_line() -> clap::Command {
    let mezzo = Arguments::command();
    let template = help::template(&mezzo);
    let mezzo = text_only::hide_output_flag(help::list_connection_flags_once(mezzo), "");
    plurals::add_aliases(help::put_common_flags_first(mezzo)).help_template(template)
}

/// Returns `mezzo` and every command below it, each with the flags that it inherits.
#[cfg(test)]
pub(crate) fn all_commands() -> Vec<clap::Command> {
    let mut mezzo = command_line().disable_help_subcommand(true);
    mezzo.build();

    let mut commands = Vec::new();
    let mut pending = vec![mezzo];
    while let Some(command) = pending.pop() {
        pending.extend(command.get_subcommands().cloned());
        commands.push(command);
    }
    commands
}

/// Options of every command that talks to a master.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Global {
    /// Context with the masters, identity and default role; daemons ignore it [default: the current
    /// context, unless --master or MEZZO_LOGIN is set]
    #[arg(long, value_name = "NAME", global = true, env = "MEZZO_CONTEXT")]
    pub(crate) context: Option<ContextName>,

    /// Addresses of the masters: HOST:PORT[,HOST:PORT...], zk://HOST:PORT,.../PATH, srv://NAME, or
    /// file:///PATH of a file that contains one of these. Requests go to the leader.
    #[arg(
        long,
        value_name = "MASTERS",
        global = true,
        env = "MEZZO_MASTER",
        default_value = DEFAULT_MASTER
    )]
    pub(crate) master: String,

    #[command(flatten)]
    pub(crate) identity: IdentityFlags,

    /// Output format.
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value_t = Format::Table)]
    #[arg(global = true, help_heading = "Output")]
    pub(crate) output: Format,

    #[command(flatten)]
    pub(crate) consent: Consent,

    /// The identity from `MEZZO_LOGIN`, which replaces the flags.
    #[arg(skip)]
    pub(crate) ci_session: Option<Box<CiSession>>,

    /// The role of the context.
    #[arg(skip)]
    pub(crate) default_role: Option<String>,

    /// The Unix user of the context.
    #[arg(skip)]
    pub(crate) default_user: Option<String>,

    /// True if the scheduler's address comes from a variable, which `--context` overrides.
    #[arg(skip)]
    pub(crate) ignores_scheduler_address: bool,
}

impl Global {
    /// Loads the certificates and credentials to present to the masters.
    pub(crate) fn identity(&self) -> Result<Identity, Failure> {
        match &self.ci_session {
            Some(session) => Ok(session.identity.clone()),
            None => Identity::read(&self.identity).map_err(|error| Failure::of(&error)),
        }
    }

    /// Returns the id of the login that this command uses, if any.
    pub(crate) fn login_id(&self) -> Option<String> {
        match &self.ci_session {
            Some(session) => Some(session.login_id.clone()),
            None => Directory::of(&self.identity)?.login_id(),
        }
    }

    /// Returns the user of a task that has neither an image nor `--user`.
    pub(crate) fn task_user(&self) -> Result<String, Failure> {
        self.default_user.clone().map_or_else(crate::platform::default_user, Ok)
    }

    /// Connects to the masters.
    pub(crate) async fn connect(&self) -> Result<Master, Failure> {
        // A CI login writes no file, even on a machine that has contexts.
        let leaders =
            if self.ci_session.is_some() { LeadersFile::default() } else { LeadersFile::locate() };
        let is_default = self.master == DEFAULT_MASTER && self.ci_session.is_none();

        match Master::connect_with_memory(self.identity()?, &self.master, Arc::new(leaders)).await {
            Err(error @ ConnectError::Unreachable { .. }) if is_default => {
                Err(Failure::from(error).hint(local_machine::advice()))
            }
            connected => Ok(connected?),
        }
    }
}

/// Returns hidden copies of the [`Global`] flags, for a subcommand that ignores them. clap prefers
/// a subcommand's own flag to the global flag with the same id, so the subcommand still accepts the
/// flags but its help omits them.
pub(crate) fn hidden_global_flags() -> Vec<Arg> {
    let global = Global::augment_args(clap::Command::new("mezzo"));
    global.get_arguments().map(|flag| flag.clone().hide(true)).collect()
}

/// Like [`hidden_global_flags`], but leaves `--output` visible.
pub(crate) fn hidden_connection_flags() -> impl Iterator<Item = Arg> {
    hidden_global_flags().into_iter().filter(|flag| flag.get_id() != "output")
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a secure cluster, and add or remove its machines.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Add, list and remove the users of a cluster.
    #[command(subcommand)]
    Users(UsersCommand),
    /// Log in to a cluster with a token from `mezzo users add`.
    #[command(args(hidden_global_flags()))]
    Login(LoginArguments),
    /// Create a login for CI, and list or revoke single logins.
    #[command(subcommand)]
    Logins(LoginsCommand),
    /// Show your name, permissions and login.
    Whoami,
    /// Start a master.
    #[cfg(feature = "daemons")]
    Master(Box<daemon::master::Flags>),
    /// Remove a master, or transfer the leadership.
    #[cfg(not(feature = "daemons"))]
    #[command(subcommand)]
    Master(crate::cluster::masters::MembershipCommand),
    /// Start an agent on this machine.
    #[cfg(feature = "daemons")]
    Agent(Box<daemon::agent::Flags>),
    /// Start the app scheduler, which keeps apps running and serves Marathon's API.
    #[cfg(feature = "daemons")]
    AppScheduler(Box<daemon::schedulers::AppFlags>),
    /// Start the service scheduler, which operates stateful services.
    #[cfg(feature = "daemons")]
    ServiceScheduler(Box<daemon::schedulers::ServiceFlags>),
    /// Start a router, which forwards HTTP, HTTPS, gRPC and TCP to apps.
    #[cfg(feature = "daemons")]
    Router(Box<daemon::router::RouterFlags>),
    /// Start a master, an agent and the schedulers in one process, to try things out.
    #[command(args(hidden_global_flags()))]
    #[cfg(feature = "daemons")]
    Dev(DevFlags),
    /// Run apps: keep them alive, route requests to them, and update them without downtime.
    App(AppArguments),
    /// Run tasks to completion, once or on a schedule.
    Job(JobArguments),
    /// List the releases, changes and problems of apps, jobs and services.
    Events(EventsArguments),
    /// List the routes of apps with their traffic and certificates, and the routers.
    Routes(RoutesArguments),
    /// List, assign and free the domains, hosts and TCP ports of routes.
    Domain(DomainArguments),
    /// Store passwords, keys and registry logins for tasks.
    Secret(SecretArguments),
    /// Choose the storage for backups. `mezzo app` makes and restores them.
    Backup(BackupArguments),
    /// Send failures and other events to a chat or another webhook.
    Notify(NotifyArguments),
    /// Operate stateful services, such as Kafka, Cassandra and MySQL.
    Service(ServiceArguments),
    /// Run a command on the cluster, show its output and exit with its exit code.
    Run(RunArguments),
    /// Print a link that logs in to the web interface. With TLS, serve the page on this machine
    /// until Ctrl-C.
    Ui(UiArguments),
    /// List, choose and edit the named settings for clusters.
    #[command(subcommand)]
    Context(ContextCommand),
    /// Show the health of the cluster.
    Status,
    /// Check this machine, and name the remedy for each fault.
    #[cfg(feature = "daemons")]
    Doctor(DoctorArguments),
    /// List tasks.
    Ps(PsArguments),
    /// List agents.
    Agents(AgentsArguments),
    /// List masters.
    Masters,
    /// Inspect, verify, back up or restore the masters' replicated log. For task output, see
    /// `logs`.
    #[command(subcommand)]
    #[cfg(feature = "daemons")]
    Log(LogCommand),
    /// Mark an agent and its tasks as permanently gone, and ban its id from registering again.
    ///
    /// This cannot be undone. If the agent still runs or returns, it kills its tasks. Stateful
    /// services give up their volumes on the agent, and replace those nodes. The command deletes no
    /// files. If the agent has the only copy of any data, the command needs --delete-data.
    MarkAgentGone {
        /// The agent's name, address or id, as `mezzo agents` shows it.
        agent: String,
        /// Proceed although the agent runs instances that no other agent can take.
        #[arg(long)]
        force: bool,
    },
    /// Move an agent's tasks away, and stop offering its resources until it is reactivated.
    Drain(DrainArguments),
    /// Stop offering an agent's resources. Its tasks keep running.
    Deactivate {
        /// The agent's name, address or id, as `mezzo agents` shows it.
        agent: String,
    },
    /// Offer the resources of a drained or deactivated agent again.
    Reactivate {
        /// The agent's name, address or id, as `mezzo agents` shows it.
        agent: String,
    },
    /// Schedule, start and stop machine maintenance.
    #[command(subcommand)]
    Maintenance(MaintenanceCommand),
    /// Explain why offers are or are not made, or show the history of a task.
    #[command(subcommand)]
    Explain(ExplainCommand),
    /// List the plugins of the cluster, or test a plugin.
    #[command(subcommand)]
    Plugins(PluginsCommand),
    /// Manage the resource guarantees and limits of roles.
    #[command(subcommand)]
    Quota(QuotaCommand),
    /// Manage the weights that determine each role's share of the cluster.
    #[command(subcommand)]
    Weights(WeightsCommand),
    /// List frameworks, or remove one.
    Frameworks(FrameworksArguments),
    /// Print a task's stdout and stderr.
    Logs(LogsArguments),
    /// Run a command or a shell in a running task.
    Exec(ExecArguments),
    /// Run tools from another image beside a running task, with its processes and network.
    Debug(DebugArguments),
    /// Connect to the output and input of a running task.
    Attach(AttachArguments),
    /// Forward local TCP ports to a running task.
    PortForward(PortForwardArguments),
    /// List a directory of a task's sandbox, or print a file.
    Fs(FsArguments),
    /// Copy a file or directory from or to a task.
    Cp(CpArguments),
    /// Build, list, pull and remove container images.
    Images(ImagesArguments),
    /// List and remove persistent and named volumes.
    Volumes(VolumesArguments),
    /// Show the resource usage of a running task.
    Stats(StatsArguments),
    /// Watch the resource usage of all running tasks.
    Top(TopArguments),
    /// Kill a task.
    Kill(KillArguments),
    /// Change the CPUs or memory of a running task without restarting it.
    Resize(ResizeArguments),
    /// Check whether the ACLs allow a principal to perform an action, and show the deciding rule.
    CanI(CanIArguments),
    /// Create a TLS certificate, and on first use the cluster's certificate authority.
    #[command(args(hidden_global_flags()))]
    #[cfg(feature = "daemons")]
    Certs(CertsArguments),
    /// Read a secret from stdin and print its hash, for the masters' --credentials file.
    #[command(args(hidden_global_flags()))]
    #[cfg(feature = "daemons")]
    HashSecret,
    /// Print a shell completion script.
    #[command(args(hidden_global_flags()))]
    Completion(CompletionArguments),
    /// Print the version of this program.
    #[command(args(hidden_connection_flags()))]
    Version,
}

impl Command {
    /// Returns whether the command takes its settings from a context. A daemon must never act as
    /// the user who starts it.
    pub(crate) fn uses_context(&self) -> bool {
        match self {
            #[cfg(feature = "daemons")]
            Self::Master(flags) => flags.calls_leader(),
            #[cfg(feature = "daemons")]
            Self::Log(command) => matches!(command, LogCommand::Backup { work_dir: None, .. }),
            #[cfg(feature = "daemons")]
            Self::Agent(_)
            | Self::AppScheduler(_)
            | Self::ServiceScheduler(_)
            | Self::Router(_)
            | Self::Dev(_)
            | Self::Cluster(ClusterCommand::Init(_) | ClusterCommand::Join(_))
            | Self::Cluster(ClusterCommand::Reset(_) | ClusterCommand::ResetStep(_))
            | Self::Doctor(_)
            | Self::Certs(_)
            | Self::HashSecret => false,
            Self::Backup(arguments) => arguments.uses_context(),
            Self::Context(_) | Self::Login(_) | Self::Completion(_) | Self::Version => false,
            _ => true,
        }
    }
}

/// Adds the corrected command to common usage errors, such as `mezzo run echo` and
/// `mezzo log TASK`. `line` is the command line that caused the error.
pub(crate) fn add_tip(mut error: clap::Error, line: &[OsString]) -> clap::Error {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let usage = context(ContextKind::Usage);
    let is_flag = context(ContextKind::InvalidArg).starts_with('-');

    let tip = match error.kind() {
        ErrorKind::UnknownArgument if usage.contains("mezzo run ") && !is_flag => {
            format!("put -- before the command: {}", corrected_run(line))
        }
        ErrorKind::UnknownArgument if usage.contains("mezzo app create ") && !is_flag => {
            "put -- before the command: mezzo app create NAME [OPTIONS] -- COMMAND".to_owned()
        }
        ErrorKind::UnknownArgument if usage.contains("mezzo secret set ") && !is_flag => {
            "type the value at the prompt, or pass it on stdin: mezzo secret set NAME < FILE"
                .to_owned()
        }
        ErrorKind::UnknownArgument if usage.contains("mezzo notify add ") && !is_flag => {
            "the URL is a secret, so pass it on stdin: mezzo notify add NAME < FILE".to_owned()
        }
        ErrorKind::UnknownArgument if usage.contains("mezzo app apply ") && !is_flag => {
            "name the file with -f: mezzo app apply -f FILE".to_owned()
        }
        ErrorKind::InvalidSubcommand
            if usage.contains("mezzo [OPTIONS] ")
                && ["deploy", "up", "compose", "stack"]
                    .contains(&context(ContextKind::InvalidSubcommand).as_str()) =>
        {
            "to deploy a Compose file, use: mezzo app apply -f compose.yaml --wait".to_owned()
        }
        ErrorKind::InvalidSubcommand
            if usage.contains("mezzo secret ")
                && ["create", "add", "put"]
                    .contains(&context(ContextKind::InvalidSubcommand).as_str()) =>
        {
            "to store a secret, use: mezzo secret set NAME < FILE".to_owned()
        }
        ErrorKind::InvalidSubcommand if usage.contains("mezzo log ") => {
            let task = shell_quoted(&context(ContextKind::InvalidSubcommand));
            format!("to print a task's output, use: mezzo logs {task}")
        }
        _ => return error,
    };

    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    error
}

/// Returns `line`, a `mezzo run` command, with the missing `--` inserted. Replaces the flags with
/// `[OPTIONS]`, because they may contain passwords.
fn corrected_run(line: &[OsString]) -> String {
    // clap reports the unexpected word but not its position, and the same word may also be the
    // value of a flag.
    let is_unexpected = |index: usize| {
        Arguments::try_parse_from(&line[..=index])
            .is_err_and(|error| error.kind() == ErrorKind::UnknownArgument)
    };
    let start = (0..line.len()).take_while(|&index| !is_unexpected(index)).count();
    let (before, command) = line.split_at(start);
    let options = if matches!(before, [_mezzo, _run]) { "" } else { " [OPTIONS]" };
    let command = Vec::from_iter(command.iter().map(|word| shell_quoted(&word.to_string_lossy())));
    format!("mezzo run{options} -- {}", command.join(" "))
}

/// Quotes `word` if a shell would otherwise split or expand it.
fn shell_quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_./:=,@+".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_is_consistent() {
        command_line().debug_assert();
    }

    #[test]
    fn every_output_flag_has_a_short_form() {
        for command in all_commands() {
            for flag in command.get_arguments().filter(|flag| flag.get_long() == Some("output")) {
                assert_eq!(flag.get_short(), Some('o'), "{}", command.get_name());
            }
        }
    }

    /// clap would store both values under one id, and panic when it reads the wrong type.
    #[test]
    fn no_positional_argument_has_the_id_of_a_global_flag() {
        let mezzo = Arguments::command();
        let globals = Vec::from_iter(mezzo.get_arguments().map(Arg::get_id));

        let mut commands = Vec::from_iter(mezzo.get_subcommands());
        while let Some(command) = commands.pop() {
            for id in command.get_positionals().map(Arg::get_id) {
                assert!(!globals.contains(&id), "{id} of {}", command.get_name());
            }
            commands.extend(command.get_subcommands());
        }
    }

    fn help_of(subcommand: &str) -> String {
        let line = format!("mezzo {subcommand} -h");
        command_line().try_get_matches_from(line.split(' ')).expect_err("help").to_string()
    }

    #[test]
    fn help_lists_own_flags_before_connection_flags() {
        let help = help_of("run");
        let parts = ["Arguments:", "--detach", "Health check:", "Output:", "Connection flags"];
        assert!(parts.map(|part| help.find(part).expect(part)).is_sorted(), "{help}");
    }

    #[test]
    fn help_omits_global_flags_that_subcommand_ignores() {
        for (subcommand, has_connection, has_output) in [
            ("dev", false, false),
            ("certs", false, false),
            ("hash-secret", false, false),
            ("completion", false, false),
            ("master repair", false, false),
            ("master recover-from-minority", false, false),
            ("agent prepare-shutdown", false, false),
            ("agent repair", false, false),
            ("agent reset-term", false, false),
            ("log verify", false, false),
            ("log restore", false, false),
            ("log inspect", false, true),
            ("ps", true, true),
        ] {
            let help = help_of(subcommand);
            assert_eq!(help.contains("\nConnection"), has_connection, "{help}");
            assert_eq!(help.contains("Output:"), has_output, "{help}");
        }
    }

    #[test]
    fn subcommand_accepts_hidden_global_flags() {
        let arguments = Arguments::try_parse_from(["mezzo", "hash-secret", "--master", "m:1"]);
        assert_eq!(arguments.expect("valid").global.master, "m:1");
    }

    #[test]
    fn common_usage_errors_show_corrected_command() {
        let error = |words: &[&str]| {
            let line = Vec::from_iter(["mezzo"].iter().chain(words).map(OsString::from));
            add_tip(Arguments::try_parse_from(&line).expect_err("invalid"), &line).to_string()
        };

        for (words, corrected) in [
            (&["run", "echo", "hi"][..], "mezzo run -- echo hi"),
            (&["run", "--name", "ls", "ls", "-l"], "mezzo run [OPTIONS] -- ls -l"),
            (&["run", "echo", "$HOME", "it's", ""], r"mezzo run -- echo '$HOME' 'it'\''s' ''"),
            (&["log", "web2"], "mezzo logs web2"),
            (&["secret", "set", "key", "value"], "mezzo secret set NAME < FILE"),
            (&["secret", "create", "key"], "mezzo secret set NAME < FILE"),
            (&["notify", "add", "chat", "https://chat"], "mezzo notify add NAME < FILE"),
            (&["app", "create", "web", "sleep"], "mezzo app create NAME [OPTIONS] -- COMMAND"),
            (&["app", "apply", "compose.yaml"], "mezzo app apply -f FILE"),
            (&["deploy"], "mezzo app apply -f compose.yaml --wait"),
        ] {
            let message = error(words);
            assert!(message.contains(&format!(": {corrected}\n")), "{message}");
        }
        assert!(!error(&["run", "--typo"]).contains("put -- before"));
    }

    #[test]
    fn agent_accepts_master_flag_before_or_after_subcommand() {
        for line in [["mezzo", "agent", "--master", "m:1"], ["mezzo", "--master", "m:1", "agent"]] {
            let arguments = Arguments::try_parse_from(line).expect("valid");
            let Command::Agent(flags) = arguments.command else { panic!("agent") };
            assert_eq!(flags.agent.master, "m:1", "{line:?}");
        }
    }
    #[test]
    fn leave_argument_does_not_override_master_flag() {
        let arguments =
            Arguments::try_parse_from(["mezzo", "--master", "m:1", "master", "leave", "3"]);
        assert_eq!(arguments.expect("valid").global.master, "m:1");
    }
}
