//! `mezzo exec`, `mezzo debug` and `mezzo attach`.

use std::io::IsTerminal;

use mezzo_sdk::v1::agent::start_session::{Attach, Exec, Kind};
use mezzo_sdk::v1::environment::Variable;
use mezzo_sdk::{SessionInput, SessionOutput, v1};

use super::{Console, TERM, window_size};
use crate::app;
use crate::arguments::Global;
use crate::output::failure::{Failure, note};
use crate::platform;
use crate::platform::interrupt::Interrupts;
use crate::task::lookup::TaskArguments;
use crate::task::run::parse_variable;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
The command has the task's user, environment and limits. It is killed, with all its children, when \
this program ends.

Exits with the command's exit code, or 128 + N if signal N killed it; 127 if the program does not \
exist; 126 if it cannot be executed; 1 if the task cannot be reached.")]
pub(crate) struct ExecArguments {
    #[command(flatten)]
    task: TaskArguments,

    /// Pass standard input to the command.
    #[arg(short, long)]
    interactive: bool,

    /// Run the command in a terminal.
    #[arg(short, long)]
    tty: bool,

    /// Set an environment variable; may be repeated.
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = parse_variable)]
    env: Vec<(String, String)>,

    /// Command and its arguments [default: an interactive sh]
    #[arg(trailing_var_arg = true)]
    command: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct DebugArguments {
    /// Container image with the tools, such as busybox.
    #[arg(long)]
    image: String,

    #[command(flatten)]
    exec: ExecArguments,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Exits with the task's exit code, or with 1 if output is lost: the task does not wait for a slow \
reader. To leave the task running, press Ctrl-C; with --interactive in a \
task that has a terminal, press Ctrl-P and then Ctrl-Q.")]
pub(crate) struct AttachArguments {
    #[command(flatten)]
    task: TaskArguments,

    /// Pass standard input to the task, which must have been started with --interactive or --tty.
    #[arg(short, long)]
    interactive: bool,

    /// Has no effect, because the task decides whether there is a terminal. Users of kubectl type
    /// this flag.
    #[arg(short = 't', long = "tty", hide = true)]
    _tty: bool,
}

pub(crate) async fn exec(global: &Global, arguments: ExecArguments) -> Result<u8, Failure> {
    run_command(global, arguments, None).await
}

pub(crate) async fn debug(global: &Global, arguments: DebugArguments) -> Result<u8, Failure> {
    let kept = app::kept_image(global, &arguments.image).await?;
    let name = kept.as_ref().map_or(arguments.image, |kept| kept.image.to_string());
    let image = v1::Image {
        holders: kept.map(|kept| kept.holder_addresses()).unwrap_or_default(),
        r#type: v1::image::Type::Docker as i32,
        docker: Some(v1::image::Docker { name, ..Default::default() }),
        ..Default::default()
    };
    run_command(global, arguments.exec, Some(image)).await
}

pub(crate) async fn attach(global: &Global, arguments: AttachArguments) -> Result<u8, Failure> {
    let attach = Attach { stdin: arguments.interactive, ..Attach::default() };
    let session = arguments.task.find(global).await?.open(Kind::Attach(attach)).await?;
    run(if attach.stdin { Console::Detachable } else { Console::ReadOnly }, session).await
}

async fn run_command(
    global: &Global,
    arguments: ExecArguments,
    image: Option<v1::Image>,
) -> Result<u8, Failure> {
    let ExecArguments { task, mut interactive, mut tty, mut env, mut command } = arguments;
    if command.is_empty() {
        command.push("sh".to_owned());
        interactive = true;
        tty = tty || std::io::stdin().is_terminal();
    }
    if tty && env.iter().all(|(name, _)| name != "TERM") {
        env.push(("TERM".to_owned(), TERM.to_owned()));
    }

    let variables = env.into_iter().map(|(name, value)| Variable {
        name,
        value: Some(value),
        ..Default::default()
    });
    let command = v1::CommandInfo {
        shell: Some(false),
        value: command.first().cloned(),
        arguments: command,
        environment: Some(v1::Environment { variables: variables.collect() }),
        ..Default::default()
    };
    let tty_info = tty.then(|| v1::TtyInfo { window_size: Some(window_size()) });
    let exec = Exec { command: Some(command), tty_info, image };

    let (input, output) = task.find(global).await?.open(Kind::Exec(exec)).await?;
    if !interactive && !tty {
        input.close().await;
    }
    run(if interactive { Console::Interactive } else { Console::ReadOnly }, (input, output)).await
}

async fn run(console: Console, session: (SessionInput, SessionOutput)) -> Result<u8, Failure> {
    let mut interrupts = Interrupts::listen()?;
    // Cancelling the console restores the terminal, which the default action of a signal would not
    // do.
    let exited = tokio::select! {
        ended = console.run(session, platform::stdout()?, platform::stderr()?) => {
            ended.map(|(exited, _raw_mode)| exited)?
        }
        signal = interrupts.next() => return Ok(128 + signal),
    };
    if !exited.message.is_empty() {
        note(&exited.message);
    }
    Ok(exited.code.try_into().unwrap_or(u8::MAX))
}
