//! `mezzo cluster init` and `mezzo cluster join`.
//!
//! Both commands get certificates, write the settings, store a record, and start the daemons. Each
//! step can be repeated. Once the record exists, the same command only starts the daemons, so it
//! also works while no master leads.
//!
//! - `node`: this machine's address and daemons
//! - `network`: the initial cluster network, and the checks of this machine's address and routes
//! - `router`, `add_router`: the router's ports, and `mezzo cluster add-router`
//! - `daemon`: the names and settings of each daemon
//! - `config_dir`, `lock`, `saved_keys`: the files in `/etc/mezzo`
//! - `environment`: the operator's own settings
//! - `admin`: root's context, and the first tokens
//! - `systemd`, `foreground`: the two ways to run the daemons
//! - `readdress`: `mezzo cluster readdress`, which changes this machine's address
//! - `reset`, `reset_step`: `mezzo cluster reset`, which undoes both commands

pub(super) mod add_router;
mod admin;
mod config_dir;
mod daemon;
pub(crate) mod environment;
mod foreground;
mod lock;
mod network;
mod node;
pub(super) mod readdress;
pub(super) mod reset;
pub(super) mod reset_step;
mod router;
mod saved_keys;
pub(crate) mod systemd;

use std::path::PathBuf;
use std::time::Duration;

use mezzo_authorization::CLUSTER_ACLS;
use mezzo_enrollment::{DEFAULT_LIFETIME, Holder, Machine, Subject, TokenKind};

use self::config_dir::{ConfigDir, Origin, Record};
pub(crate) use self::daemon::Daemon;
use self::daemon::Settings;
use self::foreground::Supervisor;
use self::network::{CheckFlags, NetworkFlags};
use self::node::{Node, NodeFlags};
use self::readdress::AddressChange;
pub(crate) use self::saved_keys::SavedKeys;
use super::tokens::{Expiry, TokenArgument, wrong_command};
use crate::arguments::values::positive_duration;
use crate::client::local_machine::DEFAULT_CONFIG_DIR;
use crate::daemon::Signals;
use crate::output::failure::Failure;
use crate::output::print_text;

#[derive(Debug, clap::Args)]
pub(crate) struct InitArguments {
    #[command(flatten)]
    node: NodeFlags,
    #[command(flatten)]
    start: StartFlags,
    #[command(flatten)]
    expiry: Expiry,
    #[command(flatten)]
    network: NetworkFlags,
    #[command(flatten)]
    checks: CheckFlags,

    /// Lifetime of the cluster's certificates, which renew themselves [default: 30d]
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    certificate_lifetime: Option<Duration>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct JoinArguments {
    #[command(flatten)]
    token: TokenArgument,
    #[command(flatten)]
    node: NodeFlags,
    #[command(flatten)]
    start: StartFlags,
    #[command(flatten)]
    checks: CheckFlags,
}

#[derive(Debug, clap::Args)]
struct StartFlags {
    /// Run the daemons as children of this command instead of through systemd, and print `ready`
    /// when they serve.
    #[arg(long)]
    foreground: bool,

