//! `mezzo login`.

use mezzo_authorization::Grant;
use mezzo_enrollment::{Checks, Directory, Holder, Token, TokenKind};
use mezzo_sdk::IdentityFlags;

use super::tokens::{TokenArgument, wrong_command};
use super::users::describe;
use crate::client::context::{Context, ContextName, ContextsFile, LOGIN_VARIABLE};
use crate::output::failure::{Failure, note, warn};

#[derive(Debug, clap::Args)]
pub(crate) struct LoginArguments {
    #[command(flatten)]
    token: TokenArgument,

    /// Name of the context to create or replace [default: cluster-ID]
    #[arg(long, value_name = "CONTEXT")]
    name: Option<ContextName>,
}

pub(crate) async fn login(arguments: LoginArguments) -> Result<(), Failure> {
    let token = arguments.token.parse()?;
    if token.kind != TokenKind::User {
        return Err(wrong_command(token.kind));
    }

    let name = arguments.name.map_or_else(|| default_name(&token).parse(), Ok);
    let name = name.map_err(|error| Failure::of(&error))?;
    let contexts = ContextsFile::locate()?;
    let directory = Directory::new(contexts.identity_directory(&name));

    let joined = mezzo_enrollment::join(
        &token,
        None,
        &Checks::default(),
        &[(Holder::User, directory.clone())],
    )
    .await?;
    let user = joined.user.ok_or_else(|| Failure::new("the master's response names no user"))?;

    save_context(&contexts, &name, context(&directory, &user.grant))?;
    note(&format!(
        "logged in as {}; the current context is {name}",
        describe(&user.name, &user.grant)
    ));
    Ok(())
}

/// Names a cluster after its CA, which outlives the masters' addresses.
fn default_name(token: &Token) -> String {
    let [a, b, c, d, ..] = token.ca.0;
    format!("cluster-{:08x}", u32::from_be_bytes([a, b, c, d]))
}

/// Returns a context with the certificate in `directory`, and with defaults that `grant` allows.
pub(super) fn context(directory: &Directory, grant: &Grant) -> Context {
    let IdentityFlags { tls_ca, tls_cert, tls_key, .. } = directory.identity_flags();
    let role = grant.roles().first().cloned();
    let user = grant.users().first().cloned();
    let master = Some(directory.master_flag());
    Context { master, tls_ca, tls_cert, tls_key, role, user, ..Context::default() }
}

/// Makes `context` the current context, and warns about variables that would override it.
pub(super) fn save_context(
    contexts: &ContextsFile,
    name: &ContextName,
    context: Context,
) -> Result<(), Failure> {
    for variable in ["MEZZO_CONTEXT", "MEZZO_MASTER", LOGIN_VARIABLE] {
        if std::env::var_os(variable).is_some() {
            warn(&format!("{variable} overrides the current context; unset that variable"));
        }
    }
    contexts.save(name, context)
}
