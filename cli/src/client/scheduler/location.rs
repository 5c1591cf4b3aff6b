//! Finds a scheduler.
//!
//! Any framework can call itself `marathon` and announce a `webui_url`. A server at that URL
//! therefore gets the user's credential only if its certificate has the scheduler's name, or if a
//! trusted user runs it on this machine.

use std::net::IpAddr;

use hyper::Uri;
use mezzo_access::SchedulerKind;
use mezzo_sdk::{Identity, scheduler_candidates};

use crate::arguments::Global;
use crate::output::failure::Failure;

/// The scheduler's address, and the name in its certificate. Both have the form `host:port`.
#[derive(Clone, Debug)]
pub(super) struct Location {
    pub(super) address: String,
    pub(super) tls_name: String,
}

impl Location {
    /// Asks the master, unless `--scheduler` has given the URL.
    pub(super) async fn find(
        kind: &SchedulerKind,
        url: Option<&Uri>,
        global: &Global,
        identity: &Identity,
    ) -> Result<Location, Failure> {
        match url {
            Some(url) => Location::of(kind, url, identity),
            None => Location::announced(kind, &announced_url(kind, global).await?, identity),
        }
    }

    fn of(kind: &SchedulerKind, url: &Uri, identity: &Identity) -> Result<Location, Failure> {
        if url.scheme_str() == Some("https") && !identity.is_encrypted() {
            return Err(
                Failure::new(format!("the {kind} at {url} uses TLS")).hint("pass --tls-ca FILE")
            );
        }
        let address = format!(
            "{}:{}",
            url.host().unwrap_or_default(),
            url.port_u16().unwrap_or(kind.default_port)
        );
        Ok(Location { tls_name: address.clone(), address })
    }

    fn announced(
        kind: &SchedulerKind,
        url: &Uri,
        identity: &Identity,
    ) -> Result<Location, Failure> {
        let address = Location::of(kind, url, identity)?.address;
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        if identity.auth_header().header().is_some() && !identity.is_encrypted() && !is_local {
            let message = format!(
                "not sending your credential to {address}: without TLS, any framework can claim to be the {kind}"
            );
            return Err(
                Failure::new(message).hint("if you trust this address, pass it with --scheduler")
            );
        }

        Ok(Location {
            address,
            tls_name: format!("{}:{}", kind.certificate_name, kind.default_port),
        })
    }
}

async fn announced_url(kind: &SchedulerKind, global: &Global) -> Result<Uri, Failure> {
    let frameworks = global.connect().await?.frameworks().await?;
    let urls: Vec<Uri> = scheduler_candidates(kind, &frameworks)
        .iter()
        .filter_map(|framework| framework.framework_info.webui_url().parse().ok())
        .collect();
    match &urls[..] {
        [] => Err(Failure::new(format!("no {kind} is registered with the master")).hint(format!(
            "start it with `mezzo {}`, or pass its address with --scheduler",
            kind.command
        ))),
        [url, others @ ..] => match others.iter().find(|other| *other != url) {
            None => Ok(url.clone()),
            Some(other) => Err(Failure::new(format!(
                "both {url} and {other} claim to be the {kind}"
            ))
            .hint("choose the address with --scheduler; `mezzo frameworks` lists the frameworks")),
        },
    }
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::Credential;

    use super::*;

    #[test]
    fn credential_is_not_sent_to_an_announced_remote_address() {
        let kind = SchedulerKind::APPS;
        let alice = Identity::from(Credential::new("alice", "secret"));
        let remote = Uri::from_static("http://127.0.0.1@evil.example:8080");
        assert!(Location::announced(kind, &remote, &alice).is_err());
        assert!(Location::announced(kind, &remote, &Identity::default()).is_ok());
        assert!(Location::of(kind, &remote, &alice).is_ok());
        let local =
            Location::announced(kind, &Uri::from_static("http://[::1]:8081"), &alice).unwrap();
        assert_eq!((&*local.address, &*local.tls_name), ("[::1]:8081", "marathon.mezzo:8080"));
    }
}
