//! `mezzo secret`. The masters store the secrets, and the app scheduler knows which apps use them.
//!
//! - `input`: reads a value from stdin or the terminal.
//! - `list`: `mezzo secret ls`.
//! - `role`: the commands that change the secrets of one role.
//! - `service_references`: the apps that a change of a service affects.
//! - `uses`: the questions to the app scheduler.

pub(super) mod input;
mod list;
mod role;
pub(crate) mod service_references;
mod uses;

use std::collections::BTreeMap;

use mezzo_apps_model::role_flag;
use mezzo_harms::{Harm, HarmKind};
use mezzo_types::{SecretName, UNRESERVED_ROLE, normalize_registry_host};
use serde::Serialize;

use self::role::RoleSecrets;
pub(super) use self::uses::find_scheduler;
pub(crate) use self::uses::{default_role_of_apps, role_of_apps};
use super::client::SchedulerFlag;
use super::deploy::{DeployFlags, ValueFlags, WaitFlags};
use crate::arguments::Global;
use crate::output::failure::{Failure, note};

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  mezzo secret set db/password < password.txt
  mezzo app create db --image postgres:17 --secret POSTGRES_PASSWORD=db/password
  mezzo secret set api/token --deploy --wait")]
pub(crate) struct SecretArguments {
    #[command(subcommand)]
    command: SecretCommand,

    /// Role whose tasks can read the secret [default: the context's role, or else the default role
    /// of apps; for ls, all roles]
    #[arg(long, global = true)]
    role: Option<String>,

    #[command(flatten)]
    scheduler: SchedulerFlag,
}

#[derive(Debug, clap::Subcommand)]
enum SecretCommand {
    /// Store a new version of a secret. The value comes from stdin, or from a hidden prompt on a
    /// terminal.
    ///
    /// A single line of text is stored without its line break. Any other input, such as a PEM key
    /// or a binary file, is stored unchanged. Apps keep their version until they are deployed
    /// again.
    #[command(mut_arg("wait", |flag| flag.requires("deploy")))]
    Set {
        /// Name of the secret, such as db/password.
        name: String,
        /// Keep the line break at the end of a single line.
        #[arg(long)]
        raw: bool,
        /// Then run `mezzo secret deploy`.
        #[arg(long)]
        deploy: bool,
        /// Replace deployments of the same apps that have not ended, and deploy even if that breaks
        /// an HTTPS site.
        #[arg(long, requires = "deploy")]
        force: bool,
        #[command(flatten)]
        wait: WaitFlags,
    },
    /// Restart the apps that use an older version of a secret, step by step. Jobs use the new
    /// version for later tasks.
    ///
    /// Routes that use the secret as their certificate get the new version without a restart.
    Deploy {
        /// Name of the secret.
        name: String,
        #[command(flatten)]
        deploy: DeployFlags,
    },
    /// List secrets, or the versions of one secret. Values are never shown.
    #[command(alias = "list")]
    Ls {
        /// Secret whose versions to list.
        name: Option<String>,
    },
    /// Delete a secret, or one of its versions. This cannot be undone.
    #[command(alias = "remove", alias = "delete")]
    Rm {
        /// Secret such as db/password, or version such as db/password@3.
        #[arg(value_name = "NAME[@VERSION]")]
        name: SecretName,
        /// Delete the secret even if apps or services use it. Their tasks keep running, but cannot
        /// be replaced.
        #[arg(long)]
        force: bool,
    },
    /// Store the login with which the role's tasks pull images from a private registry. The
    /// password is read as by `set`.
    Login {
        /// Registry, such as ghcr.io, docker.io or registry.example.org:5000.
        #[arg(value_parser = parse_registry)]
        registry: String,
        /// User name at the registry.
        #[arg(short, long, value_name = "NAME")]
        username: String,
    },
    /// Continue with the leader's key after the former key was lost. All stored values stay
    /// unreadable.
    ResetKey {
        /// Confirm the loss of the secrets of all roles, and of the passwords of stateful services.
        #[arg(long)]
        force: bool,
    },
}

