//! Environment variables that set the flags of `mezzo master` and `mezzo app-scheduler`.

use std::env::var_os;

use clap::Arg;

/// Adds the environment variable to a master flag: `--work-dir` gets `MEZZO_MASTER_WORK_DIR`. The
/// agent's variables lack the `MASTER_` part, so both daemons can share an environment.
///
/// A few flags have a variable that several programs read, such as `MEZZO_TLS_CERT`. That variable
/// applies unless the master's own variable is set.
pub(super) fn add_variable(flag: Arg) -> Arg {
    add_variable_of("MASTER", flag)
}

/// Like [`add_variable`], with `daemon` in place of `MASTER`.
pub(super) fn add_variable_of(daemon: &str, flag: Arg) -> Arg {
    let Some(name) = flag.get_long() else { return flag };
    let variable = format!("MEZZO_{daemon}_{}", name.replace('-', "_").to_uppercase());
    let has_shared = flag.get_env().is_some_and(|shared| var_os(shared).is_some());
    if has_shared && var_os(&variable).is_none() { flag } else { flag.env(variable) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::{Command, CommandFactory};

    use crate::arguments::Arguments;

    /// Variable names that no master flag may get, because the agent or the master's systemd unit
    /// already uses them.
    const RESERVED_VARIABLES: [&str; 2] = ["MEZZO_MASTER_USER", "MEZZO_MASTER_OPTIONS"];

    fn variables(command: &Command) -> BTreeSet<String> {
        let variables = command.get_arguments().filter_map(clap::Arg::get_env);
        variables.map(|name| name.to_string_lossy().into_owned()).collect()
    }

    #[test]
    fn every_flag_of_the_master_has_its_variable() {
        let arguments = Arguments::command();
        let master = arguments.find_subcommand("master").expect("a command");
        let join = master.find_subcommand("join").expect("a command");

        for command in [master, join] {
            let flags = command.get_arguments().filter(|argument| !argument.is_positional());
            let mut count = 0;
            for flag in flags {
                let name = flag.get_long().expect("a name");
                let expected = format!("MEZZO_MASTER_{}", name.to_uppercase().replace('-', "_"));
                let variable = flag.get_env().map(|variable| variable.to_string_lossy());
                assert_eq!(variable.as_deref(), Some(expected.as_str()), "--{name}");

                // An environment variable holds a single string, so a repeatable flag needs a
                // delimiter to take several values from it.
                let is_list = matches!(flag.get_action(), clap::ArgAction::Append);
                assert!(!is_list || flag.get_value_delimiter().is_some(), "--{name}");
                count += 1;
            }
            assert!(count > 40, "{count} flags");
        }
    }

    #[test]
    fn master_variables_do_not_collide_with_other_commands() {
        let arguments = Arguments::command();
        let master_variables = variables(arguments.find_subcommand("master").expect("a command"));
        let others = arguments.get_subcommands().filter(|command| command.get_name() != "master");
        let others = others.chain([&arguments]).flat_map(variables);
        let others = BTreeSet::from_iter(others.chain(RESERVED_VARIABLES.map(str::to_owned)));
        assert!(others.contains("MEZZO_MASTER") && others.contains("MEZZO_WORK_DIR"));
        assert!(master_variables.is_disjoint(&others), "{master_variables:?} and {others:?}");
    }
}
