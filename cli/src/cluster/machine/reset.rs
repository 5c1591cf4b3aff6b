//! `mezzo cluster reset`. Each step can be repeated, and the order matters:
//!
//! 1. The master leaves the Raft group while it can still vote.
//! 2. The daemons stop, and then the tasks. The external volumes are unmounted.
//! 3. The leader marks the agent gone, which tells frameworks that the tasks have ended, and
//!    revokes the keys.
//! 4. The data is deleted, and finally the keys and settings, which the earlier steps need.
//!    A master that may have the last copy of the CA's key saves its keys before that.
//!
//! Named volumes stay, and tasks of the same role find them after the next join, even in another
//! cluster. Persistent volumes become ordinary directories, which Mezzo neither offers nor deletes.
//! `/etc/default` stays, and IP forwarding stays until the next boot.
//!
//! With `--force`, an erased master still counts as a voter, and the certificates stay valid, until
//! `mezzo cluster rm`. An external volume may stay mounted while its next writer starts elsewhere,
//! so unmount it by hand, or turn the machine off.

use std::path::PathBuf;

use mezzo_enrollment::{Holder, LeaveStep};
use tokio::process::Command;

use super::config_dir::{ConfigDir, Record, ResetStage};
use super::daemon::Daemon;
use super::environment::{self, Inherited};
use super::reset_step::{ResetFlags, Step};
use super::{admin, systemd};
use crate::arguments::Global;
use crate::client::local_machine::DEFAULT_CONFIG_DIR;
use crate::daemon::SUPERVISOR_VARIABLE;
use crate::output::failure::{Failure, note, warn};
use crate::output::print_text;

const CLUSTER_LOSS: &str = "  - DESTROYS THE CLUSTER, with its apps, jobs, services, stored secrets, \
    routes, HTTPS certificates,\n    ACME account, users, tokens and quotas; only a backup from \
    `mezzo log backup FILE` brings them back\n";

const AGENT_RESTORE: &str = "This machine's agent returns with a new id, so its apps stay down. Find \
    the old id with `mezzo agents`, and run:\n\n    \
    mezzo mark-agent-gone ID\n    \
    mezzo app adopt NAME    # for each held app in `mezzo status`\n\n";

/// The consequences of a reset without the masters.
const VOTER_RISK: &str = "--force erases this master although it may still be a voter; unless the \
    other masters are a majority of all voters, the cluster then stops until a disaster recovery";
const CERTIFICATE_RISK: &str =
    "--force resets this machine without the masters, so its certificates are not revoked";

#[derive(Debug, clap::Args)]
pub(crate) struct ResetArguments {
    /// Perform the reset. Without this flag the command only lists what would be lost, and exits
    /// with 1.
    #[arg(long, short)]
    yes: bool,

    #[command(flatten)]
    flags: ResetFlags,

    /// Directory with the settings and keys.
    #[arg(long, value_name = "DIR", env = "MEZZO_CONFIG_DIR", default_value = DEFAULT_CONFIG_DIR)]
    config_dir: PathBuf,
}

pub(crate) async fn reset(global: &Global, mut arguments: ResetArguments) -> Result<(), Failure> {
    arguments.flags.delete_volumes |= global.consent.delete_data;
    let config = ConfigDir::open_unlocked(&arguments.config_dir)?;
    // A supervisor keeps the lock until its master has left the Raft group.
    if config.lock.supervisor().is_none() {
        config.acquire_lock()?;
    }

    let Some(record) = config.record()? else { return nothing_to_reset(&arguments) };
    let has_units = systemd::check_available(&arguments.config_dir).is_ok();
    let mut reset = Reset { arguments, config, record, has_units, tells_masters: true };
    if reset.record.reset == Some(ResetStage::Erased) {
        note("an earlier reset has left only keys and settings; this command deletes no volumes");
        reset.confirm()?;
        return reset.finish();
    }

    reset.describe().await?;
    reset.check().await?;
    reset.stop().await?;
    reset.run_step(Step::Unmount).await?;
    reset.tell_masters(LeaveStep::RemoveMachine).await?;
    reset.save_last_key().await?;
    reset.run_step(Step::Erase).await?;
    reset.save(ResetStage::Erased)?;
    reset.finish()
}

