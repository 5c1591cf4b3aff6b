//! `mezzo cluster readdress`. The masters accept the new address first, then the settings change,
//! and the record changes last. An interrupted command can therefore be repeated.
//!
//! A machine without a `--hostname` takes the new address as its name. After a restore of a backup
//! from before the move, stop the machine's daemons, and run the command again.

use std::net::SocketAddr;
use std::time::Duration;

use mezzo_enrollment::api::MOVE_RETRY_INTERVAL;
use mezzo_enrollment::{EnrollmentError, Holder, MoveOutcome, Relocation, Secret, Token};
use tokio::time::{Instant, sleep};

use super::config_dir::{ConfigDir, Origin, Record};
use super::daemon::Daemon;
use super::foreground::Supervisor;
use super::network::CheckFlags;
use super::node::{AddressFlags, Node};
use super::{StartFlags, systemd};
use crate::output::failure::{Failure, note, warn};
use crate::output::print_text;

/// Time for which the command waits for an address; enough to log in to the machine that has it.
const ADDRESS_TIMEOUT: Duration = Duration::from_mins(10);

#[derive(Debug, clap::Args)]
pub(crate) struct ReaddressArguments {
    #[command(flatten)]
    address: AddressFlags,

    /// Addresses of the masters, if they have changed [default: their last known addresses]
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    masters: Vec<String>,

    #[command(flatten)]
    start: StartFlags,
    #[command(flatten)]
    checks: CheckFlags,
}

pub(crate) async fn readdress(arguments: ReaddressArguments) -> Result<(), Failure> {
    let ReaddressArguments { address, masters, start, checks } = arguments;
    let (config, record) = start.prepare()?;
    let mut record = record.ok_or_else(|| {
        Failure::new(
            "neither `mezzo cluster init` nor `mezzo cluster join` has set up this machine",
        )
        .hint("change --ip in the settings of its daemons")
    })?;

    let change = AddressChange { config: &config, start: &start, checks: &checks };
    let masters = if masters.is_empty() { change.known_masters(&record.node)? } else { masters };
    let node = address.relocate(&masters, &record.node)?;
    if change.apply(&mut record, &node, &masters, None).await? == Membership::Lost {
        return Err(no_member(&node));
    }

    start.run(&config, &node, async { print_text(&format!("This machine is {node}.\n")) }).await
}

#[derive(Debug, PartialEq, Eq)]
enum Membership {
    Kept,
    /// The masters do not accept this machine's keys.
    Lost,
}

/// Moves this machine's certificates, settings and record to another address.
pub(super) struct AddressChange<'a> {
    pub(super) config: &'a ConfigDir,
    pub(super) start: &'a StartFlags,
    pub(super) checks: &'a CheckFlags,
}

