//! `mezzo users`.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use mezzo_apps_model::{PathId, Timestamp};
use mezzo_authorization::{Grant, GrantError, PermissionSet};
use mezzo_enrollment::{Client, EnrollmentError, Purpose, User};
use mezzo_harms::{Harm, HarmKind, name_list};
use serde::Serialize;

use super::tokens::{self, Expiry};
use super::{client, now};
use crate::app::targets_added_by;
use crate::arguments::Global;
use crate::output::failure::{Failure, note, warn};
use crate::output::quantity::age;
use crate::output::{self, Row};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum UsersCommand {
    /// Add or change a user, and print a `mezzo login` command that works once.
    #[command(
        after_help = "An existing user keeps the settings whose flags you omit, and stays logged in."
    )]
    Add {
        /// Name of the user, such as ann or ann@example.org.
        name: String,
        #[command(flatten)]
        grant: GrantFlags,
        #[command(flatten)]
        expiry: Expiry,
    },
    /// List the users.
    #[command(alias = "list")]
    Ls,
    /// Remove a user, and revoke all the user's logins. Apps and services keep running.
    #[command(alias = "remove")]
    Rm {
        /// Name of the user.
        name: String,
        /// Proceed although the user has CI logins, which stop working.
        #[arg(long)]
        force: bool,
    },
    /// Give access to the users of restored masters, if no other machine has survived.
    #[command(after_help = "First repeat the removals of users and logins since the backup.")]
    Admit,
}

#[derive(Debug, clap::Args)]
pub(crate) struct GrantFlags {
    /// Permission set [default: developer]
    #[arg(long, value_name = "SET", value_parser = permission_sets())]
    permissions: Option<PermissionSet>,

    /// Roles that a developer works in, or that a viewer is limited to. The first role is the
    /// user's default.
    #[arg(long = "role", value_name = "ROLE,…", value_delimiter = ',')]
    roles: Option<Vec<String>>,

    /// Users of the agents' machines that a developer's tasks may run as [default: nobody]
    #[arg(long = "unix-user", value_name = "USER,…", value_delimiter = ',')]
    unix_users: Option<Vec<String>>,

    /// Accept a role that cannot have apps or jobs, such as the role of a Mesos framework.
    #[arg(long)]
    force: bool,
}

fn permission_sets() -> impl TypedValueParser<Value = PermissionSet> {
    PossibleValuesParser::new(PermissionSet::FOR_USERS.map(PermissionSet::name))
        .try_map(|name| name.parse::<PermissionSet>())
}

impl GrantFlags {
    /// Refuses a role that can have no group of apps, unless the `current` grant already has it.
    pub(super) fn check_roles(&self, current: Option<&Grant>) -> Result<(), Failure> {
        let is_new = |role: &&String| current.is_none_or(|grant| !grant.roles().contains(role));
        for role in self.roles.iter().flatten().filter(is_new) {
            if let Err(error) = role.parse::<PathId>()
                && !self.force
            {
                let mut hint = "--force accepts the role, for a Mesos framework".to_owned();
                let valid = role.to_lowercase().replace('_', "-");
                if valid.parse::<PathId>().is_ok() {
                    hint = format!("use --role {valid}; {hint}");
                }
                let message = format!("the role '{role}' cannot have apps or jobs: {error}");
                return Err(Failure::new(message).hint(hint));
            }
        }
        Ok(())
    }

    /// Returns the grant that results from applying the flags to a user's `current` grant.
    pub(super) fn apply(self, current: Option<&Grant>) -> Result<Grant, GrantError> {
        let permissions = self.permissions.or(current.map(Grant::permissions));
        let permissions = permissions.unwrap_or(PermissionSet::Developer);
        let current_roles =
            if permissions == PermissionSet::Admin { None } else { current.map(Grant::roles) };
        let roles = self.roles.or(current_roles.map(Vec::from));
        let users = self.unix_users.or(current.map(|grant| grant.users().to_vec()));
        Grant::new(permissions, roles.unwrap_or_default(), users.unwrap_or_default())
    }
}

/// The JSON form of a grant. All fields are null without a grant.
#[derive(Default, Serialize)]
pub(super) struct GrantColumns {
    permissions: Option<PermissionSet>,
    /// Separated by commas; null for all roles.
    roles: Option<String>,
    /// Separated by commas; null unless the user is a developer.
    unix_users: Option<String>,
}

impl From<Grant> for GrantColumns {
    fn from(grant: Grant) -> Self {
        let permissions = grant.permissions();
        let roles = (!grant.roles().is_empty()).then(|| grant.roles().join(","));
        let unix_users = (permissions == PermissionSet::Developer).then(|| grant.users().join(","));
        Self { permissions: Some(permissions), roles, unix_users }
    }
}

impl GrantColumns {
    /// Returns the permission set, the roles and the Unix users.
    pub(super) fn cells(&self) -> [String; 3] {
        let Some(permissions) = self.permissions else { return ["-"; 3].map(str::to_owned) };
        let roles = self.roles.as_deref().unwrap_or("(all)");
        [permissions.name(), roles, self.unix_users.as_deref().unwrap_or("-")].map(str::to_owned)
    }
}

