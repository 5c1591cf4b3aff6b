//! The layout of the help. `mezzo --help` groups the commands by purpose, and lists the connection
//! flags for all of them.
//!
//! clap has only one heading for subcommands, so a template replaces its list. The commands are not
//! hidden, and stay available to completions and suggestions.

use clap::{Arg, Command};

use super::hidden_connection_flags;

/// Title and commands of each group, in the order of the help. Commands that a build lacks are
/// skipped.
const GROUPS: &[(&str, &[&str])] = &[
    ("Basic", &["dev", "app", "run", "job", "service", "secret", "backup", "notify", "ui"]),
    ("Task", &["ps", "logs", "top", "stats", "resize", "kill"]),
    ("Debugging", &["events", "explain", "exec", "debug", "attach", "port-forward", "fs", "cp"]),
    ("Cluster", &["cluster", "status", "doctor", "agents", "masters", "frameworks", "plugins"]),
    ("Resource", &["images", "volumes", "routes", "domain", "quota", "weights"]),
    (
        "Maintenance",
        &["drain", "deactivate", "reactivate", "maintenance", "mark-agent-gone", "log"],
    ),
    ("Access", &["login", "whoami", "context", "users", "logins", "can-i", "certs", "hash-secret"]),
    ("Daemon", DAEMONS),
    ("Other", &["completion", "version", "help"]),
];

const DAEMONS: &[&str] = &["master", "agent", "app-scheduler", "service-scheduler", "router"];

/// Replaces the connection flags in the help of a command. `cargo xtask docs` looks for its start.
const POINTER: &str = "Connection flags such as --context and --master: see `mezzo --help`";

/// Maximum width of the help, in columns.
pub(super) const WIDTH_MAX: usize = 100;

/// Returns the help template for the top-level command `mezzo`.
pub(super) fn template(mezzo: &Command) -> String {
    let mut template = String::from("{about}\n\n{usage-heading} {usage}\n\n");
    for (title, names) in GROUPS {
        template += &format!("{}\n", group(mezzo, title, names).render_help().ansi());
    }
    let style = mezzo.get_styles().get_header();
    format!("{template}{style}Options:{style:#}\n{{options}}")
}

/// Returns a command whose help is the section of one group, so that clap wraps and styles the
/// section.
fn group(mezzo: &Command, title: &str, names: &[&str]) -> Command {
    // Names of equal length align the descriptions of all groups.
    let width = mezzo.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);
    let entries = names.iter().filter_map(|&name| {
        let about = match name {
            // clap adds this command only when it parses.
            "help" => "Print this message or the help of a command".to_owned(),
            _ => mezzo.find_subcommand(name)?.get_about()?.to_string(),
        };
        Some(Command::new(format!("{name:width$}")).about(about))
    });
    Command::new("group")
        .subcommand_help_heading(format!("{title} commands"))
        .subcommands(entries)
        .help_template("{all-args}")
        .max_term_width(WIDTH_MAX)
        .disable_help_flag(true)
        .disable_help_subcommand(true)
}

/// Replaces the connection flags with [`POINTER`] in the help of the commands, which still accept
/// them. The daemons and `context set` keep the flags, because they are their settings.
pub(super) fn list_connection_flags_once(mezzo: Command) -> Command {
    let hidden = Vec::from_iter(hidden_connection_flags());
    let (confirmations, settings): (Vec<&Arg>, Vec<&Arg>) =
        hidden.iter().partition(|flag| flag.get_help_heading() == Some("Confirmations"));
    let visible = || settings.iter().map(|&flag| flag.clone().hide(false));

    let mezzo = mezzo.mut_subcommands(|command| {
        if DAEMONS.contains(&command.get_name()) {
            return command.args(confirmations.iter().copied().cloned());
        }
        // The subcommands inherit the hidden copies.
        let inherited = hidden.iter().filter(|flag| own_copy(&command, flag.get_id()).is_none());
        let inherited = Vec::from_iter(inherited.cloned());
        add_pointer(command).args(inherited)
    });
    mezzo.mut_subcommand("context", |context| {
        context.mut_subcommands(|command| match command.get_name() {
            "set" => command.args(visible()).after_help(None::<&str>),
            _ => command,
        })
    })
}

/// Adds [`POINTER`] to `command` and all commands below it, unless they ignore the connection.
fn add_pointer(command: Command) -> Command {
    if own_copy(&command, &"context".into()).is_some_and(Arg::is_hide_set) {
        return command;
    }

    let text = match command.get_after_help() {
        Some(examples) => format!("{POINTER}\n\n{}", examples.ansi()),
        None => POINTER.to_owned(),
    };
    command.after_help(text).mut_subcommands(add_pointer)
}

fn own_copy<'a>(command: &'a Command, id: &clap::Id) -> Option<&'a Arg> {
    command.get_arguments().find(|flag| flag.get_id() == id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::{all_commands, command_line};

    fn message(line: &str) -> String {
        command_line().try_get_matches_from(line.split(' ')).expect_err(line).to_string()
    }

    fn grouped_names() -> Vec<&'static str> {
        GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect()
    }

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let mezzo = command_line();
        let mut defined = Vec::from_iter(mezzo.get_subcommands().map(Command::get_name));
        defined.push("help");
        defined.sort_unstable();
        let mut grouped = grouped_names();
        grouped.sort_unstable();
        assert_eq!(grouped, defined);
    }

    #[test]
    fn every_form_of_help_lists_groups_and_options() {
        for line in ["mezzo", "mezzo -h", "mezzo --help", "mezzo help"] {
            let help = message(line);
            let (commands, options) = help.split_once("\n\nOptions:\n").expect(line);
            let names =
                commands.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
            let names = Vec::from_iter(names.filter(|name| !name.is_empty()));
            assert_eq!(names[..3], ["dev", "app", "run"], "{help}");
            assert_eq!(names, grouped_names(), "{help}");
            assert!(commands.contains("\n\nTask commands:\n  ps"), "{help}");
            assert!(options.contains("--master <MASTERS>"), "{help}");
        }
    }

    #[test]
    fn every_command_accepts_connection_flags_and_few_list_them() {
        for mut command in all_commands() {
            let path = command.get_bin_name().unwrap_or_default().to_owned();
            if path.split(' ').nth(1).is_none_or(|name| DAEMONS.contains(&name)) {
                continue;
            }

            let help = command.render_long_help().to_string();
            let flag = own_copy(&command, &"context".into()).expect(&path);
            assert_eq!(!flag.is_hide_set(), path == "mezzo context set", "{path}");
            assert!(flag.is_hide_set() || !help.contains(POINTER), "{path}");
            assert!(command.get_after_long_help().is_none(), "{path} would omit the pointer");
        }
        assert!(message("mezzo app scale --help").contains(POINTER));
    }

    #[test]
    fn subcommands_keep_their_help_and_suggestions() {
        assert!(message("mezzo app -h").contains("\nCommands:\n"));
        assert!(message("mezzo volums").contains("'volumes'"));
    }
}
