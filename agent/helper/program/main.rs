//! The program that the crate's library describes and embeds. It may use only the standard library.

mod connect;
mod download;
mod fingerprint;
mod header;
mod replacement;
mod upload;

use std::env;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufWriter};
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments = Vec::from_iter(env::args().skip(1));
    let Err(error) = run(&Vec::from_iter(arguments.iter().map(String::as_str))) else {
        return ExitCode::SUCCESS;
    };
    eprintln!("{error}");
    ExitCode::FAILURE
}

fn run(arguments: &[&str]) -> io::Result<()> {
    let sandbox = PathBuf::from(env::var_os("MESOS_SANDBOX").unwrap_or_default());
    // `Stdout` would hold back data until the end of a line.
    let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    match arguments {
        ["download", path] => download::pack(&sandbox.join(path), &mut BufWriter::new(stdout)),
        ["upload", path] => upload::unpack(&mut io::stdin().lock(), &sandbox.join(path)),
        ["connect", port] => connect::forward(port.parse().map_err(io::Error::other)?, stdout),
        _ => {
            Err(io::Error::other("usage: mezzo-helper download PATH | upload PATH | connect PORT"))
        }
    }
}

/// Returns a function that adds the failed action and its object to an error.
fn failed(action: &'static str, object: impl Display) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("could not {action} {object}: {error}"))
}