pub(crate) async fn secret(global: &Global, arguments: SecretArguments) -> Result<(), Failure> {
    let SecretArguments { command, role, scheduler } = arguments;
    let open = || RoleSecrets::open(global, role.as_deref(), &scheduler);

    match command {
        SecretCommand::Set { name, raw, deploy, force, wait } => {
            let name = name_without_version(&name)?;
            let secrets = open().await?;
            let value = input::read(&format!("Value of {name}"), raw).await?;

            if deploy {
                let flags =
                    DeployFlags { wait, force, dry_run: false, values: ValueFlags::default() };
                return secrets.set_and_deploy(&name, value, &flags).await;
            }
            if secrets.set(&name, value).await? {
                note(&format!(
                    "an app gets it with `--secret VARIABLE={name}`, and a Compose file with \
                     `secrets: {{{name}: {{external: true}}}}`"
                ));
            }
            Ok(())
        }
        SecretCommand::Deploy { name, deploy } => {
            open().await?.deploy(&name_without_version(&name)?, &deploy).await
        }
        SecretCommand::Ls { name } => {
            let name = name.as_deref().map(name_without_version).transpose()?;
            list::print(global, &scheduler, role.as_deref(), name.as_deref()).await
        }
        SecretCommand::Rm { name, force } => open().await?.remove(&name, force).await,
        SecretCommand::Login { registry, username } => {
            let secrets = open().await?;
            log_in(&secrets, &registry, &username).await?;

            if secrets.role != global.default_role.as_deref().unwrap_or(UNRESERVED_ROLE) {
                note(&format!(
                    "`mezzo run` uses this login only with {}",
                    role_flag(&secrets.role)
                ));
            }
            Ok(())
        }
        SecretCommand::ResetKey { force } => reset_key(global, force).await,
    }
}

/// Docker's `config.json`.
#[derive(Serialize)]
struct DockerConfig<'a> {
    /// The logins by the host of their registry.
    auths: BTreeMap<&'a str, Login<'a>>,
}

#[derive(Serialize)]
struct Login<'a> {
    username: &'a str,
    password: String,
}

async fn log_in(secrets: &RoleSecrets<'_>, host: &str, username: &str) -> Result<(), Failure> {
    let password = input::read(&format!("Password of {username} at {host}"), false).await?;
    let password = String::from_utf8(password)
        .map_err(|_| Failure::new("invalid password: must be text in UTF-8"))?;

    let config = DockerConfig { auths: BTreeMap::from([(host, Login { username, password })]) };
    let value = serde_json::to_vec(&config).map_err(|error| Failure::of(&error))?;
    secrets.set(&SecretName::of_registry_login(host).name, value).await.map(drop)
}

async fn reset_key(global: &Global, force: bool) -> Result<(), Failure> {
    let message = "the secrets of all roles, and the passwords of stateful services, are given up";
    let harm = Harm::new(HarmKind::DataLoss, "secrets", message)
        .remedy("give the masters their former key if you still have it");
    global.consent.obtain(&[harm.implied_by_force()], force).await?;

    global.connect().await?.reset_secrets_key().await?;
    note("the masters now use the leader's key; `mezzo secret ls` shows the secrets to set again");
    Ok(())
}

/// clap would print an invalid argument, which may be `NAME=VALUE`.
fn name_without_version(text: &str) -> Result<String, Failure> {
    match text.parse() {
        Ok(SecretName { name, version: None }) => Ok(name),
        Ok(SecretName { name, .. }) => {
            Err(Failure::new("this command takes no version").hint(format!("use the name {name}")))
        }
        Err(error) => Err(Failure::of(&error)),
    }
}

/// Also accepts the URLs that `docker login` accepts.
fn parse_registry(text: &str) -> Result<String, &'static str> {
    let address = text.split_once("://").map_or(text, |(_, address)| address);
    let (host, path) = address.split_once('/').unwrap_or((address, ""));
    let is_host = (host.contains(['.', ':']) || host == "localhost") && !host.contains('@');
    if !is_host || !matches!(path.trim_end_matches('/'), "" | "v1" | "v2") {
        return Err("use the HOST[:PORT] with which the images' names begin, or docker.io");
    }
    Ok(normalize_registry_host(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registry_is_a_host_or_its_url() {
        assert_eq!(parse_registry("Hub.example:5000").unwrap(), "hub.example:5000");
        assert_eq!(parse_registry("https://index.docker.io/v1/").unwrap(), "docker.io");
        for text in ["", "ann", "ghcr.io/ann/shop", "ann@ghcr.io"] {
            assert!(parse_registry(text).is_err(), "{text}");
        }
    }
}