impl AddressChange<'_> {
    /// Moves the machine if a join has another `--ip` or a new token. An unchanged join moves
    /// nothing, because a copy of the machine's disk may run it at every boot.
    pub(super) async fn before_join(
        &self,
        record: &mut Record,
        address: &AddressFlags,
        token: &Token,
    ) -> Result<(), Failure> {
        // A master's usual command may have any token, so only `--ip` shows the intent to move.
        let origin = Origin::Join { token_id: token.secret.id() };
        let is_new_token = !record.node.is_master && record.origin != origin;
        if !is_new_token && !address.has_other_ip(&record.node) {
            return self.start.check_address(&record.node);
        }

        let masters =
            if is_new_token { token.masters.clone() } else { self.known_masters(&record.node)? };
        let node = address.relocate(&masters, &record.node)?;
        if node == record.node {
            return Ok(());
        }

        if self.apply(record, &node, &masters, Some(&token.secret)).await? == Membership::Lost {
            if !is_new_token {
                return Err(no_member(&node));
            }
            // The join enrolls the machine again, and then saves the record.
            record.node = node;
        }
        Ok(())
    }

    fn known_masters(&self, node: &Node) -> Result<Vec<String>, Failure> {
        let list = self.config.identity(node.main_holder()).masters()?;
        Ok(list.split(',').map(str::to_owned).collect())
    }

    async fn apply(
        &self,
        record: &mut Record,
        new: &Node,
        masters: &[String],
        secret: Option<&Secret>,
    ) -> Result<Membership, Failure> {
        let old = record.node.clone();
        self.checks.check_family(new, Some(&old))?;

        let is_own =
            |master: &String| [old.master_address(), new.master_address()].contains(master);
        let is_only_master = new.is_master && matches!(masters, [only] if is_own(only));
        let mut directories = self.config.create_identities(new)?;
        directories.retain(|(_, directory)| directory.is_enrolled());
        let relocation = Relocation {
            ca: record.ca,
            masters: if is_only_master {
                SocketAddr::new(new.ip, new.master_port).to_string()
            } else {
                masters.join(",")
            },
            machine: new.names(),
            directories,
            secret: secret.cloned(),
            checks: self.checks.for_leader(new, Some(&old))?,
        };

        let membership = if is_only_master {
            self.ask_own_master(&relocation, &old, new).await?
        } else {
            ask_masters(&relocation).await?
        };
        if membership == Membership::Lost {
            return Ok(membership);
        }

        for daemon in new.daemons() {
            self.update_settings(daemon, &old, new)?;
        }
        record.node = new.clone();
        self.config.save(record)?;
        warn_of_old_references(&old, new);
        Ok(membership)
    }

    /// Starts the cluster's only master at the new address, because no other master could answer.
    async fn ask_own_master(
        &self,
        relocation: &Relocation,
        old: &Node,
        new: &Node,
    ) -> Result<Membership, Failure> {
        if new.master_address() != old.master_address() {
            warn(&format!(
                "the other machines cannot find this master; run `mezzo cluster readdress \
                 --masters {}` on each, and give users a new login with `mezzo users add`",
                new.master_address()
            ));
        }

        // The certificate keeps the old hosts, in case the move fails.
        let hosts = [old.names().hosts, new.names().hosts].concat();
        self.config.identity(Holder::Master).certify_master(hosts)?;
        self.update_settings(Daemon::Master, old, new)?;

        let mut supervisor = Supervisor::default();
        let asking = async {
            if self.start.foreground {
                supervisor.start(self.config, Daemon::Master).await?;
            } else {
                systemd::start(self.config, Daemon::Master)?;
            }
            ask_masters(relocation).await
        };
        let outcome = asking.await;
        supervisor.stop().await;

        if !matches!(outcome, Ok(Membership::Kept)) {
            self.update_settings(Daemon::Master, new, old)?;
            // Even a restart that fails ends the master at the new address.
            if !self.start.foreground && systemd::start(self.config, Daemon::Master).is_err() {
                warn(&format!("the master could not start at its old address {}", old.ip));
            }
        }
        outcome
    }

    /// Replaces the settings that depend on the address, and keeps all other settings.
    fn update_settings(&self, daemon: Daemon, old: &Node, new: &Node) -> Result<(), Failure> {
        let before = daemon.settings(self.config, old, &[]);
        let mut stored = self.config.settings(daemon)?;
        for (name, value) in daemon.settings(self.config, new, &[]) {
            if before.get(&name) != Some(&value) {
                stored.insert(name, value);
            }
        }
        self.config.save_settings(daemon, &stored)
    }
}

/// Repeats the request while another machine has the address, which keeps the request valid.
async fn ask_masters(relocation: &Relocation) -> Result<Membership, Failure> {
    let deadline = Instant::now() + ADDRESS_TIMEOUT;
    let mut shown = String::new();
    loop {
        let reason = match relocation.request().await.map_err(|error| explain(&error))? {
            MoveOutcome::Moved => return Ok(Membership::Kept),
            MoveOutcome::NoMember => return Ok(Membership::Lost),
            MoveOutcome::Blocked(reason) => reason,
        };
        if Instant::now() >= deadline {
            return Err(Failure::new(reason).hint("run the command on both machines at once"));
        }

        if reason != shown {
            note(&format!("waiting, because {reason}"));
            shown = reason;
        }
        sleep(MOVE_RETRY_INTERVAL).await;
    }
}

fn explain(error: &EnrollmentError) -> Failure {
    let failure = Failure::of(error);
    match error {
        EnrollmentError::Unreachable { .. } | EnrollmentError::NoLeader => failure.hint(
            "if the masters run at new addresses, run `mezzo cluster readdress --masters \
             HOST:PORT`; if too few masters have kept their addresses to elect a leader, see \
             \"Change a machine's address\" in docs/operate/install.md",
        ),
        _ => failure,
    }
}

fn no_member(node: &Node) -> Failure {
    let hint = if node.is_master {
        "run `mezzo cluster reset`, which first lists what is lost, and join with a new token"
    } else {
        "run `mezzo cluster join` with a new token"
    };
    Failure::new("this machine was removed from the cluster, or is newer than a restored backup")
        .hint(hint)
}

/// Names the places outside this machine that may still contain its old address.
fn warn_of_old_references(old: &Node, new: &Node) {
    if new.is_agent && new.hostname != old.hostname {
        warn(&format!(
            "if a constraint or a maintenance window names {}, change it to {}; instances with \
             persistent volumes return without that",
            old.hostname, new.hostname
        ));
    }
    if new.ip != old.ip {
        note(&format!("if a DNS record or a firewall names {}, change it to {}", old.ip, new.ip));
    }
}