    /// Directory for the settings and keys. Another directory needs --foreground.
    #[arg(long, value_name = "DIR", env = "MEZZO_CONFIG_DIR", default_value = DEFAULT_CONFIG_DIR)]
    config_dir: PathBuf,
}

pub(super) async fn init(arguments: InitArguments) -> Result<(), Failure> {
    let InitArguments { node, start, expiry, network, checks, certificate_lifetime } = arguments;
    let (config, previous) = start.prepare()?;
    let old_node = previous.as_ref().map(|record| &record.node);
    if let Some(old_node) = old_node {
        start.check_address(old_node)?;
    }

    let node = node.resolve(TokenKind::Master, &[], old_node)?;
    checks.check_family(&node, old_node)?;
    if let Some(Record { origin: Origin::Init { .. }, .. }) = previous {
        network.check_unchanged(&config.settings(Daemon::Master)?)?;
    }

    let record = match previous {
        Some(record) if record.node == node && matches!(record.origin, Origin::Init { .. }) => {
            record
        }
        Some(record)
            if node.adds_agent_to(&record.node) && matches!(record.origin, Origin::Init { .. }) =>
        {
            add_agent(&config, record)?
        }
        Some(record) => return Err(record.conflict("a cluster")),
        None => {
            let lifetime = certificate_lifetime.unwrap_or(DEFAULT_LIFETIME);
            // The registry of a restored cluster has its network and its users.
            let is_restored = check_restored_keys(&config, &node)?;
            let network = if is_restored && network == NetworkFlags::default() {
                Settings::new()
            } else {
                network.resolve(&node, &checks)?
            };
            let origin = Origin::Init { has_printed_tokens: is_restored };
            create_cluster(&config, &node, origin, lifetime, &network)?
        }
    };

    let announce = async {
        print_text(&format!("This machine is {node}.\n"))?;
        if let Origin::Init { has_printed_tokens: false } = record.origin {
            if let Some(advice) = network::firewall_advice(&config.settings(Daemon::Master)?) {
                print_text(&advice)?;
            }
            admin::print_first_tokens(&config, expiry.ttl).await?;
            config.save(&Record { origin: Origin::Init { has_printed_tokens: true }, ..record })?;
        }
        print_text("`mezzo cluster token create` and `mezzo users add` print new tokens.\n")
    };
    start.run(&config, &node, announce).await
}

/// Returns whether the machine has the keys of a master that has run before. Fails if they belong
/// to another address.
fn check_restored_keys(config: &ConfigDir, node: &Node) -> Result<bool, Failure> {
    let master = config.identity(Holder::Master);
    if !master.is_enrolled() || master.is_new_cluster() {
        return Ok(false);
    }

    let Subject { name, hosts, .. } = master.enrollment()?.subject;
    let former = Machine { name, hosts };
    if former.has_address(&node.master_address()) {
        return Ok(true);
    }
    let message = format!(
        "the keys in {} belong to the master {}, and this machine is {}",
        master.path().display(),
        former.hosts.join(", "),
        node.hostname
    );
    Err(Failure::new(message).hint(
        "give this machine that address; or move --config-dir and the work directory away, and \
         restore a snapshot with the keys for this address",
    ))
}

fn create_cluster(
    config: &ConfigDir,
    node: &Node,
    origin: Origin,
    lifetime: Duration,
    network: &Settings,
) -> Result<Record, Failure> {
    // A complete directory keeps its CA.
    if !config.identity(Holder::Master).is_enrolled() {
        config.save_earlier_keys(node)?;
    }

    let identities = config.create_identities(node)?;
    mezzo_enrollment::init(&node.names(), &node.master_address(), lifetime, &identities)?;
    let ca = config.identity(Holder::Master).ca()?.fingerprint();
    let record = Record { ca, node: node.clone(), origin, reset: None };
    configure(config, &record, CLUSTER_ACLS, &[], network)?;
    Ok(record)
}

pub(super) async fn join(arguments: JoinArguments) -> Result<(), Failure> {
    let JoinArguments { token, node, start, checks } = arguments;
    let token = token.parse()?;
    if matches!(token.kind, TokenKind::User | TokenKind::Ci) {
        return Err(wrong_command(token.kind));
    }

    let (config, mut previous) = start.prepare()?;
    let before_move = previous.as_ref().map(|record| record.node.clone());
    if let Some(record) = &mut previous
        && record.ca == token.ca
    {
        let change = AddressChange { config: &config, start: &start, checks: &checks };
        change.before_join(record, &node.address, &token).await?;
    }

    let old_node = previous.as_ref().map(|record| record.node.clone());
    let node = node.resolve(token.kind, &token.masters, old_node.as_ref())?;
    checks.check_family(&node, old_node.as_ref())?;

    let origin = Origin::Join { token_id: token.secret.id() };
    match previous {
        Some(record) if record.ca != token.ca => {
            return Err(record.conflict("another cluster"));
        }
        Some(record) if node.adds_agent_to(&record.node) => {
            add_agent(&config, record)?;
        }
        Some(record) if !node.continues(&record.node) => {
            return Err(record.conflict("this cluster"));
        }
        // The command that has added the agent is repeated.
        Some(_) if node.is_master && token.kind == TokenKind::Agent => {}
        Some(record) if record.origin == origin && record.node == node => {}
        _ => {
            let checks = checks.for_leader(&node, before_move.as_ref())?;
            let ca = config.identity(Holder::Master).ca();
            if node.is_master && !ca.is_ok_and(|ca| ca.fingerprint() == token.ca) {
                config.save_earlier_keys(&node)?;
            }

            let identities = config.create_identities(&node)?;
            let joined = node.join(&token, &checks, &identities).await?;
            let acls = joined.acls.as_deref().unwrap_or(CLUSTER_ACLS);
            let record = Record { ca: token.ca, node: node.clone(), origin, reset: None };
            configure(&config, &record, acls, &joined.masters, &Settings::new())?;
        }
    }

    start.run(&config, &node, async { print_text(&format!("This machine is {node}.\n")) }).await
}

/// Adds an agent to a master's machine. The agent gets its certificate when the master runs.
fn add_agent(config: &ConfigDir, mut record: Record) -> Result<Record, Failure> {
    record.node.is_agent = true;
    config.create_identities(&record.node)?;
    config.save_settings(Daemon::Agent, &Daemon::Agent.settings(config, &record.node, &[]))?;
    config.save(&record)?;
    Ok(record)
}

/// Writes all files but the certificates. `peers` are the masters that a master joins, and
/// `network` has further settings of a master.
fn configure(
    config: &ConfigDir,
    record: &Record,
    acls: &str,
    peers: &[String],
    network: &Settings,
) -> Result<(), Failure> {
    config.create_acls(acls)?;
    for daemon in record.node.daemons() {
        let mut settings = daemon.settings(config, &record.node, peers);
        if daemon == Daemon::Master {
            settings.extend(network.clone());
        }
        config.save_settings(daemon, &settings)?;
    }
    if record.node.is_master {
        admin::save_context(config)?;
    }
    config.save(record)
}

impl StartFlags {
    /// Checks that the daemons can be started, before a token is used up. Returns the record of an
    /// earlier run.
    fn prepare(&self) -> Result<(ConfigDir, Option<Record>), Failure> {
        if !self.foreground {
            systemd::check_available(&self.config_dir)?;
        }

        let config = ConfigDir::open(&self.config_dir)?;
        let record = config.record()?;
        if record.as_ref().is_some_and(|record| record.reset.is_some()) {
            return Err(Failure::new("the reset of this machine has not finished")
                .hint("repeat `mezzo cluster reset`"));
        }
        if !self.foreground && record.is_none() {
            systemd::check_stopped()?;
        }
        Ok((config, record))
    }

