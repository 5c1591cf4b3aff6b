//! The address and the certificate of the web interface.

use std::fmt;
use std::path::PathBuf;

use http::Uri;
use http::uri::Authority;
use mezzo_access::{Acceptor, WebCertificate};

use super::access::AccessError;

/// Flags that let browsers open the web interface without the proxy of `mezzo ui`.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct WebFlags {
    /// Address at which browsers reach the web interface, such as `https://mezzo.example.org:5050`.
    /// `mezzo ui` then prints a link to this address instead of starting a proxy.
    #[arg(long, value_name = "URL", value_parser = WebUrl::parse)]
    web_url: Option<WebUrl>,

    /// File with a certificate that browsers trust, and its intermediate CAs (PEM). Only clients
    /// that connect to the host of --web-url get this certificate.
    #[arg(long, value_name = "FILE", requires_all = ["web_key", "web_url"])]
    web_cert: Option<PathBuf>,

    /// File with the private key for --web-cert (PEM).
    #[arg(long, value_name = "FILE", requires = "web_cert")]
    web_key: Option<PathBuf>,
}

impl WebFlags {
    /// Returns `https://HOST[:PORT]`.
    pub(crate) fn url(&self) -> Option<String> {
        self.web_url.as_ref().map(WebUrl::to_string)
    }

    /// Adds the certificate, if there is one, to the master's acceptor.
    pub(super) fn add_certificate(
        &self,
        acceptor: Option<Acceptor>,
        master_name: &str,
    ) -> Result<Option<Acceptor>, AccessError> {
        let (Some(url), Some(cert), Some(key)) = (&self.web_url, &self.web_cert, &self.web_key)
        else {
            return Ok(acceptor);
        };

        // Browsers leave a final dot out of the name that they ask for.
        let host = url.0.host().trim_end_matches('.');
        if host.eq_ignore_ascii_case(master_name) {
            return Err(AccessError::WebUrlHasMasterName(host.to_owned()));
        }

        let acceptor = acceptor.ok_or(AccessError::WebCertificateWithoutTls)?;
        let certificate =
            WebCertificate::read(host, cert, key).map_err(AccessError::WebCertificate)?;
        Ok(Some(acceptor.with_web_certificate(certificate)))
    }

    /// Returns the names and values of the flags, for GET_FLAGS.
    pub(super) fn flag_values(&self) -> [(&'static str, Option<String>); 3] {
        let display = |path: &Option<PathBuf>| Some(path.as_ref()?.display().to_string());
        [
            ("web_url", self.url()),
            ("web_cert", display(&self.web_cert)),
            ("web_key", display(&self.web_key)),
        ]
    }
}

/// The host and the port of an HTTPS URL.
#[derive(Debug, Clone)]
struct WebUrl(Authority);

impl WebUrl {
    fn parse(text: &str) -> Result<Self, &'static str> {
        const RULE: &str = "must be https://HOST or https://HOST:PORT, without a path";
        let url: Uri = text.parse().map_err(|_| RULE)?;
        let authority = url.authority().ok_or(RULE)?;
        let origin = match authority.port_u16() {
            Some(port) => format!("https://{}:{port}", authority.host()),
            None => format!("https://{}", authority.host()),
        };
        if authority.host().is_empty() || text.trim_end_matches('/') != origin {
            return Err(RULE);
        }
        Ok(Self(authority.clone()))
    }
}

impl fmt::Display for WebUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "https://{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use mezzo_access::MASTER_NAME;

    use super::*;
    use crate::flags::Flags;

    #[test]
    fn url_has_only_host_and_port() {
        assert_eq!(
            WebUrl::parse("https://a.example:1/").unwrap().to_string(),
            "https://a.example:1"
        );
        for text in ["a", "http://a", "https://a/ui", "https://u@a", "https://a:x", "https://:1"] {
            assert!(WebUrl::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn certificate_needs_tls_and_its_own_host_name() {
        for (url, reason) in [
            ("--web-url=https://Master.Mezzo.", "choose another host name"),
            ("--web-url=https://a.example", "needs a master with TLS"),
        ] {
            let flags = Flags::from_args(&[url, "--web-cert=c", "--web-key=k"]).access.web;
            let error = flags.add_certificate(None, MASTER_NAME).unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
        }
    }
}
