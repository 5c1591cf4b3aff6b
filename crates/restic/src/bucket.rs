//! The two requests to S3 for which restic has no command.

use std::error::Error;
use std::time::Duration;
use std::{panic, thread};

use jiff::Timestamp;
use mezzo_backups::{ErrorKind, StepError, Storage};
use reqwest::redirect::Policy;
use reqwest::{Client, Method, Response, Url};
use ring::hmac;
use sha2::{Digest, Sha256};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

const TIMEOUT: Duration = Duration::from_secs(15);
/// Enough for the keys of many interrupted creations of one repository.
const FILES_MAX: usize = 100;
/// Enough for a listing of [`FILES_MAX`] files.
const BODY_BYTES_MAX: usize = 1 << 20;
/// The region that S3 assumes, until a server names the region of the bucket.
const DEFAULT_REGION: &str = "us-east-1";
const SIGNED_HEADERS: &str = "host;x-amz-content-sha256;x-amz-date";

type BoxError = Box<dyn Error + Send + Sync>;

/// The files below the prefix of a storage. Each method blocks. The paths must need no escaping in
/// a URL.
pub(crate) struct Bucket<'a> {
    storage: &'a Storage,
    secret_key: &'a str,
}

impl<'a> Bucket<'a> {
    pub(crate) fn new(storage: &'a Storage, secret_key: &'a str) -> Bucket<'a> {
        Bucket { storage, secret_key }
    }

    /// Returns the paths of all files below `directory`, relative to it. Returns `None` if the
    /// server has not listed all of them.
    pub(crate) fn list(&self, directory: &str) -> Result<Option<Vec<String>>, StepError> {
        let prefix = self.key(&format!("{directory}/"));
        // The signature needs the parameters in alphabetical order.
        let query =
            format!("?list-type=2&max-keys={FILES_MAX}&prefix={}", prefix.replace('/', "%2F"));

        Ok(parse_listing(&self.send(&Method::GET, &query)?, &prefix))
    }

    pub(crate) fn delete(&self, path: &str) -> Result<(), StepError> {
        self.send(&Method::DELETE, &self.key(path)).map(drop)
    }

    fn key(&self, path: &str) -> String {
        format!("{}/{path}", self.storage.prefix).trim_start_matches('/').to_owned()
    }

    /// Returns the body of the response. `target` follows the bucket in the URL.
    fn send(&self, method: &Method, target: &str) -> Result<String, StepError> {
        let run = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(self.exchange(method, target))
        };

        // The caller's thread may belong to another runtime.
        let outcome = thread::scope(|scope| scope.spawn(run).join());
        outcome.unwrap_or_else(|payload| panic::resume_unwind(payload)).map_err(|error| {
            ErrorKind::Other
                .because(format_args!("could not repair an unfinished repository: {error}"))
        })
    }

    async fn exchange(&self, method: &Method, target: &str) -> Result<String, BoxError> {
        let client = self.client()?;
        let region = self.storage.region.as_deref().unwrap_or(DEFAULT_REGION);
        let mut response = self.request(&client, method, target, region).await?;

        let named = response.headers().get("x-amz-bucket-region");
        let named = named.and_then(|value| value.to_str().ok()).filter(|name| is_region(name));
        if !response.status().is_success()
            && let Some(region) = named.map(str::to_owned)
        {
            response = self.request(&client, method, target, &region).await?;
        }
        if !response.status().is_success() {
            return Err(format!("the storage answered {method} with {}", response.status()).into());
        }

        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            body.extend_from_slice(&chunk);
            if body.len() > BODY_BYTES_MAX {
                return Err(format!("the answer has more than {BODY_BYTES_MAX} bytes").into());
            }
        }
        Ok(String::from_utf8(body)?)
    }

    fn client(&self) -> Result<Client, BoxError> {
        let pem = self.storage.ca_certificate.as_deref().unwrap_or_default();
        let roots: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
        let tls = mezzo_tls::https_config(&roots?, None)?;

        let builder = Client::builder().tls_backend_preconfigured(tls);
        Ok(builder.redirect(Policy::none()).timeout(TIMEOUT).build()?)
    }

    async fn request(
        &self,
        client: &Client,
        method: &Method,
        target: &str,
        region: &str,
    ) -> Result<Response, BoxError> {
        let endpoint = match self.storage.endpoint {
            Some(_) => self.storage.endpoint_or_default().to_owned(),
            None => format!("https://s3.{region}.amazonaws.com"),
        };
        let url = Url::parse(&format!("{endpoint}/{}/{target}", self.storage.bucket))?;

        let mut request = client.request(method.clone(), url.clone());
        for (name, value) in self.signed_headers(method, &url, region, Timestamp::now()) {
            request = request.header(name, value);
        }
        Ok(request.send().await?)
    }

    /// Signs a request without a body, with AWS Signature Version 4.
    fn signed_headers(
        &self,
        method: &Method,
        url: &Url,
        region: &str,
        now: Timestamp,
    ) -> [(&'static str, String); 3] {
        let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
        let scope = format!("{}/{region}/s3/aws4_request", now.strftime("%Y%m%d"));
        let body_hash = sha256("");

        let host = url.authority();
        let headers = format!("host:{host}\nx-amz-content-sha256:{body_hash}\nx-amz-date:{time}\n");
        let query = url.query().unwrap_or_default();
        let request = [method.as_str(), url.path(), query, &headers, SIGNED_HEADERS, &body_hash];
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", sha256(&request.join("\n")));

        let mut key = format!("AWS4{}", self.secret_key).into_bytes();
        for part in scope.split('/') {
            key = sign(&key, part);
        }

        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={SIGNED_HEADERS}, Signature={}",
            self.storage.access_key,
            hex::encode(sign(&key, &text))
        );
        [
            ("authorization", authorization),
            ("x-amz-content-sha256", body_hash),
            ("x-amz-date", time),
        ]
    }
}

/// Returns `None` unless `xml` is a complete listing of the files below `prefix`.
fn parse_listing(xml: &str, prefix: &str) -> Option<Vec<String>> {
    if !xml.contains("<IsTruncated>false</IsTruncated>") {
        return None;
    }

    let mut paths = Vec::new();
    for entry in xml.split("<Key>").skip(1) {
        let (key, _) = entry.split_once("</Key>")?;
        // Some servers also list directories.
        if !key.ends_with('/') {
            paths.push(key.strip_prefix(prefix)?.to_owned());
        }
    }
    Some(paths)
}

fn is_region(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

fn sha256(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_a_complete_listing_of_the_prefix() {
        let parse = |is_truncated: bool, key: &str| {
            let xml = format!(
                "<IsTruncated>{is_truncated}</IsTruncated><Key>shop/keys/</Key><Key>{key}</Key>"
            );
            parse_listing(&xml, "shop/")
        };

        assert_eq!(parse(false, "shop/keys/1a"), Some(vec!["keys/1a".to_owned()]));
        assert_eq!(parse(true, "shop/keys/1a"), None);
        assert_eq!(parse(false, "blog/keys/1a"), None);
    }
}
