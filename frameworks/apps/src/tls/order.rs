//! The two halves of an order. The leader stores the order between them.

use std::time::Duration;

use instant_acme::{
    AuthorizationStatus, ChallengeStatus, ChallengeType, Identifier, NewOrder, OrderStatus,
    RetryPolicy,
};
use mezzo_apps_certificates::{Account, Certificate, JobOutcome, Order};
use mezzo_router_protocol::Challenge;
use mezzo_telemetry::chain;
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use tokio::time::timeout;

use super::account::log_in;
use super::{AcmeError, pem};

/// Maximum time for each half.
const JOB_TIMEOUT: Duration = Duration::from_secs(120);
/// ACME has no notifications, so a client must ask for the state of its order.
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(JOB_TIMEOUT);

/// Creates an order.
pub(super) async fn open(host: String, account: &Account) -> JobOutcome {
    match in_time(create(&host, account)).await {
        Ok(order) => JobOutcome::Opened { host, order },
        Err(error) => failure(host, &error),
    }
}

/// Takes an order to its certificate. A former leader may have done any of the steps.
pub(super) async fn finish(host: String, account: &Account, order: &Order) -> JobOutcome {
    match in_time(resume(&host, account, order)).await {
        Ok(certificate) => {
            tracing::info!(host, expires = %certificate.not_after, "received a certificate");
            JobOutcome::Issued { host, certificate }
        }
        Err(error) => failure(host, &error),
    }
}

pub(super) async fn in_time<T>(
    job: impl Future<Output = Result<T, AcmeError>>,
) -> Result<T, AcmeError> {
    timeout(JOB_TIMEOUT, job).await.unwrap_or(Err(AcmeError::Timeout(JOB_TIMEOUT)))
}

fn failure(host: String, error: &AcmeError) -> JobOutcome {
    let message = chain(error).to_string();
    tracing::warn!(host, error = message, "could not get a certificate");
    JobOutcome::OrderFailed { host, kind: error.kind(), message }
}

async fn create(host: &str, account: &Account) -> Result<Order, AcmeError> {
    let identifiers = [Identifier::Dns(host.to_owned())];
    let mut order = log_in(account).await?.new_order(&NewOrder::new(&identifiers)).await?;

    let mut challenge = None;
    let mut authorizations = order.authorizations();
    if let Some(mut authorization) = authorizations.next().await.transpose()?
        && authorization.status == AuthorizationStatus::Pending
    {
        let offered =
            authorization.challenge(ChallengeType::Http01).ok_or(AcmeError::NoChallenge)?;
        let answer = offered.key_authorization().as_str().to_owned();
        challenge = Some(Challenge { token: offered.token.clone(), answer });
    }

    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem().into();
    Ok(Order { url: order.url().to_owned(), key, challenge })
}

async fn resume(host: &str, account: &Account, stored: &Order) -> Result<Certificate, AcmeError> {
    let mut order = log_in(account).await?.order(stored.url.clone()).await?;
    let outcome = download(host, &mut order, stored).await;
    if order.state().status == OrderStatus::Invalid {
        return Err(rejection(&mut order).await);
    }
    Ok(pem::parse(format!("{}\n{}", outcome?.trim_end(), stored.key.expose()))?)
}

async fn download(
    host: &str,
    order: &mut instant_acme::Order,
    stored: &Order,
) -> Result<String, AcmeError> {
    if order.state().status == OrderStatus::Pending {
        let mut authorizations = order.authorizations();
        if let Some(mut authorization) = authorizations.next().await.transpose()?
            && let Some(mut challenge) = authorization.challenge(ChallengeType::Http01)
            && challenge.status == ChallengeStatus::Pending
        {
            challenge.set_ready().await?;
        }
        order.poll_ready(&POLLING).await?;
    }

    if order.state().status == OrderStatus::Ready {
        let mut parameters = CertificateParams::new([host.to_owned()])?;
        parameters.distinguished_name = DistinguishedName::new();
        let request = parameters.serialize_request(&KeyPair::from_pem(stored.key.expose())?)?;
        order.finalize_csr(request.der()).await?;
    }

    Ok(order.poll_certificate(&POLLING).await?)
}

/// Returns the reason why an order is invalid. Usually only the challenge has that reason.
async fn rejection(order: &mut instant_acme::Order) -> AcmeError {
    let mut problem = order.state().error.clone();
    if let Some(Ok(authorization)) = order.authorizations().next().await {
        problem = authorization
            .challenges
            .iter()
            .find_map(|challenge| challenge.error.clone())
            .or(problem);
    }
    problem.map_or(AcmeError::InvalidOrder, AcmeError::Validation)
}