/// The JSON form of a user.
#[derive(Serialize)]
struct UserRow {
    name: String,
    #[serde(flatten)]
    grant: GrantColumns,
    /// Number of the user's computers.
    logins: usize,
    added_at: Timestamp,
    /// Seconds since 1970.
    #[serde(skip)]
    added: u64,
}

impl From<User> for UserRow {
    fn from(User { name, grant, keys, added, .. }: User) -> Self {
        let added_at = output::json::time(added as f64);
        Self { name, grant: grant.into(), logins: keys.len(), added_at, added }
    }
}

impl Row for UserRow {
    const HEADINGS: &'static [&'static str] =
        &["NAME", "PERMISSIONS", "ROLES", "UNIX USERS", "LOGINS", "AGE"];

    fn cells(&self) -> Vec<String> {
        let [permissions, roles, unix_users] = self.grant.cells();
        let age = age(now() - self.added as f64);
        vec![self.name.clone(), permissions, roles, unix_users, self.logins.to_string(), age]
    }
}

pub(crate) async fn users(global: &Global, command: UsersCommand) -> Result<(), Failure> {
    let client = client(global)?;
    match command {
        UsersCommand::Add { name, grant, expiry } => {
            put(global, &client, &name, grant).await?;
            tokens::create(&client, Purpose::User(name), expiry.ttl, Vec::new(), global.output)
                .await
        }
        UsersCommand::Ls => {
            let rows = Vec::from_iter(client.users().await?.into_iter().map(UserRow::from));
            output::print(global.output, &rows)
        }
        UsersCommand::Rm { name, force } => {
            let targets = targets_added_by(global, &name).await;
            let remove = async |accepted| client.remove_user(&name, accepted).await;
            change_with_consent(global, &name, Some(force), remove).await?;

            note(&format!("user {name} is removed and locked out"));
            match targets.map(name_list) {
                Ok(None) => {}
                Ok(Some(names)) => warn(&format!(
                    "{name} knows the URLs of {names}; to replace a URL, run \
                     `mezzo notify add NAME --role ROLE --force`, without --role for a target of the \
                     cluster"
                )),
                Err(failure) => warn(&format!(
                    "could not list the targets of notifications that {name} has added: {}",
                    failure.without_hint()
                )),
            }
            Ok(())
        }
        UsersCommand::Admit => {
            client.admit_users().await?;
            note("all users and logins in `mezzo users ls` and `mezzo logins ls` have access");
            Ok(())
        }
    }
}

/// Repeats a change of `user` once its harm is accepted. `force` is `None` in a command without
/// that flag.
async fn change_with_consent(
    global: &Global,
    user: &str,
    force: Option<bool>,
    change: impl AsyncFn(Option<String>) -> Result<(), EnrollmentError>,
) -> Result<(), Failure> {
    let mut accepted = None;
    loop {
        let Err(error) = change(accepted).await else { return Ok(()) };
        let Some(message) = error.harm() else { return Err(error.into()) };

        let mut harm = Harm::new(HarmKind::LostProtection, user, message)
            .remedy("first replace them with `mezzo logins create`");
        if force.is_some() {
            harm = harm.implied_by_force();
        }
        global.consent.obtain(&[harm], force == Some(true)).await?;
        accepted = Some(message.to_owned());
    }
}

async fn put(
    global: &Global,
    client: &Client,
    name: &str,
    flags: GrantFlags,
) -> Result<(), Failure> {
    let users = client.users().await?;
    let current = users.iter().find(|user| user.name == name).map(|user| &user.grant);
    flags.check_roles(current)?;
    let grant = flags.apply(current).map_err(|error| match error {
        GrantError::NoRole => {
            Failure::of(&error).hint("pass --role ROLE, or --permissions admin or viewer")
        }
        _ => Failure::of(&error),
    })?;

    let put = async |accepted| client.put_user(name, grant.clone(), accepted).await;
    change_with_consent(global, name, None, put).await?;

    let summary = describe(name, &grant);
    note(&format!("{} the user {summary}", if current.is_some() { "updated" } else { "added" }));
    Ok(())
}

/// Returns a phrase such as `ann (developer in shop)`.
pub(super) fn describe(name: &str, grant: &Grant) -> String {
    match grant.roles() {
        [] => format!("{name} ({})", grant.permissions()),
        roles => format!("{name} ({} in {})", grant.permissions(), roles.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_new_role_without_apps_and_names_the_valid_spelling() {
        let flags = |role: &str, force| GrantFlags {
            permissions: None,
            roles: Some(vec![role.to_owned()]),
            unix_users: None,
            force,
        };

        let failure = format!("{:?}", flags("My_Blog", false).check_roles(None).unwrap_err());
        assert!(failure.contains("use --role my-blog;"), "{failure}");
        flags("blog", false).check_roles(None).unwrap();
        flags("Blog", true).check_roles(None).unwrap();

        let current = flags("Blog", true).apply(None).unwrap();
        flags("Blog", false).check_roles(Some(&current)).unwrap();
    }
}
