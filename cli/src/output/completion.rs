//! `mezzo completion SHELL`.
//!
//! clap generates the script for commands and flags. A hook in that script first asks this program
//! for `names`.

mod names;

use clap::CommandFactory;
use clap_complete::Shell;

use crate::arguments::Arguments;
use crate::output::failure::Failure;
use crate::output::print_raw;

/// Start of the function that clap generates for Bash and Zsh.
const FUNCTION: &str = "_mezzo() {\n";

/// Splits the line itself, because `COMP_WORDS` breaks `HOST:PORT` into three words.
const BASH_HOOK: &str = r#"    local typed="${COMP_LINE:0:COMP_POINT}" typed_words
    IFS=' ' read -ra typed_words <<< "$typed"
    [[ "$typed" == *' ' ]] && typed_words+=('')
    COMPREPLY=($(mezzo completion bash -- "${typed_words[@]}" 2>/dev/null))
    [[ ${#COMPREPLY[@]} -gt 0 ]] && return 0
"#;

const ZSH_HOOK: &str = r#"    local -a names
    names=($(mezzo completion zsh -- "${(@)words[1,CURRENT]}" 2>/dev/null))
    (( $#names )) && compadd -a names && return 0
"#;

const FISH_HOOK: &str = "complete -c mezzo -a \
    '(mezzo completion fish -- (commandline -opc) (commandline -ct) 2>/dev/null)'\n";

#[derive(Debug, clap::Args)]
#[command(after_help = "For instance, in ~/.bashrc: source <(mezzo completion bash)")]
pub(crate) struct CompletionArguments {
    #[arg(value_enum)]
    shell: Shell,
    /// The command line up to the cursor. Prints the names that complete it, instead of the script.
    #[arg(last = true, hide = true)]
    words: Vec<String>,
}

pub(crate) async fn print(arguments: &CompletionArguments) -> Result<(), Failure> {
    if arguments.words.is_empty() {
        return print_raw(&script(arguments.shell));
    }
    let names = names::complete(&arguments.words).await;
    print_raw(&String::from_iter(names.into_iter().map(|name| name + "\n")))
}

fn script(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "mezzo", &mut script);
    let script = String::from_utf8_lossy(&script);

    match shell {
        Shell::Bash => script.replacen(FUNCTION, &[FUNCTION, BASH_HOOK].concat(), 1),
        Shell::Zsh => script.replacen(FUNCTION, &[FUNCTION, ZSH_HOOK].concat(), 1),
        Shell::Fish => format!("{script}{FISH_HOOK}"),
        _ => script.into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_ask_for_names() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            assert!(script(shell).contains(&format!("(mezzo completion {shell} -- ")), "{shell}");
        }
    }

    #[test]
    fn scripts_contain_every_command() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish, Shell::Elvish, Shell::PowerShell] {
            let script = script(shell);
            for command in Arguments::command().get_subcommands() {
                assert!(script.contains(command.get_name()), "{shell} {}", command.get_name());
            }
        }
    }
}
