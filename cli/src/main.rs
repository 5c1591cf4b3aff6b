//! The `mezzo` binary: daemons and command-line tools.
//!
//! | module | purpose |
//! |---|---|
//! | `arguments` | definition of the command line |
//! | `app` | `mezzo app`, `mezzo job`, `mezzo routes`, `mezzo domain`, `mezzo secret` |
//! | `backup` | `mezzo backup` |
//! | `service` | `mezzo service` |
//! | `task` | running, inspecting and changing tasks |
//! | `cluster` | setting up and operating a cluster |
//! | `daemon` | the daemons, and the commands that work on their files |
//! | `client` | finding and calling the masters, agents and schedulers |
//! | `consent` | the flags and the questions that confirm harms |
//! | `output` | tables, JSON, error messages and exit codes |
//! | `platform` | differences between Unix and Windows |
//!
//! Without the feature `daemons`, the program is a client that also builds for macOS and Windows.
//!
//! Results go to stdout, diagnostics to stderr. Exit codes: 0 for success, 1 for failure, 2 for a
//! usage error. `mezzo run` exits with the code of its task, and `mezzo exec` with the code of its
//! command.

mod app;
mod arguments;
mod backup;
mod client;
mod cluster;
mod consent;
#[cfg(feature = "daemons")]
mod daemon;
mod output;
mod platform;
mod service;
mod task;

use std::io::Write;
use std::process::ExitCode;

use clap::{ArgMatches, CommandFactory, FromArgMatches};
use serde::Serialize;

use crate::arguments::{Arguments, Command, Global};
use crate::client::{context, diagnosis};
use crate::output::Format;
use crate::output::failure::Failure;

/// Uses jemalloc instead of glibc's malloc, also for RocksDB. Daemons run for months and allocate
/// from many threads, so glibc's heap would fragment and stay at its peak size.
#[cfg(feature = "daemons")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    platform::start(run)
}

fn run() -> ExitCode {
    let argv = Vec::from_iter(std::env::args_os());
    if let Some(mut mezzo) = arguments::help::with_all_commands(&argv) {
        return if mezzo.print_help().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }

    // clap's `exit` prints the help or the version and exits with 0, or prints a usage error and
    // exits with 2.
    let matches =
        arguments::parse(&argv).unwrap_or_else(|error| arguments::add_tip(error, &argv).exit());
    let Arguments { mut global, command } =
        Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    arguments::text_only::check_format(&matches, global.output)
        .unwrap_or_else(|error| error.exit());

    #[cfg(feature = "daemons")]
    if let Err(failure) = daemon::prepare_process(&command) {
        return failure.exit();
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            return Failure::from_error("could not start the runtime's threads", &error).exit();
        }
    };

    let outcome = runtime
        .block_on(dispatch(&mut global, command, &matches))
        .map_err(|failure| runtime.block_on(diagnosis::diagnose(&global, failure)));
    // The runtime's blocking threads may hang, for example in a write to a terminal paused with
    // Ctrl-S.
    runtime.shutdown_timeout(platform::SHUTDOWN_TIMEOUT);

    let code = match outcome {
        Ok(code) => code,
        Err(failure) => {
            failure.report();
            #[cfg(feature = "daemons")]
            if failure.needs_restart() {
                daemon::reexec().report();
            }
            failure.code()
        }
    };

    // Ignore the error: stdout may be closed, and the process is about to exit.
    let _ = std::io::stdout().flush();
    // RocksDB threads may still be running. A normal exit would destroy the statics they use, and
    // the process would abort. All acknowledged writes are already on disk.
    #[cfg(feature = "daemons")]
    mezzo_agent_sys::exit_at_once(code);
    #[cfg(not(feature = "daemons"))]
    ExitCode::from(code)
}

