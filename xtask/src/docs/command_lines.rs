//! Checks that the `mezzo` commands in the documentation use only subcommands and flags that
//! `--help` lists.
//!
//! This check also covers the commands that cannot run unattended, and the commands inside
//! sentences.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};

use super::reference::subcommands;

/// Start of the line by which a command's help refers to the flags of `mezzo --help`.
const CONNECTION_POINTER: &str = "\nConnection flags ";

/// Checks the commands on `pages` against `reference`, the text that [`super::reference::commands`]
/// generates.
///
/// # Errors
/// When commands have unknown subcommands or flags. The error lists all of them.
pub fn check(reference: &str, pages: &BTreeMap<String, String>) -> Result<()> {
    let mut invalid = Vec::new();
    for (path, text) in pages {
        let text = text.replace("\\\n", "");
        for arguments in find(&text) {
            if let Err(error) = check_arguments(reference, &arguments) {
                invalid.push(format!("{path}: {error}"));
            }
        }
    }
    ensure!(invalid.is_empty(), "invalid commands:\n  {}", invalid.join("\n  "));
    Ok(())
}

/// Returns the arguments of each `mezzo` command that begins a line, a code span, a command
/// substitution or a stage of a pipeline. The arguments end before a comment or the command of a
/// task.
fn find(text: &str) -> Vec<Vec<&str>> {
    let mut commands = Vec::new();
    for piece in text.split(['\n', '`', '(', ')', '|']) {
        let is_prefix = |word: &&str| word.ends_with('$') || *word == "sudo";
        let mut words = piece.split_whitespace().skip_while(is_prefix);
        if words.next() == Some("mezzo") {
            commands.push(Vec::from_iter(words.take_while(|word| !matches!(*word, "--" | "#"))));
        }
    }
    commands
}

fn check_arguments(reference: &str, arguments: &[&str]) -> Result<()> {
    if arguments == ["help", "--all"] {
        return Ok(());
    }

    let mut command = "mezzo".to_owned();
    let root = help_of(reference, &command).context("the reference has no section `mezzo`")?;
    let mut help = root;
    let mut may_be_value = false;
    for word in arguments {
        // A synopsis puts optional flags in brackets.
        let word = word.trim_matches(['[', ']']);
        let subcommand = format!("{command} {word}");
        if word.starts_with('-') && word != "-" {
            let flag = word.split_once('=').map_or(word, |(flag, _)| flag);
            let is_known = if flag.starts_with("--") {
                has_flag(help, flag) || (help.contains(CONNECTION_POINTER) && has_flag(root, flag))
            } else {
                // Short flags can be combined, as in `-it`.
                flag.chars().skip(1).all(|short| has_flag(help, &format!("-{short}")))
            };
            ensure!(is_known, "`{command}` has no flag `{flag}`");
        } else if let Some(found) = help_of(reference, &subcommand) {
            command = subcommand;
            help = found;
        } else if !may_be_value && word.starts_with(|c: char| c.is_ascii_lowercase()) {
            ensure!(subcommands(help).is_empty(), "`{command}` has no subcommand `{word}`");
        }
        may_be_value = word.starts_with('-') && !word.contains('=');
    }
    Ok(())
}

/// Returns the `--help` of a command such as `mezzo log backup`.
fn help_of<'a>(reference: &'a str, command: &str) -> Option<&'a str> {
    reference.split("\n## ").find_map(|section| section.strip_prefix(command)?.strip_prefix('\n'))
}

/// Returns whether `help` defines `flag`. A flag that only occurs in a description does not count.
fn has_flag(help: &str, flag: &str) -> bool {
    let definitions =
        help.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --"));
    definitions.flat_map(|line| line.split([' ', ',', '['])).any(|word| word == flag)
}

#[cfg(test)]
mod tests {
    use super::*;

    const REFERENCE: &str = "\n## mezzo\nUsage\n\nCommands:\n  logs\n      --output <FORMAT>\n\
                             \n## mezzo logs\n  -f, --follow\n          --other is similar\n";

    #[test]
    fn finds_commands_in_blocks_and_sentences() {
        let text = "    $ mezzo run -d -- ls -l\nRun `sudo mezzo ps` here.\n    mezzo top # -x\n";
        assert_eq!(find(text), [vec!["run", "-d"], vec!["ps"], vec!["top"]]);
    }

    #[test]
    fn accepts_known_subcommands_and_flags() {
        check_arguments(REFERENCE, &["--output", "json", "logs", "-f", "[--follow]", "web"])
            .unwrap();
    }

    #[test]
    fn accepts_flags_of_mezzo_only_if_help_points_to_them() {
        let arguments = ["logs", "--output", "json"];
        check_arguments(REFERENCE, &arguments).unwrap_err();
        check_arguments(&format!("{REFERENCE}{CONNECTION_POINTER}"), &arguments).unwrap();
    }

    #[test]
    fn rejects_unknown_subcommands_and_flags() {
        check_arguments(REFERENCE, &["log"]).unwrap_err();
        check_arguments(REFERENCE, &["logs", "-fx"]).unwrap_err();
        check_arguments(REFERENCE, &["logs", "--fol"]).unwrap_err();
        check_arguments(REFERENCE, &["logs", "--other"]).unwrap_err();
    }
}