    /// Refuses to start the daemons at an address that the machine has lost.
    fn check_address(&self, node: &Node) -> Result<(), Failure> {
        if !node.has_lost_address() {
            return Ok(());
        }

        let flag = if self.foreground { " --foreground" } else { "" };
        let message = format!("this machine no longer has the address {}", node.ip);
        Err(Failure::new(message).hint(format!(
            "if its address has changed, run `mezzo cluster readdress{flag}`, which keeps its \
             volumes; otherwise bring up its network interface"
        )))
    }

    /// Starts the daemons, and then runs `announce`. In the foreground, returns when the daemons
    /// have ended.
    async fn run(
        &self,
        config: &ConfigDir,
        node: &Node,
        announce: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        if node.is_master {
            admin::restore_context(config);
        }

        if !self.foreground {
            config.use_systemd()?;
            start_daemons(config, node, async |daemon| systemd::start(config, daemon)).await?;
            return announce.await;
        }

        let mut signals = Signals::listen()?;
        let mut supervisor = Supervisor::default();
        config.use_foreground()?;
        let serve = async {
            start_daemons(config, node, async |daemon| supervisor.start(config, daemon).await)
                .await?;
            announce.await?;
            print_text("ready\n")?;
            supervisor.wait().await
        };

        // The supervisor owns the daemons, so `serve` can be cancelled.
        let outcome = tokio::select! {
            biased;
            () = signals.stop_requested() => Ok(()),
            outcome = serve => outcome,
        };
        supervisor.stop().await;
        outcome
    }
}

async fn start_daemons(
    config: &ConfigDir,
    node: &Node,
    mut start: impl AsyncFnMut(Daemon) -> Result<(), Failure>,
) -> Result<(), Failure> {
    for daemon in node.daemons() {
        if daemon == Daemon::Agent
            && node.is_master
            && !config.identity(Holder::Agent).is_enrolled()
        {
            admin::enroll(config, node, Holder::Agent).await?;
        }
        start(daemon).await?;
    }
    Ok(())
}
