//! The operator's own settings of the daemons: files under systemd, and inherited variables in the
//! foreground.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs};

use serde::{Deserialize, Serialize};
use shlex::Shlex;

use super::config_dir::file_failure;
use super::daemon::{Daemon, Settings};
use crate::output::failure::Failure;

/// Variables with the operator's own credentials, which a daemon must not inherit.
pub(super) const CLIENT_VARIABLES: [&str; 4] =
    ["MEZZO_CREDENTIAL", "MEZZO_JOIN_TOKEN", "MEZZO_LOGIN", "MEZZO_TOKEN"];

/// The settings that daemons inherit from `--foreground`. They are stored, so that a reset from
/// another shell deletes the right directories.
#[derive(Serialize, Deserialize)]
pub(super) struct Inherited {
    /// The base of relative paths.
    pub(super) directory: PathBuf,
    pub(super) variables: Settings,
}

impl Inherited {
    pub(super) fn from_process() -> Self {
        let mut variables = own_variables();
        variables.retain(|name, _| !CLIENT_VARIABLES.contains(&name.as_str()));
        Self { directory: env::current_dir().unwrap_or_default(), variables }
    }
}

/// Returns the `MEZZO_…` variables of this process.
pub(super) fn own_variables() -> Settings {
    let all = env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    all.filter(|(name, _)| name.starts_with("MEZZO_")).collect()
}

/// Returns the flags that a daemon's unit adds to the command line.
pub(crate) fn options(daemon: Daemon, variables: &Settings) -> Vec<String> {
    let options = variables.get(&format!("MEZZO_{}_OPTIONS", daemon.name().to_uppercase()));
    Shlex::new(options.map_or("", String::as_str)).collect()
}

/// Returns the value of a daemon's flag, from its command line or else from its variable.
pub(super) fn flag_value(daemon: Daemon, variables: &Settings, flag: &str) -> Option<String> {
    let options = options(daemon, variables);
    let mut words = options.iter().flat_map(|option| option.splitn(2, '='));
    if words.any(|word| word.strip_prefix("--") == Some(flag)) {
        return Some(words.next().unwrap_or_default().to_owned());
    }
    let name = format!("MEZZO_{}_{flag}", daemon.name()).replace('-', "_").to_uppercase();
    variables.get(&name).cloned()
}

/// Reads an environment file of a unit.
pub(crate) fn read_file(path: &Path) -> Result<Settings, Failure> {
    let text = fs::read_to_string(path).map_err(|error| file_failure("read", path, &error))?;
    Ok(parse_environment_file(&text))
}

/// Returns the `MEZZO_…` variables of a file in the format of systemd's `EnvironmentFile=`.
fn parse_environment_file(text: &str) -> BTreeMap<String, String> {
    let text = text.replace("\\\n", "");
    let starts = [0].into_iter().chain(text.match_indices('\n').map(|(index, _)| index + 1));
    let assignments = starts.filter_map(|start| {
        let rest = text[start..].trim_start();
        let (name, value) =
            rest.lines().next()?.split_once('=').filter(|(name, _)| name.starts_with("MEZZO_"))?;

        // A quoted value may span lines.
        let value = if value.trim().starts_with(['"', '\'']) {
            Shlex::new(rest.split_once('=')?.1).next()?
        } else {
            value.trim().to_owned()
        };
        Some((name.trim().to_owned(), value))
    });
    assignments.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_comments_quotes_and_continued_lines() {
        let text =
            "# MEZZO_A=it's\n\nMEZZO_B=a:1;b \\\nc\nMEZZO_C=\"--x \\\"y\\\"\n--z=1\"\nMEZZO_D=\"\"";
        let values = Vec::from_iter(parse_environment_file(text).into_values());
        assert_eq!(values, ["a:1;b c", "--x \"y\"\n--z=1", ""]);
    }
}
