//! The commands that set up and operate a cluster. The crate `mezzo-enrollment` handles the keys
//! and calls of `mezzo cluster`, `mezzo users` and `mezzo login`.
//!
//! | module | purpose |
//! |---|---|
//! | `machine` | `mezzo cluster init`, `join`, `add-router`, `readdress` and `reset`, which configure this machine's daemons |
//! | `members` | listing and removing machines |
//! | `network` | the settings and the state of the cluster network |
//! | `tokens`, `users`, `login`, `logins`, `whoami` | the commands with these names |
//! | `status` | the health of the cluster |
//! | `masters` | listing and removing masters, leadership transfer |
//! | `admin` | drains, maintenance, quotas, weights |
//! | `gone` | `mezzo mark-agent-gone` |
//! | `sole_copies` | the check that giving up an agent loses no data |
//! | `images`, `volumes` | the images and volumes of agents |
//! | `plugins` | the state of plugins, and their test |
//! | `can_i` | queries of the access control lists |
//! | `ui` | login links and the local proxy for the web interface |

pub(crate) mod admin;
#[cfg(feature = "daemons")]
mod admitted;
pub(crate) mod can_i;
pub(crate) mod gone;
pub(crate) mod images;
mod login;
mod logins;
#[cfg(feature = "daemons")]
mod machine;
pub(crate) mod masters;
mod members;
mod network;
pub(crate) mod plugins;
mod sole_copies;
pub(crate) mod status;
mod tokens;
pub(crate) mod ui;
mod users;
pub(crate) mod volumes;
mod whoami;

use std::time::UNIX_EPOCH;

use mezzo_enrollment::{Client, EnrollmentError};

#[cfg(feature = "daemons")]
pub(crate) use self::admitted::print_admitted;
pub(crate) use self::login::{LoginArguments, login};
pub(crate) use self::logins::{LoginsCommand, logins};
#[cfg(feature = "daemons")]
pub(crate) use self::machine::{Daemon, SavedKeys, environment, systemd};
pub(crate) use self::users::{UsersCommand, users};
pub(crate) use self::whoami::whoami;
use crate::arguments::Global;
use crate::output::failure::Failure;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum ClusterCommand {
    /// Create a secure cluster with this machine as its first master, and print the commands for
    /// the other machines.
    #[cfg(feature = "daemons")]
    #[command(args(crate::arguments::hidden_global_flags()))]
    Init(machine::InitArguments),
    /// Join this machine to a cluster, as an agent, a master or a router, as the token says.
    #[cfg(feature = "daemons")]
    #[command(args(crate::arguments::hidden_global_flags()))]
    Join(machine::JoinArguments),
    /// Start a router on a master's machine that was set up with --no-router.
    #[cfg(feature = "daemons")]
    #[command(args(crate::arguments::hidden_global_flags()))]
    AddRouter(machine::add_router::AddRouterArguments),
    /// Bring this machine back after its IP address has changed. It keeps its identity and volumes,
    /// and its tasks start again.
    #[cfg(feature = "daemons")]
    #[command(args(crate::arguments::hidden_global_flags()))]
    Readdress(machine::readdress::ReaddressArguments),
    /// Take this machine out of its cluster: stop its daemons and tasks, and delete its keys and
    /// state, but keep the files of its volumes.
    #[cfg(feature = "daemons")]
    #[command(args(crate::arguments::hidden_global_flags()))]
    Reset(machine::reset::ResetArguments),
    /// Run one step of `reset` for one daemon.
    #[cfg(feature = "daemons")]
    #[command(hide = true)]
    ResetStep(machine::reset_step::StepArguments),
    /// Create, list and revoke tokens.
    #[command(subcommand)]
    Token(tokens::TokenCommand),
    /// Show the network that connects the tasks of all machines, or enable or change it.
    Network {
        #[command(subcommand)]
        command: Option<network::NetworkCommand>,
    },
    /// Show or change how https:// routes get certificates from Let's Encrypt or another ACME
    /// authority.
    Acme(crate::app::AcmeArguments),
    /// Show or change the wildcard domain, and the ports that TCP routes may use.
    Router(crate::app::RouterSettingsArguments),
    /// List the machines that have joined.
    #[command(alias = "list")]
    Ls,
    /// Remove a machine permanently, end its tasks, and lock it out.
    ///
    /// If the machine has the only copy of any data, the command needs --delete-data.
    #[command(alias = "remove")]
    Rm {
        /// Name or IP address of the machine, as `mezzo cluster ls` shows them.
        machine: String,
        /// Proceed although the machine runs instances that no other agent can take. After
        /// a restore, also lock out a machine that is newer than the backup.
        #[arg(long)]
        force: bool,
        /// After a restore, take MACHINE for the --hostname with which an unlisted machine joined.
        #[arg(long, requires = "force")]
        by_hostname: bool,
    },
}

pub(crate) async fn cluster(global: &Global, command: ClusterCommand) -> Result<(), Failure> {
    match command {
        #[cfg(feature = "daemons")]
        ClusterCommand::Init(arguments) => machine::init(arguments).await,
        #[cfg(feature = "daemons")]
        ClusterCommand::Join(arguments) => machine::join(arguments).await,
        #[cfg(feature = "daemons")]
        ClusterCommand::AddRouter(arguments) => machine::add_router::add_router(arguments).await,
        #[cfg(feature = "daemons")]
        ClusterCommand::Readdress(arguments) => machine::readdress::readdress(arguments).await,
        #[cfg(feature = "daemons")]
        ClusterCommand::Reset(arguments) => machine::reset::reset(global, arguments).await,
        #[cfg(feature = "daemons")]
        ClusterCommand::ResetStep(arguments) => machine::reset_step::run(arguments).await,
        ClusterCommand::Token(command) => tokens::token(global, command).await,
        ClusterCommand::Network { command } => network::run(global, command).await,
        ClusterCommand::Acme(arguments) => crate::app::acme(global, arguments).await,
        ClusterCommand::Router(arguments) => crate::app::router_settings(global, arguments).await,
        ClusterCommand::Ls => members::list(global).await,
        ClusterCommand::Rm { machine, force, by_hostname } => {
            members::remove(global, &machine, force, by_hostname).await
        }
    }
}

fn client(global: &Global) -> Result<Client, Failure> {
    let identity = global.identity()?;
    if !identity.is_encrypted() {
        return Err(Failure::new("you are not logged in to a cluster of `mezzo cluster init`")
            .hint("run this command as root on a master, or use `mezzo login` or MEZZO_LOGIN; --master and MEZZO_MASTER turn the current context off"));
    }
    Ok(Client::new(identity, &global.master)?)
}

/// Returns the seconds since 1970.
fn now() -> f64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64()
}

impl From<EnrollmentError> for Failure {
    fn from(error: EnrollmentError) -> Self {
        Failure::of(&error)
    }
}
