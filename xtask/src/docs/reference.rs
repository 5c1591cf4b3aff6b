//! Generates the references of commands, calls, states and permissions.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::read_source;
use crate::cargo;

/// Title of each API, and its files in `proto/mezzo/v1`.
const APIS: [(&str, &[&str]); 4] = [
    ("Scheduler API", &["scheduler_service", "scheduler"]),
    ("Executor API", &["executor_service", "executor"]),
    (
        "Master operator API",
        &["master_service", "master", "masters_service", "allocation_service", "images_service"],
    ),
    ("Agent operator API", &["agent_service", "agent_session", "built_images_service", "agent"]),
];

/// Returns the help of the subcommand `path` and of all subcommands below it.
pub fn commands(mezzo: &dyn Fn() -> Command, path: &[&str]) -> Result<String> {
    let mut command = mezzo();
    match path {
        [] => command.args(["help", "--all"]),
        _ => command.args(path).arg("--help"),
    };
    // The help shows the current values of environment variables, which must not end up in the
    // manual.
    for (name, _) in std::env::vars_os() {
        if name != "PATH" && !command.get_envs().any(|(own, _)| own == name) {
            command.env_remove(name);
        }
    }

    let help = cargo::read(command)?;
    let help = String::from_iter(help.lines().flat_map(|line| [line.trim_end(), "\n"]));
    let title = [&["mezzo"], path].concat().join(" ");
    let mut text = format!("\n## {title}\n```text\n{help}```\n");

    let names = subcommands(&help);
    ensure!(!path.is_empty() || !names.is_empty(), "`mezzo help --all` lists no commands");
    for name in names {
        text += &commands(mezzo, &[path, &[name]].concat())?;
    }
    Ok(text)
}

/// Returns the names in the section `Commands:`, or in groups such as `Task commands:`.
pub(super) fn subcommands(help: &str) -> Vec<&str> {
    let lines = help
        .split("\n\n")
        .filter_map(|section| section.split_once(":\n"))
        .filter(|(heading, _)| {
            matches!(heading.split_once(' '), Some((_, "commands"))) || *heading == "Commands"
        })
        .flat_map(|(_, list)| list.lines());
    // Take the first word of each line as a subcommand name. A wrapped description line is indented
    // further, so it yields an empty name, which is filtered out below.
    let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| !matches!(*name, "" | "help")).collect()
}

/// Returns the protobuf definitions of all services, calls, responses and events.
pub fn calls() -> Result<String> {
    let mut text = String::new();
    for (title, files) in APIS {
        text += &format!("\n## {title}\n");
        for file in files {
            let source = read_source(format!("proto/mezzo/v1/{file}.proto"))?;
            text += &format!("\n### {file}.proto\n```protobuf\n{source}```\n");
        }
    }
    Ok(text)
}

/// Returns the tables of task states and status reasons.
pub fn reasons() -> Result<String> {
    let source = read_source("proto/mezzo/v1/task.proto")?;
    let states = enum_table(&source, "TaskState")?;
    let reasons = enum_table(&source, "Reason")?;
    Ok(format!("\n## States\n{states}\n## Reasons\n{reasons}"))
}

/// Returns a table of the values of a protobuf enum, each with the comment above it.
fn enum_table(source: &str, name: &str) -> Result<String> {
    let mut table = String::from("| Name | Meaning |\n|---|---|\n");
    let mut comment = Vec::new();
    for line in block(source, &format!("enum {name} {{"))? {
        if let Some(text) = line.strip_prefix("//") {
            comment.push(text.trim());
        } else if let Some((value, _)) = line.split_once(" = ") {
            table += &format!("| `{value}` | {} |\n", comment.join(" "));
            comment.clear();
        }
    }
    Ok(table)
}

/// Returns the table of ACL actions.
pub fn permissions() -> Result<String> {
    let source = read_source("crates/authorization/src/action.rs")?;
    let mut table = String::from("\n| Action | Object field |\n|---|---|\n");
    for line in block(&source, "\nactions! {")? {
        if let [_, action, _, object, _] = Vec::from_iter(line.split('"'))[..] {
            table += &format!("| `{action}` | `{object}` |\n");
        }
    }
    Ok(table)
}

/// Returns the trimmed lines between `opening` and the next line that is a closing brace.
fn block<'a>(source: &'a str, opening: &str) -> Result<Vec<&'a str>> {
    let (_, rest) =
        source.split_once(opening).with_context(|| format!("cannot find {opening:?}"))?;
    Ok(rest.lines().map(str::trim).take_while(|line| *line != "}").collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_subcommands_with_wrapped_descriptions() {
        let help = "Commands:\n  run   Run a\n        task\n  ps\n  help  Help\n\nOptions:\n  -h\n";
        assert_eq!(subcommands(help), ["run", "ps"]);
    }

    #[test]
    fn finds_subcommands_of_all_groups() {
        let help = "Basic commands:\n  run\n\nTask commands:\n  ps\n\nExamples:\n  mezzo ps\n";
        assert_eq!(subcommands(help), ["run", "ps"]);
    }

    #[test]
    fn lists_enum_values_with_their_comments() {
        let table = enum_table("enum E {\n // a = b\n // c\n A = 1;\n B = 2;\n}\nC = 3;", "E");
        assert!(table.unwrap().ends_with("|\n| `A` | a = b c |\n| `B` |  |\n"));
    }
}
