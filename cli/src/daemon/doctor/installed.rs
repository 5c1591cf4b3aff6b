//! Finds the daemons of this machine, and checks each daemon with the settings that its systemd
//! unit reads.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use tokio::process::Command;

use mezzo_health::{Check, Finding, Level};

use crate::arguments::hidden_connection_flags;
use crate::client::local_machine::DEFAULT_CONFIG_DIR;
use crate::cluster::{Daemon, environment};
use crate::output::failure::Failure;
use crate::output::findings::ReportFailure;

/// The directory in which `systemctl enable` links the packaged units.
const ENABLED_UNITS: &str = "/etc/systemd/system/multi-user.target.wants";

/// Returns no findings if the machine has no daemons.
pub(super) async fn check(config_dir: &Path) -> Vec<Finding> {
    let mut all = Vec::new();
    for daemon in Daemon::ALL {
        let Some(files) = settings_files(daemon, config_dir) else { continue };
        let mut findings = check_in_child(daemon, &files).await.unwrap_or_else(|failure| {
            let files =
                Vec::from_iter(files.iter().map(|file| file.to_string_lossy())).join(" or ");
            let remedy = format!("correct {files}, or the file that the setting names");
            vec![Check("settings").failed(Level::Error, &failure, &remedy)]
        });

        for finding in &mut findings {
            finding.daemon = Some(daemon.name().to_owned());
        }
        all.extend(findings);
    }
    all
}

/// Returns the files in ascending priority, or `None` if the daemon is not set up.
fn settings_files(daemon: Daemon, config_dir: &Path) -> Option<Vec<PathBuf>> {
    let name = daemon.name();
    let mut files = vec![config_dir.join(format!("{name}.env"))];
    let mut is_set_up = files[0].exists();
    if config_dir == Path::new(DEFAULT_CONFIG_DIR) {
        is_set_up |= Path::new(&format!("{ENABLED_UNITS}/mezzo-{name}.service")).exists();
        files.push(format!("/etc/default/mezzo-{name}").into());
    }
    files.retain(|file| file.exists());
    is_set_up.then_some(files)
}

/// Runs `mezzo doctor -- DAEMON`. Only another process can parse the flags with the daemon's
/// environment.
async fn check_in_child(daemon: Daemon, files: &[PathBuf]) -> Result<Vec<Finding>, Failure> {
    let mut variables = BTreeMap::new();
    for file in files {
        variables.extend(environment::read_file(file)?);
    }

    let mut command = Command::new("/proc/self/exe");
    command.args(["doctor", "--output=json", "--", daemon.command()]);
    command.args(environment::options(daemon, &variables));
    // The caller's own connection must not replace the daemon's defaults.
    for variable in
        hidden_connection_flags().filter_map(|flag| flag.get_env().map(ToOwned::to_owned))
    {
        command.env_remove(variable);
    }

    let output = command.envs(variables).output().await;
    let output = output.map_err(|error| Failure::from_error("could not run the checks", &error))?;
    serde_json::from_slice(&output.stdout)
        .map_err(|_| super::first_line(&String::from_utf8_lossy(&output.stderr)))
}
