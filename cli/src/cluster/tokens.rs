//! `mezzo cluster token`.

use std::time::Duration;

use ipnet::IpNet;
use mezzo_apps_model::Timestamp;
use mezzo_enrollment::{Client, Purpose, Token, TokenInfo, TokenKind};
use serde::Serialize;

use super::{client, now};
use crate::arguments::Global;
use crate::arguments::values::lifetime;
use crate::output::failure::{Failure, note};
use crate::output::quantity::age;
use crate::output::{self, Format, Row, print_text};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum TokenCommand {
    /// Print a `mezzo cluster join` command with a new token.
    Create {
        /// Kind of the machines that may join.
        kind: MachineKind,
        /// Networks in which agents may claim an address without connecting from it, such as
        /// 10.0.0.0/24. Needed for a cloud's public addresses.
        #[arg(long, value_name = "CIDR,…", value_delimiter = ',')]
        addresses: Vec<IpNet>,
        #[command(flatten)]
        expiry: Expiry,
    },
    /// List the tokens that can still be used.
    #[command(alias = "list")]
    Ls,
    /// Revoke a token. Machines and users that have used it stay in the cluster.
    #[command(alias = "rm")]
    Revoke {
        /// The token, or its id as `mezzo cluster token ls` shows it.
        id: String,
    },
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum MachineKind {
    /// Any number of agents.
    Agent,
    /// One master.
    Master,
    /// One router, on a new machine or beside an agent.
    Router,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Expiry {
    /// Time after which a new token expires.
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = lifetime)]
    pub(super) ttl: Duration,
}

#[derive(Debug, clap::Args)]
pub(super) struct TokenArgument {
    /// The token. Unlike an argument, the variable is hidden from other users of this machine.
    // clap does not parse the token, because its error message would repeat the secret.
    #[arg(value_name = "TOKEN", env = "MEZZO_JOIN_TOKEN", hide_env_values = true)]
    text: String,
}

impl TokenArgument {
    pub(super) fn parse(&self) -> Result<Token, Failure> {
        self.text.parse::<Token>().map_err(|error| Failure::of(&error))
    }
}

/// The JSON form of a token.
#[derive(Serialize)]
struct TokenRow {
    id: String,
    kind: TokenKind,
    /// Null unless the token is for a login.
    user: Option<String>,
    expires_at: Timestamp,
    /// Seconds since 1970.
    #[serde(skip)]
    expires: u64,
    addresses: Vec<IpNet>,
    /// Null unless the token has just been created.
    token: Option<String>,
}

impl From<TokenInfo> for TokenRow {
    fn from(TokenInfo { id, purpose, expires, addresses }: TokenInfo) -> Self {
        let kind = purpose.kind();
        let user = if let Purpose::User(name) = purpose { Some(name) } else { None };
        let expires_at = output::json::time(expires as f64);
        Self { id, kind, user, expires_at, expires, addresses, token: None }
    }
}

impl Row for TokenRow {
    const HEADINGS: &'static [&'static str] = &["ID", "KIND", "USER", "ADDRESSES", "EXPIRES IN"];
    const OPTIONAL_HEADINGS: &'static [&'static str] = &["USER", "ADDRESSES"];

    fn cells(&self) -> Vec<String> {
        let user = self.user.clone().unwrap_or_default();
        let addresses = Vec::from_iter(self.addresses.iter().map(IpNet::to_string)).join(",");
        vec![
            self.id.clone(),
            self.kind.to_string(),
            user,
            addresses,
            age(self.expires as f64 - now()),
        ]
    }
}

pub(super) async fn token(global: &Global, command: TokenCommand) -> Result<(), Failure> {
    let client = client(global)?;
    match command {
        TokenCommand::Create { kind, addresses, expiry } => {
            let purpose = match kind {
                MachineKind::Agent => Purpose::Agent,
                MachineKind::Master => Purpose::Master,
                MachineKind::Router => Purpose::Router,
            };
            if purpose != Purpose::Agent && !addresses.is_empty() {
                return Err(Failure::new("--addresses is only for agents").hint("omit the flag"));
            }
            create(&client, purpose, expiry.ttl, addresses, global.output).await
        }
        TokenCommand::Ls => {
            let rows = Vec::from_iter(client.tokens().await?.into_iter().map(TokenRow::from));
            output::print(global.output, &rows)
        }
        TokenCommand::Revoke { id } => {
            let id = id.parse::<Token>().map_or(id, |token| token.secret.id());
            client.revoke_token(&id).await?;
            note(&format!("token {id} is revoked"));
            Ok(())
        }
    }
}

/// Creates a token, and prints the command that uses it.
pub(super) async fn create(
    client: &Client,
    purpose: Purpose,
    ttl: Duration,
    addresses: Vec<IpNet>,
    format: Format,
) -> Result<(), Failure> {
    let (token, info) = client.create_token(purpose, ttl, addresses).await?;
    if format == Format::Json {
        return output::print(
            format,
            &[TokenRow { token: Some(token.to_string()), ..info.into() }],
        );
    }

    let place = match &info.purpose {
        Purpose::Agent => "as root on each new agent".to_owned(),
        Purpose::Master => "as root on one new master".to_owned(),
        Purpose::Router => "as root on one new machine or agent".to_owned(),
        Purpose::User(name) => format!("on one computer of {name}"),
    };
    note(&format!("run this command {place}, within {}:", age(ttl.as_secs_f64())));
    print_text(&format!("{} {token}\n", command_for(token.kind)))
}

/// Returns the command that accepts tokens of this kind.
pub(super) fn command_for(kind: TokenKind) -> &'static str {
    match kind {
        TokenKind::Agent | TokenKind::Master | TokenKind::Router => "mezzo cluster join",
        TokenKind::User => "mezzo login",
        TokenKind::Ci => "MEZZO_LOGIN=TOKEN mezzo COMMAND",
    }
}

/// Returns the error for a token that belongs to the other command.
pub(super) fn wrong_command(kind: TokenKind) -> Failure {
    let holders = if kind == TokenKind::Ci { "CI".to_owned() } else { format!("{kind}s") };
    Failure::new(format!("this command does not accept a token for {holders}"))
        .hint(format!("use the token with `{}`", command_for(kind)))
}
