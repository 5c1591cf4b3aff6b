//! Limits on the certificate chain that a peer sends.
//!
//! webpki searches depth-first for a path from the peer's certificate to a root. It links
//! certificates by name, and checks signatures only when it reaches a root. Each step of the search
//! parses all intermediate certificates again, and webpki allows 200,000 steps. The work is
//! therefore the number of steps times the size of the intermediates. A limit on the number of
//! certificates is not enough: eight CAs with the same name form 20,160 paths of length six.
//!
//! The limits apply to every chain that Mezzo verifies: from clients, masters, agents, image
//! registries and the servers of task URIs. Beyond a limit, the handshake fails.

use tokio_rustls::rustls::Error;
use tokio_rustls::rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use webpki::EndEntityCert;

/// Maximum number of certificates besides the peer's own. A path has at most six intermediates in
/// webpki; the rest is room for duplicates, roots and cross-signed CAs.
const INTERMEDIATES_MAX: usize = 16;

/// Maximum total size of the certificates besides the peer's own. A CA's certificate usually has 1
/// to 2 KiB.
const INTERMEDIATES_BYTES_MAX: usize = 32 * 1024;

/// Maximum number of steps in a search of all paths. A chain takes one step per CA. A cross-signed
/// CA doubles the steps from that CA to the root.
const SEARCH_STEPS_MAX: usize = 20;

/// The fields of a certificate that direct the search.
struct Link {
    subject: Vec<u8>,
    issuer: Vec<u8>,
    key: SubjectPublicKeyInfoDer<'static>,
}

impl Link {
    /// Parses a certificate as the search does. Despite its name, `EndEntityCert` also parses a
    /// CA's certificate.
    fn parse(certificate: &CertificateDer<'_>) -> Option<Self> {
        let parsed = EndEntityCert::try_from(certificate).ok()?;
        Some(Self {
            subject: parsed.subject().to_vec(),
            issuer: parsed.issuer().to_vec(),
            key: parsed.subject_public_key_info(),
        })
    }
}

/// Returns the intermediates to pass to webpki, without duplicates and malformed certificates.
/// Fails if the chain exceeds a limit.
pub(crate) fn bounded_intermediates<'a>(
    certificate: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'a>],
) -> Result<Vec<CertificateDer<'a>>, Error> {
    let count = intermediates.len();
    if count > INTERMEDIATES_MAX {
        return Err(Error::General(format!(
            "the peer sent {count} CA certificates; the limit is {INTERMEDIATES_MAX}"
        )));
    }
    let bytes: usize = intermediates.iter().map(|intermediate| intermediate.len()).sum();
    if bytes > INTERMEDIATES_BYTES_MAX {
        return Err(Error::General(format!(
            "the peer sent {bytes} bytes of CA certificates; the limit is {INTERMEDIATES_BYTES_MAX}"
        )));
    }

    // If the peer's own certificate is malformed, the caller reports the error when it verifies the
    // certificate.
    let Some(start) = Link::parse(certificate) else { return Ok(Vec::new()) };
    let mut kept = Vec::new();
    let mut links = Vec::new();
    for intermediate in intermediates {
        if !kept.contains(intermediate)
            && let Some(link) = Link::parse(intermediate)
        {
            kept.push(intermediate.clone());
            links.push(link);
        }
    }

    if !is_search_short(&start, &links) {
        return Err(Error::General(format!(
            "the peer's CA certificates form too many paths; the limit is {SEARCH_STEPS_MAX}"
        )));
    }
    Ok(kept)
}

/// Returns whether a search of all paths from `start` takes at most [`SEARCH_STEPS_MAX`] steps.
fn is_search_short(start: &Link, links: &[Link]) -> bool {
    let mut pending = vec![(start, Vec::new())];
    // The first iteration visits `start`, which is not a step.
    for _ in 0..=SEARCH_STEPS_MAX {
        let Some((head, mut path)) = pending.pop() else { break };
        path.push(head);
        for issuer in links.iter().filter(|link| link.subject == head.issuer) {
            // Detect loops as webpki does: skip an issuer whose subject and key are already on the
            // path.
            if !path.iter().any(|seen| seen.subject == issuer.subject && seen.key == issuer.key) {
                pending.push((issuer, path.clone()));
            }
        }
    }
    pending.is_empty()
}

#[cfg(test)]
mod tests;
