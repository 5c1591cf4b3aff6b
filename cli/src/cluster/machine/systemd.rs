//! Runs the daemons through the units of the Debian package.

use std::path::Path;
use std::process::Command;

use nix::unistd::geteuid;

use super::config_dir::{ConfigDir, change_owner, file_failure};
use super::daemon::{Daemon, Settings};
use super::environment;
use crate::client::local_machine::DEFAULT_CONFIG_DIR;
use crate::output::failure::{Failure, note};

/// Checks that this process can start the units, and that they read `config_dir`.
pub(crate) fn check_available(config_dir: &Path) -> Result<(), Failure> {
    // sd_booted(3) uses the same test.
    if !Path::new("/run/systemd/system").is_dir() {
        return Err(Failure::new(
            "could not start the daemons, because this machine does not run systemd",
        )
        .hint("pass --foreground"));
    }
    if config_dir != Path::new(DEFAULT_CONFIG_DIR) {
        let path = config_dir.display();
        return Err(Failure::new(format!(
            "invalid --config-dir {path}: the systemd units read {DEFAULT_CONFIG_DIR}"
        ))
        .hint("pass --foreground"));
    }
    if !geteuid().is_root() {
        return Err(
            Failure::new("only root can set up the daemons").hint("repeat the command with sudo")
        );
    }

    for daemon in Daemon::ALL {
        if property(daemon, "LoadState")? == "not-found" {
            return Err(Failure::new(format!(
                "the systemd unit {} is not installed",
                unit(daemon)
            ))
            .hint("install Mezzo's Debian package, or pass --foreground"));
        }
    }
    Ok(())
}

/// Refuses to take over daemons that the operator has configured by hand.
pub(super) fn check_stopped() -> Result<(), Failure> {
    for daemon in Daemon::ALL {
        if property(daemon, "ActiveState")? == "active" {
            let unit = unit(daemon);
            return Err(Failure::new(format!("the {daemon} already runs with other settings"))
                .hint(format!(
                    "to replace it, run `systemctl disable --now {unit}`, remove its flags from \
                 /etc/default/{unit}, and move /var/lib/mezzo away; that directory holds the old \
                 cluster's state and all volumes"
                )));
        }
    }
    Ok(())
}

/// Enables and restarts a daemon, and waits until it is ready.
pub(super) fn start(config: &ConfigDir, daemon: Daemon) -> Result<(), Failure> {
    let user = property(daemon, "User")?;
    let identity = config.identity(daemon.holder());
    if !user.is_empty() {
        change_owner(identity.path(), &user)
            .map_err(|error| file_failure("change the owner of", identity.path(), &error))?;
    }

    let unit = unit(daemon);
    systemctl(&["enable", &unit])?;
    systemctl(&["restart", &unit]).map_err(|failure| {
        failure
            .hint(format!("`journalctl -u {unit}` has the reason; fix it, and repeat this command"))
    })?;
    note(&format!("started {unit}"));
    Ok(())
}

/// Disables and stops a daemon.
pub(super) fn stop(daemon: Daemon) -> Result<(), Failure> {
    systemctl(&["disable", "--now", &unit(daemon)])?;
    if daemon == Daemon::Agent {
        systemctl(&["stop", "mezzo-shutdown"])?;
    }
    if daemon == Daemon::Router {
        // The command fails unless a worker is still draining.
        let _ = systemctl(&["kill", "--signal=KILL", &unit(daemon)]);
    }
    Ok(())
}

/// Returns the operator's settings of a daemon, which override the generated settings.
pub(super) fn overrides(daemon: Daemon) -> Result<Settings, Failure> {
    let path = Path::new("/etc/default").join(unit(daemon));
    if path.exists() { environment::read_file(&path) } else { Ok(Settings::new()) }
}

fn unit(daemon: Daemon) -> String {
    format!("mezzo-{}", daemon.name())
}

fn property(daemon: Daemon, name: &str) -> Result<String, Failure> {
    systemctl(&["show", "--value", "--property", name, &unit(daemon)])
}

/// Runs `systemctl`, and returns its output.
pub(crate) fn systemctl(arguments: &[&str]) -> Result<String, Failure> {
    let output = Command::new("systemctl").args(arguments).output();
    let output = output.map_err(|error| Failure::from_error("could not run systemctl", &error))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        let reason = stderr.lines().next().unwrap_or_default();
        return Err(Failure::new(format!("`systemctl {}` failed: {reason}", arguments.join(" "))));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
