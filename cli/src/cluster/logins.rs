//! `mezzo logins`.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use mezzo_apps_model::Timestamp;
use mezzo_authorization::{GrantError, PermissionSet};
use mezzo_enrollment::{Client, Directory, Login, NewCiLogin, Token, export_login};
use serde::Serialize;

use super::client;
use super::users::{GrantColumns, GrantFlags, describe};
use crate::app::now;
use crate::arguments::Global;
use crate::arguments::values::lifetime;
use crate::client::context::LOGIN_VARIABLE;
use crate::output::failure::{Failure, note, warn};
use crate::output::quantity::age;
use crate::output::{self, Format, Row, print_text};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum LoginsCommand {
    /// Create a login for CI, and print the value for MEZZO_LOGIN.
    #[command(after_help = "The login gets your own settings for the flags that you omit, but is \
        never an administrator. It loses the rights that you lose, and ends when you are removed.")]
    Create(CreateArguments),
    /// List your computers and CI logins. Administrators see the logins of all users.
    #[command(alias = "list")]
    Ls {
        /// List only the logins of this user.
        user: Option<String>,
    },
    /// Revoke one login, and close its connections. Apps and services keep running.
    #[command(alias = "rm")]
    Revoke {
        /// The id as `mezzo logins ls` shows it, or the value of MEZZO_LOGIN.
        id: String,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct CreateArguments {
    /// Name of the login in lists and logs, such as deploy.
    name: String,
    #[command(flatten)]
    grant: GrantFlags,
    /// Time after which the login expires; at most 365d.
    #[arg(long, value_name = "TIME", default_value = "90d", value_parser = lifetime)]
    ttl: Duration,
    /// Write ca.pem, cert.pem and key.pem to this directory instead of printing a secret, for a
    /// program such as Prometheus. The certificate lasts as long as the login.
    #[arg(long, value_name = "DIR")]
    cert_dir: Option<PathBuf>,
}

/// The JSON form of a login.
#[derive(Serialize)]
struct LoginRow {
    id: String,
    user: String,
    /// `ci` or `computer`.
    kind: &'static str,
    name: Option<String>,
    #[serde(flatten)]
    grant: GrantColumns,
    created_at: Option<Timestamp>,
    created_from: Option<IpAddr>,
    expires_at: Option<Timestamp>,
    /// Null unless the login has just been created.
    token: Option<String>,
}

impl From<Login> for LoginRow {
    fn from(login: Login) -> Self {
        Self {
            kind: if login.is_for_ci() { "ci" } else { "computer" },
            id: login.id,
            user: login.owner,
            name: login.name,
            grant: login.grant.map(GrantColumns::from).unwrap_or_default(),
            created_at: login.origin.map(|origin| output::json::time(origin.time as f64)),
            created_from: login.origin.map(|origin| origin.address),
            expires_at: login.expires.map(|time| output::json::time(time as f64)),
            token: None,
        }
    }
}

impl Row for LoginRow {
    const HEADINGS: &'static [&'static str] =
        &["ID", "USER", "KIND", "NAME", "PERMISSIONS", "ROLES", "FROM", "AGE", "EXPIRES IN"];

    fn cells(&self) -> Vec<String> {
        let or_dash = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_owned());
        let [permissions, roles, _unix_users] = self.grant.cells();
        vec![
            self.id.clone(),
            self.user.clone(),
            self.kind.to_owned(),
            or_dash(self.name.clone()),
            permissions,
            roles,
            or_dash(self.created_from.map(|address| address.to_string())),
            or_dash(self.created_at.map(|time| age(now().since(time).as_secs_f64()))),
            or_dash(self.expires_at.map(|time| age(time.since(now()).as_secs_f64()))),
        ]
    }
}

pub(crate) async fn logins(global: &Global, command: LoginsCommand) -> Result<(), Failure> {
    let client = client(global)?;
    match command {
        LoginsCommand::Create(arguments) => create(global, &client, arguments).await,
        LoginsCommand::Ls { user } => {
            let mut rows = Vec::from_iter(client.logins().await?.into_iter().map(LoginRow::from));
            rows.retain(|row| user.as_ref().is_none_or(|user| row.user == *user));
            rows.sort_by_key(|row| (row.user.clone(), row.created_at));
            output::print(global.output, &rows)
        }
        LoginsCommand::Revoke { id } => revoke(global, &client, id).await,
    }
}

async fn create(
    global: &Global,
    client: &Client,
    arguments: CreateArguments,
) -> Result<(), Failure> {
    let CreateArguments { name, grant, ttl, cert_dir } = arguments;
    let directory = cert_dir.map(Directory::new);
    if let Some(directory) = directory.as_ref().filter(|directory| directory.has_pem_files()) {
        let path = directory.path().display();
        return Err(Failure::new(format!(
            "--cert-dir {path} already holds a key or a certificate"
        ))
        .hint("choose another directory, or remove the old files"));
    }

    let own = client.whoami().await?.grant;
    let defaults = own.filter(|own| own.permissions() != PermissionSet::Admin);
    grant.check_roles(defaults.as_ref())?;
    let grant = grant.apply(defaults.as_ref()).map_err(|error| match error {
        GrantError::NoRole => Failure::of(&error).hint("pass --role ROLE, or --permissions viewer"),
        _ => Failure::of(&error),
    })?;

    let summary = describe(&name, &grant);
    let request =
        NewCiLogin { name, grant, ttl_secs: ttl.as_secs(), long_lived: directory.is_some() };
    let (token, login) = client.create_ci_login(request).await?;
    if let Some(directory) = &directory {
        export_login(&token, &global.master, directory).await.map_err(|error| {
            Failure::of(&error)
                .hint(format!("run `mezzo logins revoke {}`, and try again", login.id))
        })?;
    }

    if global.output == Format::Json {
        let token = directory.is_none().then(|| token.to_string());
        return output::json::print(&LoginRow { token, ..login.into() });
    }

    note(&format!("created the login {summary}, which expires in {}", age(ttl.as_secs_f64())));
    if let Some(directory) = directory {
        note(&format!("wrote ca.pem, cert.pem and key.pem to {}", directory.path().display()));
        return Ok(());
    }
    note(&format!("store this secret in the variable {LOGIN_VARIABLE}; it is not shown again:"));
    print_text(&format!("{token}\n"))
}

async fn revoke(global: &Global, client: &Client, id: String) -> Result<(), Failure> {
    let id = id.parse::<Token>().map_or(id, |token| token.secret.id());
    // The leader would close the connection before it answers.
    if global.login_id().as_ref() == Some(&id) {
        return Err(Failure::new(format!("this command itself uses the login {id}"))
            .hint("revoke it from another computer, or ask an administrator"));
    }

    let revoked = client.revoke_login(&id).await?;
    let owner = &revoked.owner;
    note(&format!("login {id} of {owner} is revoked"));

    // A thief may have created CI logins with the computer's key.
    if !revoked.is_for_ci()
        && let Ok(logins) = client.logins().await
        && logins.iter().any(|login| login.is_for_ci() && login.owner == *owner)
    {
        warn(&format!(
            "the CI logins of {owner} stay valid; review them with `mezzo logins ls {owner}`"
        ));
    }
    Ok(())
}
