//! The administrator on a master's machine: root's context, the first tokens, and later daemons.

use std::time::Duration;

use mezzo_authorization::{Grant, PermissionSet};
use mezzo_enrollment::{Checks, Client, Holder, Purpose};
use mezzo_sdk::Identity;

use super::config_dir::ConfigDir;
use super::node::Node;
use crate::client::context::{Context, ContextName, ContextsFile};
use crate::cluster::login;
use crate::cluster::tokens::command_for;
use crate::output::failure::{Failure, warn};
use crate::output::print_text;
use crate::output::quantity::age;

/// Name of root's context, and of the first user.
const NAME: &str = "admin";
/// Lifetime of a token that this process uses at once; enough for a few elections.
const OWN_TOKEN_TTL: Duration = Duration::from_mins(2);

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

/// Saves the context again for a user without any, such as root on a machine that was rebuilt from
/// a copy of `/etc/mezzo`. A failure must not keep the daemons from starting.
pub(super) fn restore_context(config: &ConfigDir) {
    let stored = ContextsFile::locate().and_then(|file| file.read());
    if stored.is_ok_and(|stored| stored.contexts.is_empty())
        && let Err(failure) = save_context(config)
    {
        warn(&failure.without_hint());
    }
}

/// Removes the calling user's contexts that use this machine's key.
pub(super) fn remove_context(config: &ConfigDir) -> Result<(), Failure> {
    let key = config.identity(Holder::Admin).identity_flags().tls_key;
    ContextsFile::locate()?.update(|stored| {
        stored.contexts.retain(|_, context| context.tls_key != key);
        stored.current.take_if(|name| !stored.contexts.contains_key(name));
        Ok(())
    })
}

/// Gets the certificate of a daemon that was added to a master's machine.
pub(super) async fn enroll(config: &ConfigDir, node: &Node, added: Holder) -> Result<(), Failure> {
    let (token, _) =
        client(config).await?.create_token(Purpose::Master, OWN_TOKEN_TTL, Vec::new()).await?;
    // The masters recognise the machine by root's key. The other directories belong to running
    // daemons.
    let identities = [Holder::Admin, added].map(|holder| (holder, config.identity(holder)));
    node.join(&token, &Checks::default(), &identities).await?;
    Ok(())
}

/// Adds the first user, and prints the commands that complete a cluster of three masters.
pub(super) async fn print_first_tokens(config: &ConfigDir, ttl: Duration) -> Result<(), Failure> {
    let client = client(config).await?;
    client.put_user(NAME, grant()?, None).await?;

    let mut text = String::new();
    for (purpose, instruction) in [
        (Purpose::Agent, "To add agents, run this as root on each machine"),
        (Purpose::Master, "To survive the loss of a master, run this as root on a second master"),
        (Purpose::Master, "Run this on a third master"),
        (Purpose::User(NAME.to_owned()), "To manage the cluster from your laptop, run this there"),
    ] {
        let (token, _) = client.create_token(purpose, ttl, Vec::new()).await?;
        text += &format!("\n{instruction}:\n\n    {} {token}\n", command_for(token.kind));
    }
    print_text(&format!(
        "{text}\nKeep the tokens secret. They expire in {}.\n",
        age(ttl.as_secs_f64())
    ))
}

async fn client(config: &ConfigDir) -> Result<Client, Failure> {
    let flags = config.identity(Holder::Admin).identity_flags();
    // The master has just started, so an election may be in progress. The old certificate is
    // usually still valid.
    if let Err(error) = mezzo_enrollment::renew_if_due(&flags).await
        && !error.is_temporary()
    {
        return Err(error.into());
    }
    let identity = Identity::read(&flags).map_err(|error| Failure::of(&error))?;
    Ok(Client::new(identity, &config.identity(Holder::Master).master_flag())?)
}

fn grant() -> Result<Grant, Failure> {
    Grant::new(PermissionSet::Admin, Vec::new(), Vec::new()).map_err(|error| Failure::of(&error))
}
