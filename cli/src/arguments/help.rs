//! The layout of the help. `mezzo --help` groups the everyday commands by purpose, and lists the
//! connection flags for all commands.
//!
//! clap has only one heading for subcommands, so a template replaces its list. The commands are not
//! hidden, and stay available to completions and suggestions.

use std::ffi::OsString;

use clap::{Arg, Command};

use super::{command_line, hidden_connection_flags};

/// A title, and the names of commands.
type Group = (&'static str, &'static [&'static str]);

/// The commands for daily work, by group. Commands that a build lacks are skipped.
const EVERYDAY: &[Group] = &[
    ("Basic", &["dev", "app", "job", "run", "service", "secret", "backup"]),
    ("Observing", &["status", "events", "routes", "ps", "logs", "top", "exec", "notify", "ui"]),
    ("Machine", &["cluster", "agents", "drain", "reactivate", "doctor"]),
    ("Access", &["login", "context", "users", "logins"]),
];

/// The commands that only `mezzo help --all` lists.
const RARE: &[Group] = &[
    ("Task", &["stats", "resize", "kill", "debug", "attach", "port-forward", "fs", "cp"]),
    ("Administration", &["images", "volumes", "domain", "quota", "masters", "plugins"]),
    ("Repair", &["mark-agent-gone", "log"]),
    ("Mesos", &["frameworks", "explain", "weights", "deactivate", "maintenance"]),
    ("Security", &["can-i", "certs", "hash-secret"]),
    ("Daemon", DAEMONS),
    ("Other", &["whoami", "completion", "version", "help"]),
];

/// The flags with which the help of `mezzo app create` begins.
const FIRST_FLAGS: [&str; 12] = [
    "image",
    "build",
    "route",
    "instances",
    "env",
    "secret",
    "mount",
    "cpus",
    "mem",
    "health-http",
    "wait",
    "dry-run",
];

const DAEMONS: &[&str] = &["master", "agent", "app-scheduler", "service-scheduler", "router"];

/// Replaces the connection flags in the help of a command. `cargo xtask docs` looks for its start.
const POINTER: &str = "Connection flags such as --context and --master: see `mezzo --help`";

/// Maximum width of the help, in columns.
pub(super) const WIDTH_MAX: usize = 100;

/// Returns the help template for the top-level command `mezzo`.
pub(super) fn template(mezzo: &Command) -> String {
    let groups = template_with(mezzo, EVERYDAY);
    format!("{groups}\n\nMore commands: mezzo help --all")
}

/// Returns the command whose help lists all commands, if `argv` asks for that help. clap's own
/// command `help` takes no flags.
pub(crate) fn with_all_commands(argv: &[OsString]) -> Option<Command> {
    if argv.get(1..)? != ["help", "--all"] {
        return None;
    }
    let mezzo = command_line();
    let template = template_with(&mezzo, &[EVERYDAY, RARE].concat());
    Some(mezzo.help_template(template))
}

fn template_with(mezzo: &Command, groups: &[Group]) -> String {
    let mut template = String::from("{about}\n\n{usage-heading} {usage}\n\n");
    for (title, names) in groups {
        template += &format!("{}\n", group(mezzo, title, names).render_help().ansi());
    }
    let style = mezzo.get_styles().get_header();
    format!("{template}{style}Options:{style:#}\n{{options}}")
}

/// Moves [`FIRST_FLAGS`] to the top of the help of `mezzo app create`.
pub(super) fn put_common_flags_first(mezzo: Command) -> Command {
    let arrange = |flag: Arg| {
        let position = FIRST_FLAGS.iter().position(|name| flag.get_long() == Some(name));
        match position {
            Some(position) => flag.help_heading(None).display_order(position),
            None if flag.is_positional() || flag.get_help_heading().is_some() => flag,
            None => flag.help_heading("More options"),
        }
    };
    mezzo.mut_subcommand("app", |app| {
        app.mut_subcommand("create", |create| create.mut_args(arrange))
    })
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
            // In a build without daemons, `agent` and `log` are aliases of other commands.
            _ => {
                mezzo.get_subcommands().find(|own| own.get_name() == name)?.get_about()?.to_string()
            }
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
    use crate::arguments::all_commands;

    fn message(line: &str) -> String {
        command_line().try_get_matches_from(line.split(' ')).expect_err(line).to_string()
    }

    fn listed_names(help: &str) -> Vec<&str> {
        let (commands, _) = help.split_once("\n\nOptions:\n").expect(help);
        let names = commands.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        names.filter(|name| !name.is_empty()).collect()
    }

    #[test]
    fn help_with_all_lists_every_command_once() {
        let mut mezzo = with_all_commands(&["mezzo", "help", "--all"].map(OsString::from)).unwrap();
        let mut defined =
            Vec::from_iter(mezzo.get_subcommands().map(|it| it.get_name().to_owned()));
        defined.push("help".to_owned());
        defined.sort_unstable();

        let help = mezzo.render_long_help().to_string();
        let mut listed = listed_names(&help);
        listed.sort_unstable();
        assert_eq!(listed, defined);
    }

    #[test]
    fn every_form_of_help_lists_the_everyday_commands_and_ends_with_the_way_to_more() {
        for line in ["mezzo", "mezzo -h", "mezzo --help", "mezzo help"] {
            let help = message(line);
            assert_eq!(listed_names(&help).len(), 25, "{help}");
            assert!(help.contains("--master <MASTERS>"), "{help}");
            assert!(help.trim_end().ends_with("mezzo help --all"), "{help}");
        }
    }

    #[test]
    fn help_of_app_create_begins_with_the_common_flags() {
        let help = message("mezzo app create -h");
        let (start, _) = help.split_once("\n\nMore options:\n").expect(&help);

        let definitions =
            start.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --"));
        let flags = definitions.filter_map(|line| line.split_once("--")?.1.split(' ').next());
        assert_eq!(Vec::from_iter(flags), [&FIRST_FLAGS[..], &["help", "version"]].concat());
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
