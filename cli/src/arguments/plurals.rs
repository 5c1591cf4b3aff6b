//! The singular and the plural of commands, such as `mezzo app` and `mezzo apps`.

use clap::Command;

/// Nouns that name a command. `run` and `router` are missing on purpose: their plurals sound like
/// lists, and would start something.
const NOUNS: &[&str] = &[
    "agent",
    "app",
    "backup",
    "cert",
    "claim",
    "cluster",
    "completion",
    "context",
    "domain",
    "endpoint",
    "event",
    "framework",
    "image",
    "job",
    "log",
    "login",
    "master",
    "network",
    "node",
    "operation",
    "package",
    "plan",
    "plugin",
    "pod",
    "quota",
    "role",
    "route",
    "secret",
    "service",
    "stat",
    "task",
    "token",
    "user",
    "version",
    "volume",
    "weight",
];

/// Lets every command below `parent` also be called by its other form, unless that form is a
/// command too.
pub(super) fn add_aliases(parent: Command) -> Command {
    let names = Vec::from_iter(parent.get_subcommands().map(|child| child.get_name().to_owned()));
    parent.mut_subcommands(|child| {
        let alias = other_form(child.get_name()).filter(|form| !names.contains(form));
        add_aliases(child.aliases(alias))
    })
}

fn other_form(name: &str) -> Option<String> {
    if NOUNS.contains(&name) {
        return Some(format!("{name}s"));
    }
    name.strip_suffix('s').filter(|singular| NOUNS.contains(singular)).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use crate::arguments::{all_commands, command_line};

    #[test]
    fn every_plural_command_has_a_singular() {
        let not_plural = ["ls", "ps", "fs", "status", "readdress"];
        for parent in all_commands() {
            for name in parent.get_subcommands().map(clap::Command::get_name) {
                let Some(singular) = name.strip_suffix('s') else { continue };
                let has_singular = parent.find_subcommand(singular).is_some();
                assert_eq!(has_singular, !not_plural.contains(&name), "{name}");
            }
        }
    }

    #[test]
    fn other_form_is_an_alias_unless_it_is_a_command() {
        let mezzo = command_line();
        for (word, name) in
            [("apps", "app"), ("user", "users"), ("agent", "agent"), ("logs", "logs")]
        {
            assert_eq!(mezzo.find_subcommand(word).expect(word).get_name(), name);
        }
    }
}
