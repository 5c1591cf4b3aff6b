//! Runs the commands of the guides that can share one `mezzo dev` cluster. Every command must
//! succeed.

use std::path::Path;

use anyhow::{Context, Result};

use super::read_source;
use super::samples::commands;
use super::tutorial::{Cluster, Step, command};

/// A section of a guide whose indented commands are run.
struct Section {
    page: &'static str,
    heading: &'static str,
    /// Commands that create the state which the section assumes.
    preparation: &'static [&'static str],
    /// Placeholders and example values in the section's commands, each with the text that replaces
    /// it.
    replacements: &'static [(&'static str, &'static str)],
}

impl Section {
    const fn new(page: &'static str, heading: &'static str) -> Section {
        Section { page, heading, preparation: &[], replacements: &[] }
    }
}

/// Host name of the agent of `mezzo dev`.
const HOST: &str = "127.0.0.1";

/// Sections in the order in which they run. A section sees the state that the earlier sections
/// left.
const SECTIONS: &[Section] = &[
    Section::new("docs/operate/by-hand.md", "## Certificates"),
    Section {
        preparation: &["echo 'correct horse' > password.txt"],
        ..Section::new("docs/apps/secrets.md", "## Store a secret")
    },
    Section::new("docs/apps/secrets.md", "## Remove a secret"),
    Section::new("docs/apps/secrets.md", "## Secrets on the agents"),
    Section::new("docs/apps/secrets.md", "## Send a configuration file"),
    Section::new("docs/operate/security.md", "## Allow what a program needs"),
    Section::new("docs/apps/containers.md", "## Read a task's files"),
    Section::new("docs/reference/api.md", "## Masters"),
    Section::new("docs/mesos/sharing.md", "## Reserve resources"),
    Section::new("docs/operate/maintenance.md", "## Announce a maintenance window"),
    Section::new("docs/operate/teams.md", "## Weights"),
    Section::new("docs/operate/teams.md", "## Quota"),
    Section {
        replacements: &[("node7", HOST)],
        ..Section::new("docs/operate/maintenance.md", "## Drain an agent")
    },
    Section {
        replacements: &[("node7", HOST)],
        ..Section::new("docs/operate/maintenance.md", "### Kill the tasks at once")
    },
    // The next two sections raise the log level for some minutes. Use 1 ms instead, so that the log
    // does not flood the output.
    Section {
        replacements: &[("15mins", "1ms")],
        ..Section::new("docs/operate/monitoring.md", "## Read a daemon's log")
    },
    Section {
        preparation: &[
            "mezzo reactivate 127.0.0.1",
            "mezzo run --detach --role eng --name nap -- sleep 600",
        ],
        replacements: &[
            ("FRAMEWORK", "'mezzo run nap'"),
            ("AGENT", HOST),
            ("MASTER", HOST),
            ("1mins", "1ms"),
        ],
        ..Section::new("docs/mesos/sharing.md", "## See who gets offers")
    },
    // Use the page's placeholders `FILE` and `DIR` as literal file names. The restore creates `DIR`
    // as a master's work directory, which the next section inspects.
    Section {
        preparation: &["mezzo log backup FILE"],
        replacements: &[("log restore", "log restore --without-secrets-key")],
        ..Section::new("docs/operate/restore.md", "## Restore a file")
    },
    Section::new("docs/operate/restore.md", "### Find the newest data"),
    Section::new("docs/operate/restore.md", "## Back up to a file"),
];

/// Directory in which the guides keep their files. A temporary directory replaces it.
const CONFIG_DIR: &str = "/etc/mezzo";

/// Shell code that precedes each command. It makes `curl` fail on an HTTP error. It also replaces
/// `sudo` with a function that just runs its arguments, because the samples already run as root and
/// `sudo` may not be installed.
const FUNCTIONS: &str = "curl() { command curl --fail-with-body \"$@\"; }\nsudo() { \"$@\"; }\n";

/// Runs the commands of [`SECTIONS`] in a temporary directory. Call this function in a new network
/// namespace.
pub(super) fn run(binaries: &Path) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let secrets = directory.path().join("secrets");
    std::fs::create_dir(&secrets)?;
    let start = Step { command: "mezzo dev", expected: "ready …" };
    let _cluster = Cluster::dev(binaries, &start, &[("MEZZO_SECRETS", secrets.as_path())])?;
    for section in SECTIONS {
        run_section(binaries, section, &directory.path().to_string_lossy())
            .with_context(|| format!("`{}` in {} failed", section.heading, section.page))?;
    }
    Ok(())
}

fn run_section(binaries: &Path, section: &Section, directory: &str) -> Result<()> {
    let mut setup = format!("{FUNCTIONS}cd {directory} || exit\n");
    for command in section.preparation {
        Step { command, expected: "" }.run(binaries, &setup)?;
    }

    let lines = commands(&read_source(section.page)?, section.heading)?;
    // Skip the commands that omit flags, which the guides mark with `…`.
    for line in lines.into_iter().filter(|line| !line.contains('…')) {
        let replacements = section.replacements.iter();
        let line = replacements.fold(line, |line, (from, to)| line.replace(from, to));
        let line = line.replace(CONFIG_DIR, directory);

        if is_assignment(&line) {
            // Each command runs in a new shell, so repeat the assignment before the following
            // commands.
            setup += &format!("{line}\n");
        } else {
            Step { command: &line, expected: "" }.run(binaries, &setup)?;
        }
    }
    Ok(())
}

fn is_assignment(line: &str) -> bool {
    line.split_once('=').is_some_and(|(name, _)| name.chars().all(|c| c.is_ascii_uppercase()))
}

/// Starts a master with the command and the JSON configuration that
/// `docs/mesos/sharing.md` shows. Call this function in a new network namespace.
pub(super) fn rate_limits(binaries: &Path) -> Result<()> {
    let lines = commands(&read_source("docs/mesos/sharing.md")?, "## Rate limits")?;
    let (start, json) = lines.split_first().context("the page has no commands")?;
    let config_dir = tempfile::tempdir()?;
    std::fs::write(config_dir.path().join("rate-limits.json"), json.concat())?;
    let start = start.replace(CONFIG_DIR, &config_dir.path().to_string_lossy());
    let _master = Cluster::start(|directory| {
        let mut shell = command(binaries, "sh");
        shell.arg("-c").arg(format!("exec {start}")).env("MEZZO_MASTER_WORK_DIR", directory);
        shell
    })?;
    Step { command: "mezzo agents", expected: "" }.run(binaries, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_section_has_commands() {
        for section in SECTIONS {
            commands(&read_source(section.page).unwrap(), section.heading).unwrap();
        }
    }

    #[test]
    fn distinguishes_assignments_from_commands() {
        assert!(is_assignment("AGENT=$(mezzo agents)"));
        assert!(!is_assignment("mezzo weights set eng=2"));
    }
}
