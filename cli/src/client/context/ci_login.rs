//! `MEZZO_LOGIN`, which replaces a context where no file can be kept.
//!
//! There is no flag, because other users of a machine can read a command's arguments.

use std::env;
use std::time::{Duration, UNIX_EPOCH};

use clap::ArgMatches;
use clap::parser::ValueSource;
use mezzo_enrollment::{CiSession, Token, TokenKind};

use super::selection::given;
use crate::arguments::Global;
use crate::output::failure::{Failure, warn};
use crate::output::quantity::age;

pub(crate) const LOGIN_VARIABLE: &str = "MEZZO_LOGIN";
/// The ids of the flags that name another identity.
const CONFLICTS: [&str; 4] = ["context", "credential", "token", "tls_cert"];
/// Time before the expiry from which commands print a warning.
const WARNING_PERIOD: Duration = Duration::from_hours(7 * 24);

/// Returns the login in the environment, unless `--context` overrides it.
pub(super) fn find(matches: &ArgMatches) -> Result<Option<Token>, Failure> {
    // These flags name files, so their errors would print the secret as a path.
    for id in ["token", "credential"] {
        let mut values = matches.try_get_raw(id).into_iter().flatten().flatten();
        if values.any(|value| value.to_string_lossy().starts_with("mezzo-ci-")) {
            let name = format!("--{id} or MEZZO_{}", id.to_uppercase());
            return Err(Failure::new(format!("{name} contains a login for CI"))
                .hint(format!("put it into {LOGIN_VARIABLE} instead")));
        }
    }

    let Some(text) = env::var_os(LOGIN_VARIABLE) else { return Ok(None) };
    if matches.value_source("context") == Some(ValueSource::CommandLine) {
        return Ok(None);
    }

    if let Some(id) = CONFLICTS.into_iter().find(|id| matches.value_source(id).is_some()) {
        let other = format!("--{} or MEZZO_{}", id.replace('_', "-"), id.to_uppercase());
        return Err(Failure::new(format!("{LOGIN_VARIABLE} cannot be combined with {other}"))
            .hint("set only one identity"));
    }

    // CI systems pass a missing secret as an empty value. Another identity must not step in.
    let problem = match text.to_string_lossy().parse::<Token>() {
        Ok(token) if token.kind == TokenKind::Ci => return Ok(Some(token)),
        Ok(_) => "contains a token for `mezzo login` or `mezzo cluster join`",
        Err(_) if text.is_empty() => "is empty",
        Err(_) => "is incomplete or mistyped",
    };
    Err(Failure::new(format!("{LOGIN_VARIABLE} {problem}"))
        .hint("set it to the output of `mezzo logins create`, which starts with 'mezzo-ci-'"))
}

/// Logs in, and completes `global` as a context would.
pub(super) async fn log_in(
    global: &mut Global,
    matches: &ArgMatches,
    token: &Token,
) -> Result<(), Failure> {
    // The token pins the cluster's CA, so its secret is safe with any address.
    let master = given(matches, ValueSource::EnvVariable).master;
    let session = CiSession::open(token, master.as_deref()).await.map_err(|error| {
        Failure::from_error(format!("could not log in with {LOGIN_VARIABLE}"), &error)
    })?;

    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    let remaining = Duration::from_secs(session.expires).saturating_sub(now);
    if remaining < WARNING_PERIOD {
        let remaining = age(remaining.as_secs_f64());
        warn(&format!(
            "{LOGIN_VARIABLE} expires in {remaining}; replace it with `mezzo logins create`"
        ));
    }

    global.master = master.unwrap_or_else(|| session.masters.join(","));
    global.default_role = session.grant.roles().first().cloned();
    global.default_user = session.grant.users().first().cloned();
    global.ci_session = Some(Box::new(session));
    Ok(())
}
