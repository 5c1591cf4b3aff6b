//! The revocation of a certificate whose key may have leaked.

use instant_acme::{Error, RevocationReason, RevocationRequest};
use mezzo_apps_certificates::{Account, JobOutcome};
use mezzo_router_protocol::Pem;
use mezzo_telemetry::chain;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

use super::account::log_in;
use super::error::{AcmeError, type_of};
use super::order::in_time;

/// Revokes the first certificate in `pem`. A former leader may have done that already.
pub(super) async fn revoke(host: String, account: Option<&Account>, pem: Pem) -> JobOutcome {
    match in_time(request(account, &pem)).await {
        Ok(()) => {
            tracing::info!(host, "revoked a certificate");
            JobOutcome::Revoked { host, pem }
        }
        Err(error) => {
            let message = chain(&error).to_string();
            tracing::warn!(host, error = message, "could not revoke a certificate");
            JobOutcome::RevocationFailed { host, pem, message }
        }
    }
}

async fn request(account: Option<&Account>, pem: &Pem) -> Result<(), AcmeError> {
    // The parser's error could quote the key.
    let certificate = &CertificateDer::from_pem_slice(pem.expose().as_bytes())
        .map_err(|_| AcmeError::StoredCertificate)?;
    let client = log_in(account.ok_or(AcmeError::NoAccount)?).await?;

    // Browsers give this reason priority, but some authorities do not accept it from an account.
    let reason = Some(RevocationReason::KeyCompromise);
    let mut answer = client.revoke(&RevocationRequest { certificate, reason }).await;
    if let Err(Error::Api(problem)) = &answer
        && matches!(type_of(problem), "badRevocationReason" | "unauthorized")
    {
        answer = client.revoke(&RevocationRequest { certificate, reason: None }).await;
    }

    match answer {
        Err(Error::Api(problem)) if type_of(&problem) == "alreadyRevoked" => Ok(()),
        answer => Ok(answer?),
    }
}
