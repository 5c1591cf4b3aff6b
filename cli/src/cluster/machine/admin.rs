//! The administrator on a master's machine: root's context, and the first tokens.

use std::time::Duration;

use mezzo_authorization::{Grant, PermissionSet};
use mezzo_enrollment::{Client, Holder, Purpose};
use mezzo_sdk::Identity;

use super::config_dir::ConfigDir;
use crate::cluster::login;
use crate::cluster::tokens::command_for;
use crate::context::{Context, ContextName, ContextsFile};
use crate::failure::Failure;
use crate::output::print_text;
use crate::quantity::age;

/// Name of root's context, and of the first user.
const NAME: &str = "admin";

/// Makes the calling user's later commands act as an administrator.
pub(super) fn save_context(config: &ConfigDir) -> Result<(), Failure> {
    let context = Context {
        // The local master keeps its list current even while no command runs.
        master: Some(config.identity(Holder::Master).master_flag()),
        ..login::context(&config.identity(Holder::Admin), &grant()?)
    };
    let name = NAME.parse::<ContextName>().map_err(|error| Failure::of(&error))?;
    login::save_context(&ContextsFile::locate()?, &name, context)
}

/// Adds the first user, and prints the commands that complete a cluster of three masters.
pub(super) async fn print_first_tokens(config: &ConfigDir, ttl: Duration) -> Result<(), Failure> {
    let directory = config.identity(Holder::Admin);
    let flags = directory.identity_flags();
    mezzo_enrollment::renew_if_due(&flags).await?;
    let identity = Identity::read(&flags).map_err(|error| Failure::of(&error))?;
    let client = Client::new(identity, &directory.master_flag())?;
    client.put_user(NAME, grant()?).await?;
    let mut text = String::new();
    for (purpose, instruction) in [
        (Purpose::Agent, "To add agents, run this as root on each machine"),
        (Purpose::Master, "To survive the loss of a master, run this as root on a second master"),
        (Purpose::Master, "Run this on a third master"),
        (Purpose::User(NAME.to_owned()), "To manage the cluster from your laptop, run this there"),
    ] {
        let (token, _) = client.create_token(purpose, ttl).await?;
        text += &format!("\n{instruction}:\n\n    {} {token}\n", command_for(token.kind));
    }
    print_text(&format!(
        "{text}\nKeep the tokens secret. They expire in {}.\n",
        age(ttl.as_secs_f64())
    ))
}

fn grant() -> Result<Grant, Failure> {
    Grant::new(PermissionSet::Admin, Vec::new(), Vec::new()).map_err(|error| Failure::of(&error))
}
