//! `mezzo cluster acme`. The app scheduler stores the settings.

use std::path::PathBuf;

use hyper::{Method, StatusCode};
use mezzo_apps_model::api::PREFIX;
use mezzo_apps_model::certificates::{AcmeSettings, PendingRevocation, Reissue};
use serde_json::json;

use super::client::{Client, RequestError, SchedulerFlag};
use super::show;
use crate::arguments::Global;
use crate::output::failure::{Failure, note, warn};
use crate::output::{self, Format, Row};

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
const TURN_ON: &str =
    "`mezzo cluster acme --email ADDRESS --agree-tos --domains DOMAIN` turns it on";

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  mezzo cluster acme --email ops@example.org --agree-tos --domains example.org
  mezzo app update web --route https://shop.example.org")]
pub(crate) struct AcmeArguments {
    #[command(flatten)]
    changes: Changes,

    /// Repeat the failed orders and revocations now, for example after correcting a DNS record.
    #[arg(long)]
    retry: bool,

    /// Stop ordering and renewing. The issued certificates keep serving until they expire.
    #[arg(long, conflicts_with_all = ["Changes", "retry"])]
    off: bool,

    /// Replace the certificate of HOST, or of all hosts, with a new key, and then revoke the old
    /// certificates.
    #[arg(long, value_name = "HOST", conflicts_with_all = ["Changes", "retry", "off"])]
    reissue: Option<Option<String>>,

    /// Change the settings even if working sites lose their renewals or move to another authority.
    #[arg(long)]
    force: bool,

    #[command(flatten)]
    scheduler: SchedulerFlag,
}

#[derive(Debug, Default, PartialEq, clap::Args)]
struct Changes {
    /// Contact address of the account at the certificate authority.
    #[arg(long, value_name = "ADDRESS")]
    email: Option<String>,

    /// Accept the authority's terms of service.
    #[arg(long)]
    agree_tos: bool,

    /// Domains whose hosts and subdomains may get certificates, separated by commas. Replaces the
    /// current list.
    #[arg(long, value_delimiter = ',')]
    domains: Option<Vec<String>>,

    /// URL of the authority's ACME directory [default: Let's Encrypt]
    #[arg(long, value_name = "URL")]
    directory: Option<String>,

    /// File with the CA certificate that verifies a private directory's server, in PEM.
    #[arg(long, value_name = "FILE")]
    directory_ca: Option<PathBuf>,

    /// Number of new certificates that the authority issues per registered domain and week
    /// [default: 50]
    #[arg(long, value_name = "NUMBER")]
    weekly_limit: Option<usize>,
}

impl Changes {
    /// Keeps the settings that have no flag. The terms, the CA file and the limit belong to one
    /// directory.
    fn apply(self, current: Option<AcmeSettings>) -> Result<AcmeSettings, Failure> {
        if current.is_none() && (self.email.is_none() || self.domains.is_none()) {
            return Err(
                Failure::new("ACME is off, so --email and --domains are required").hint(TURN_ON)
            );
        }

        let mut settings = current.unwrap_or_else(|| AcmeSettings {
            directory: LETS_ENCRYPT.to_owned(),
            ..AcmeSettings::default()
        });
        if let Some(directory) = self.directory.filter(|new| *new != settings.directory) {
            settings = AcmeSettings {
                directory,
                agree_tos: false,
                directory_ca: None,
                weekly_limit: None,
                ..settings
            };
        }

        if let Some(path) = self.directory_ca {
            let failure =
                |error| Failure::from_error(format!("could not read {}", path.display()), &error);
            settings.directory_ca = Some(std::fs::read_to_string(&path).map_err(failure)?);
        }

        settings.email = self.email.unwrap_or(settings.email);
        settings.domains = self.domains.unwrap_or(settings.domains);
        settings.weekly_limit = self.weekly_limit.or(settings.weekly_limit);
        settings.agree_tos |= self.agree_tos;
        Ok(settings)
    }
}

