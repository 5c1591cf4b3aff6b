//! Finds the app scheduler.
//!
//! Any framework can call itself `marathon` and announce a `webui_url`. A server at that URL therefore gets the user's
//! credential only if its certificate has [`SCHEDULER_CERTIFICATE_NAME`], or if a trusted user runs it on this machine.

use std::net::IpAddr;

use hyper::Uri;
use mezzo_access::{SCHEDULER_CERTIFICATE_NAME, SCHEDULER_NAME};
use mezzo_sdk::Identity;

use crate::arguments::Global;
use crate::failure::Failure;

const DEFAULT_PORT: u16 = 8080;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct SchedulerFlag {
    /// Address of the app scheduler [default: ask the master]
    #[arg(
        long,
        value_name = "HOST:PORT",
        global = true,
        env = "MEZZO_SCHEDULER",
        help_heading = "Connection"
    )]
    scheduler: Option<Uri>,
}

/// The scheduler's address, and the name in its certificate. Both have the form `host:port`.
#[derive(Clone, Debug)]
pub(super) struct Location {
    pub(super) address: String,
    pub(super) tls_name: String,
}

impl SchedulerFlag {
    pub(super) async fn locate(
        &self,
        global: &Global,
        identity: &Identity,
    ) -> Result<Location, Failure> {
        match &self.scheduler {
            Some(url) => Location::of(url, identity),
            None => Location::announced(&announced_url(global).await?, identity),
        }
    }
}

impl Location {
    fn of(url: &Uri, identity: &Identity) -> Result<Location, Failure> {
        if url.scheme_str() == Some("https") && !identity.is_encrypted() {
            return Err(Failure::new(format!("the app scheduler at {url} uses TLS"))
                .hint("pass --tls-ca FILE"));
        }
        let address = format!(
            "{}:{}",
            url.host().unwrap_or_default(),
            url.port_u16().unwrap_or(DEFAULT_PORT)
        );
        Ok(Location { tls_name: address.clone(), address })
    }

    fn announced(url: &Uri, identity: &Identity) -> Result<Location, Failure> {
        let address = Location::of(url, identity)?.address;
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        if identity.auth_header().header().is_some() && !identity.is_encrypted() && !is_local {
            let message = format!(
                "not sending your credential to {address}: without TLS, any framework can claim to be the app scheduler"
            );
            return Err(Failure::new(message)
                .hint("if you trust this address, pass it with --scheduler or MEZZO_SCHEDULER"));
        }
        Ok(Location { address, tls_name: format!("{SCHEDULER_CERTIFICATE_NAME}:{DEFAULT_PORT}") })
    }
}

async fn announced_url(global: &Global) -> Result<Uri, Failure> {
    let frameworks = global.connect().await?.frameworks().await?.frameworks;
    let urls: Vec<Uri> = frameworks
        .iter()
        .filter(|framework| framework.framework_info.name == SCHEDULER_NAME)
        .filter_map(|framework| framework.framework_info.webui_url().parse().ok())
        .collect();
    match &urls[..] {
        [] => Err(Failure::new("no app scheduler is registered with the master")
            .hint("start it with `mezzo marathon`, or pass its address with --scheduler")),
        [url, others @ ..] => match others.iter().find(|other| *other != url) {
            None => Ok(url.clone()),
            Some(other) => Err(Failure::new(format!(
                "both {url} and {other} claim to be the app scheduler"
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
        let alice = Identity::from(Credential::new("alice", "secret"));
        let remote = Uri::from_static("http://127.0.0.1@evil.example:8080");
        assert!(Location::announced(&remote, &alice).is_err());
        assert!(Location::announced(&remote, &Identity::default()).is_ok());
        assert!(Location::of(&remote, &alice).is_ok());
        let local = Location::announced(&Uri::from_static("http://[::1]:8081"), &alice).unwrap();
        assert_eq!((&*local.address, &*local.tls_name), ("[::1]:8081", "marathon.mezzo:8080"));
    }
}