fn nothing_to_reset(arguments: &ResetArguments) -> Result<(), Failure> {
    let message = format!(
        "nothing to reset: {} has no record of `mezzo cluster init` or `mezzo cluster join`",
        arguments.config_dir.display()
    );
    if arguments.flags.delete_volumes {
        return Err(Failure::new(message).hint("delete the directories of earlier volumes by hand"));
    }
    note(&message);
    Ok(())
}

struct Reset {
    arguments: ResetArguments,
    config: ConfigDir,
    record: Record,
    /// True if systemd has units that read `config`.
    has_units: bool,
    /// False once `--force` has overridden a refusal or an outage of the masters.
    tells_masters: bool,
}

impl Reset {
    async fn describe(&self) -> Result<(), Failure> {
        let node = &self.record.node;
        if node.has_lost_address() && self.record.reset.is_none() {
            warn(&format!(
                "this machine no longer has the address {}; a new address needs no reset, because \
                 `mezzo cluster readdress` brings the machine back with its volumes",
                node.ip
            ));
        }

        let path = self.arguments.config_dir.display();
        print_text(&format!("This machine is {node}. A reset:\n"))?;
        if self.is_last_master() {
            print_text(CLUSTER_LOSS)?;
        } else {
            print_text("  - removes this machine from the cluster\n")?;
        }

        print_text(&format!("  - deletes the keys, ACLs and generated settings in {path}\n"))?;
        if self.config.backup_settings_path().exists() {
            print_text(
                "  - ends this machine's backups of the masters' state, and deletes its copy of \
                 their password\n",
            )?;
        }
        if node.is_master {
            let condition = if self.is_last_master() {
                ""
            } else {
                ",\n    but only if --force skips the other masters, which have the same key"
            };
            print_text(&format!(
                "  - first saves the keys in a new directory there, because backups need ca-key.pem \
                 for their secrets{condition}\n  \
                 - deletes your contexts that use these keys\n"
            ))?;
        }
        self.run_step(Step::Describe).await
    }

    async fn check(&mut self) -> Result<(), Failure> {
        if self.is_last_master() {
            if !self.arguments.flags.force {
                return Err(Failure::new("refusing to remove the last master")
                    .hint("add another master first, or pass --force to destroy the cluster"));
            }
            self.tells_masters = false;
        }
        self.tell_masters(LeaveStep::Check).await?;
        self.confirm()
    }

    fn confirm(&self) -> Result<(), Failure> {
        if self.arguments.yes {
            return Ok(());
        }
        Err(Failure::new("nothing was changed").hint("pass --yes to reset this machine"))
    }

    async fn stop(&mut self) -> Result<(), Failure> {
        if self.record.reset >= Some(ResetStage::Stopped) {
            return Ok(());
        }

        if self.record.node.is_master && self.tells_masters {
            self.tell_masters(LeaveStep::RemoveMaster).await?;
            self.save(ResetStage::MasterRemoved)?;
        }

        note("stopping the daemons");
        let stopped = self.config.lock.take_over();
        stopped.map_err(|error| Failure::from_error("could not stop the daemons", &error))?;
        if self.has_units {
            for daemon in self.record.node.daemons() {
                systemd::stop(daemon)?;
            }
        }

        self.run_step(Step::EndTasks).await?;
        self.save(ResetStage::Stopped)
    }

    /// Saves the keys, unless other masters have answered, which proves that they have the CA's
    /// key. A former master must not keep the key of a running cluster without need.
    async fn save_last_key(&self) -> Result<(), Failure> {
        if !self.record.node.is_master || self.tells_masters {
            return Ok(());
        }
        let work_dir = self.master_work_dir().await?;
        let saved = self.config.save_keys(&self.record.node)?;

        let config_dir = self.arguments.config_dir.display();
        let mut commands = vec![
            saved.restore_command(),
            format!("mezzo log restore FILE --work-dir {work_dir} --config-dir {config_dir}"),
        ];
        if self.has_units {
            commands.push(format!("chown -R --reference={work_dir} {work_dir}"));
        }

        print_text(&format!(
            "The cluster's keys are saved in {}. Delete that directory once you need no backup, or \
             if the cluster still has masters.\n\
             To restore the cluster from the backup FILE, run:\n\n    {}\n\n\
             Then run `mezzo cluster init` with this machine's earlier flags.\n",
            saved.path().display(),
            commands.join("\n    ")
        ))?;
        if self.record.node.is_agent {
            print_text(AGENT_RESTORE)?;
        }
        Ok(())
    }

