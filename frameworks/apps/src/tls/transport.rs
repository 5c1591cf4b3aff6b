//! The HTTPS client of the ACME library. The library's own client would verify chains without a
//! limit on the CPU time.

use std::time::Duration;

use axum::BoxError;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use http::{Request, Response};
use http_body_util::Limited;
use instant_acme::{AccountBuilder, BodyWrapper, BytesResponse, Error, HttpClient};
use mezzo_apps_model::certificates::AcmeSettings;
use reqwest::{Body, Client};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

use super::AcmeError;

/// Maximum time for one request with its response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a response.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

struct Transport(Client);

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        send(self.0.clone(), request.map(Body::wrap)).map_err(other).boxed()
    }
}

async fn send(client: Client, request: Request<Body>) -> reqwest::Result<BytesResponse> {
    let response: Response<Body> = client.execute(request.try_into()?).await?.into();
    Ok(response.map(|body| Limited::new(body, RESPONSE_BYTES_MAX)).into())
}

/// Returns the library's entry point, with a client that trusts the directory's server.
pub(super) async fn account_builder(settings: &AcmeSettings) -> Result<AccountBuilder, AcmeError> {
    let mut roots = Vec::new();
    if let Some(pem) = &settings.directory_ca {
        roots = CertificateDer::pem_slice_iter(pem.as_bytes())
            .collect::<Result<Vec<_>, _>>()
            .unwrap_or_default();
        if roots.is_empty() {
            return Err(AcmeError::DirectoryCa);
        }
    }

    let loading = tokio::task::spawn_blocking(move || mezzo_tls::https_config(&roots, None));
    let tls = loading.await.map_err(other)?.map_err(|_| AcmeError::DirectoryCa)?;

    let builder = Client::builder().tls_backend_preconfigured(tls).https_only(true);
    let client = builder.timeout(REQUEST_TIMEOUT).build().map_err(other)?;
    Ok(instant_acme::Account::builder_with_http(Box::new(Transport(client))))
}

fn other(error: impl Into<BoxError>) -> Error {
    Error::Other(error.into())
}