async fn dispatch(
    global: &mut Global,
    command: Command,
    matches: &ArgMatches,
) -> Result<u8, Failure> {
    if command.uses_context() {
        context::select(global, matches).await?;
    }

    let result = match command {
        #[cfg(feature = "daemons")]
        Command::Master(flags) => daemon::master::run(global, *flags).await,
        #[cfg(not(feature = "daemons"))]
        Command::Master(command) => command.run(global).await,
        #[cfg(feature = "daemons")]
        Command::Agent(flags) => daemon::agent::run(global, *flags).await,
        #[cfg(feature = "daemons")]
        Command::AppScheduler(flags) => daemon::schedulers::run_apps(global, *flags).await,
        #[cfg(feature = "daemons")]
        Command::ServiceScheduler(flags) => daemon::schedulers::run_services(global, *flags).await,
        #[cfg(feature = "daemons")]
        Command::Router(flags) => return daemon::router::run(global, *flags).await,
        #[cfg(feature = "daemons")]
        Command::Dev(flags) => {
            context::warn_if_current();
            daemon::dev::run(flags).await
        }
        Command::Cluster(command) => cluster::cluster(global, command).await,
        Command::Users(command) => cluster::users(global, command).await,
        Command::Login(arguments) => cluster::login(arguments).await,
        Command::Logins(command) => cluster::logins(global, command).await,
        Command::Whoami => cluster::whoami(global).await,
        Command::App(arguments) => return app::app(global, arguments).await,
        Command::Job(arguments) => app::job(global, arguments).await,
        Command::Events(arguments) => app::events(global, arguments).await,
        Command::Routes(arguments) => app::routes(global, arguments).await,
        Command::Domain(arguments) => app::domain(global, arguments).await,
        Command::Secret(arguments) => app::secret(global, arguments).await,
        Command::Backup(arguments) => backup::backup(global, arguments).await,
        Command::Notify(arguments) => app::notify(global, arguments).await,
        Command::Service(arguments) => service::service(global, arguments).await,
        Command::Run(arguments) => return task::run::run(global, arguments).await,
        Command::Context(command) => context::context(global, command, matches),
        Command::Ps(arguments) => task::list::tasks(global, &arguments).await,
        Command::Ui(arguments) => cluster::ui::ui(global, arguments).await,
        Command::Status => return cluster::status::status(global).await,
        #[cfg(feature = "daemons")]
        Command::Doctor(arguments) => return daemon::doctor::doctor(global, arguments).await,
        Command::Agents(arguments) => task::list::agents(global, &arguments).await,
        Command::Masters => cluster::masters::list(global).await,
        #[cfg(feature = "daemons")]
        Command::Log(command) => daemon::registry::run(global, command).await,
        Command::MarkAgentGone { agent, force } => cluster::gone::mark(global, &agent, force).await,
        Command::Drain(arguments) => cluster::admin::drain(global, arguments).await,
        Command::Deactivate { agent } => cluster::admin::deactivate(global, &agent).await,
        Command::Reactivate { agent } => cluster::admin::reactivate(global, &agent).await,
        Command::Maintenance(command) => cluster::admin::maintenance(global, command).await,
        Command::Explain(command) => task::explain::explain(global, command).await,
        Command::Plugins(command) => cluster::plugins::plugins(global, command).await,
        Command::Quota(command) => cluster::admin::quota(global, command).await,
        Command::Weights(command) => cluster::admin::weights(global, command).await,
        Command::Frameworks(arguments) => task::list::frameworks(global, &arguments).await,
        Command::Logs(arguments) => task::logs::logs(global, &arguments).await,
        Command::Exec(arguments) => return task::session::exec(global, arguments).await,
        Command::Debug(arguments) => return task::session::debug(global, arguments).await,
        Command::Attach(arguments) => return task::session::attach(global, arguments).await,
        Command::PortForward(arguments) => task::session::port_forward(global, arguments).await,
        Command::Fs(arguments) => task::files::fs(global, &arguments).await,
        Command::Cp(arguments) => task::files::cp(global, &arguments).await,
        Command::Volumes(arguments) => cluster::volumes::volumes(global, arguments).await,
        Command::Images(arguments) => cluster::images::images(global, arguments).await,
        Command::Stats(arguments) => task::usage::stats(global, &arguments).await,
        Command::Top(arguments) => task::usage::top(global, &arguments).await,
        Command::Kill(arguments) => task::kill::kill(global, arguments).await,
        Command::Resize(arguments) => task::resize::resize(global, arguments).await,
        Command::CanI(arguments) => return cluster::can_i::can_i(global, arguments).await,
        #[cfg(feature = "daemons")]
        Command::Certs(arguments) => daemon::certs::certs(&arguments),
        #[cfg(feature = "daemons")]
        Command::HashSecret => daemon::secret::hash(),
        Command::Version => print_version(global.output),
        Command::Completion(arguments) => output::completion::print(&arguments).await,
    };
    result.map(|()| 0)
}

fn print_version(format: Format) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Program<'a> {
        version: Option<&'a str>,
    }

    let mezzo = Arguments::command();
    match format {
        Format::Table => output::print_raw(&mezzo.render_version()),
        Format::Json => output::json::print(&Program { version: mezzo.get_version() }),
    }
}