    async fn master_work_dir(&self) -> Result<String, Failure> {
        let message = "could not find the master's work directory";
        let output = self.command(Step::Locate, Daemon::Master)?.output().await;
        let output = output.map_err(|error| Failure::from_error(message, &error))?;
        if !output.status.success() {
            return Err(Failure::new(message).hint("repeat this command"));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    fn finish(self) -> Result<(), Failure> {
        let node = &self.record.node;
        if !self.tells_masters && !self.is_last_master() {
            warn(&format!(
                "the cluster may still list this machine and accept its certificates; when the \
                 masters have a leader, run `mezzo cluster rm {}` there",
                node.hostname
            ));
        }

        if node.is_master {
            admin::remove_context(&self.config)?;
        }
        self.config.erase(node)?;
        print_text(
            "This machine is reset. `mezzo cluster init` or `mezzo cluster join` sets it up again.\n",
        )
    }

    fn save(&mut self, stage: ResetStage) -> Result<(), Failure> {
        self.record.reset = Some(stage);
        self.config.save(&self.record)
    }

    /// Uses the master's stored list, because the master may be stopped.
    fn is_last_master(&self) -> bool {
        let machine = self.record.node.names();
        let masters = self.config.identity(Holder::Master).masters();
        masters.is_ok_and(|list| list.split(',').all(|address| machine.has_address(address)))
    }

    async fn tell_masters(&mut self, step: LeaveStep) -> Result<(), Failure> {
        if !self.tells_masters {
            return Ok(());
        }

        let holder = self.record.node.main_holder();
        if let Err(error) = mezzo_enrollment::leave(&self.config.identity(holder), step).await {
            let failure = Failure::from_error("cannot leave the cluster", &error);
            // The masters have just passed the check, so another attempt is safer than erasing a
            // voter.
            if step == LeaveStep::RemoveMaster {
                return Err(failure.hint("repeat this command"));
            }

            let is_voter = self.record.node.is_master && self.record.reset.is_none();
            let risk = if is_voter { VOTER_RISK } else { CERTIFICATE_RISK };
            if !self.arguments.flags.force {
                return Err(failure.hint(format!("fix the cause and repeat this command; {risk}")));
            }
            warn(&failure.without_hint());
            warn(risk);
            self.tells_masters = false;
        }
        Ok(())
    }

    /// Runs a step for each daemon but the schedulers, which have no local data.
    async fn run_step(&self, step: Step) -> Result<(), Failure> {
        let daemons = self.record.node.daemons();
        for daemon in daemons.filter(|daemon| !matches!(daemon, Daemon::Apps | Daemon::Services)) {
            let message = format!("could not reset the {daemon}");
            let status = self.command(step, daemon)?.status().await;
            if !status.map_err(|error| Failure::from_error(&message, &error))?.success() {
                return Err(
                    Failure::new(message).hint("fix the error above, and repeat this command")
                );
            }
        }
        Ok(())
    }

    /// Returns the command for a step, with the settings of the daemon's last start.
    fn command(&self, step: Step, daemon: Daemon) -> Result<Command, Failure> {
        let mut command = Command::new("/proc/self/exe");
        command.args(step.arguments(&self.arguments.flags)).args(["--", daemon.command()]);
        for name in environment::own_variables().keys() {
            command.env_remove(name);
        }

        let generated = self.config.settings(daemon)?;
        let inherited = self.config.inherited()?;
        if inherited.is_none() && self.has_units {
            let overrides = systemd::overrides(daemon)?;
            command.args(environment::options(daemon, &overrides));
            command.envs(generated).envs(overrides).current_dir("/");
        } else {
            // The daemons may never have run with `--foreground`.
            let Inherited { directory, variables } =
                inherited.unwrap_or_else(Inherited::from_process);
            command.envs(variables).envs(generated);
            command.current_dir(if directory.is_dir() { directory } else { "/".into() });
        }

        command.env(SUPERVISOR_VARIABLE, std::process::id().to_string());
        Ok(command)
    }
}