pub(crate) async fn acme(global: &Global, arguments: AcmeArguments) -> Result<(), Failure> {
    let AcmeArguments { changes, retry, off, reissue, force, scheduler } = arguments;
    let client = Client::for_apps(global, scheduler).await?;
    let path = format!("{PREFIX}/acme");

    let mut settings: Option<AcmeSettings> = match client.get(&path).await {
        Err(error @ RequestError::Refused(StatusCode::FORBIDDEN, _)) => {
            return Err(Failure::from(error)
                .hint("only administrators can see and change the ACME settings"));
        }
        answer => answer?,
    };

    if let Some(host) = reissue {
        return start_reissue(&client, global.output, host).await;
    }

    let path = if force { format!("{path}?force=true") } else { path };
    if off {
        client.call::<()>(Method::DELETE, &path, None).await?;
        note("the issued certificates keep serving, but are not renewed");
        if let Some(former) = settings.take().filter(|former| former.directory != LETS_ENCRYPT) {
            let ca = if former.directory_ca.is_some() { " --directory-ca FILE" } else { "" };
            note(&format!("to return to this authority, add --directory {}{ca}", former.directory));
        }
    } else if retry || changes != Changes::default() {
        settings = client.call(Method::PUT, &path, Some(json!(changes.apply(settings)?))).await?;
        note("https:// routes in these domains get certificates; `mezzo routes` shows their state");
    }

    warn_of_pending_revocations(&client).await?;
    let text = match &settings {
        Some(_) => output::table(settings.as_slice()),
        None => format!("ACME is off; {TURN_ON}\n"),
    };
    show::print(&client, &settings.as_slice(), &text)
}

async fn start_reissue(
    client: &Client,
    format: Format,
    host: Option<String>,
) -> Result<(), Failure> {
    let request = Reissue { host: host.map(|host| host.to_ascii_lowercase()) };
    let path = format!("{PREFIX}/acme/reissue");
    let pending: Vec<PendingRevocation> =
        client.call(Method::POST, &path, Some(json!(request))).await?;

    output::print(format, &pending)?;
    note("each certificate is revoked once it is replaced; `mezzo cluster acme` warns until then");
    if request.host.is_none() {
        note("certificates from secrets stay; replace them with `mezzo secret set --deploy`");
    }

    if pending.iter().any(|revocation| revocation.problem.is_some()) {
        return Err(Failure::new("some certificates cannot be replaced yet, and keep serving")
            .hint("solve the listed problems, or remove the routes; the reissue then continues"));
    }
    Ok(())
}

async fn warn_of_pending_revocations(client: &Client) -> Result<(), RequestError> {
    let pending: Vec<PendingRevocation> = client.get(&format!("{PREFIX}/acme/reissue")).await?;
    for PendingRevocation { host, problem } in pending {
        let reason = problem.as_deref().unwrap_or("the reissue is under way");
        warn(&format!("a certificate of {host} is not revoked yet: {reason}"));
    }
    Ok(())
}

impl Row for PendingRevocation {
    const HEADINGS: &'static [&'static str] = &["HOST", "REISSUE"];

    fn cells(&self) -> Vec<String> {
        vec![self.host.clone(), self.problem.as_deref().unwrap_or("under way").to_owned()]
    }
}

impl Row for AcmeSettings {
    const HEADINGS: &'static [&'static str] = &["DIRECTORY", "EMAIL", "DOMAINS", "WEEKLY LIMIT"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.directory.clone(),
            self.email.clone(),
            self.domains.join(","),
            self.weekly_limit().to_string(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_directory_needs_new_agreement() {
        let current = AcmeSettings {
            directory: "https://a".to_owned(),
            email: "ops@example.org".to_owned(),
            domains: vec!["example.org".to_owned()],
            agree_tos: true,
            directory_ca: Some("PEM".to_owned()),
            weekly_limit: Some(500),
        };
        let with = |url: &str| {
            let changes = Changes { directory: Some(url.to_owned()), ..Changes::default() };
            changes.apply(Some(current.clone())).unwrap()
        };

        assert_eq!(with("https://a"), current);

        let moved = with("https://b");
        assert!(
            !moved.agree_tos && moved.directory_ca.is_none() && moved.domains == current.domains
        );
    }
}
