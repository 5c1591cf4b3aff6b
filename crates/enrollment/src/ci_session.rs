//! The certificates of a CI login.

use mezzo_access::Identity;
use mezzo_authorization::Grant;
use rcgen::KeyPair;

use crate::api::{CI_PATH, CiRequest, CiResponse, SigningRequest};
use crate::transport::{Transport, Trust};
use crate::{Directory, EnrollmentError, Token};

/// A new key and its certificate, which exist only in memory. Only masters see the login's secret.
#[derive(Debug, Clone)]
pub struct CiSession {
    pub identity: Identity,
    /// The current `host:port` of each master.
    pub masters: Vec<String>,
    pub grant: Grant,
    pub login_id: String,
    /// The expiry of the login, in seconds since 1970.
    pub expires: u64,
}

impl CiSession {
    /// Gets a certificate. `master` has the format of `--master`, and replaces the token's masters.
    ///
    /// # Errors
    /// No master proves that it has the token's CA, or the login has ended.
    pub async fn open(token: &Token, master: Option<&str>) -> Result<Self, EnrollmentError> {
        let own_masters = token.masters.join(",");
        let (key, response) = certify(token, master.unwrap_or(&own_masters)).await?;
        let CiResponse { ca, certificate, masters, grant, expires } = response;

        let identity = Identity::from_pem(ca, certificate, key.serialize_pem())?;
        Ok(Self { identity, masters, grant, login_id: token.secret.id(), expires })
    }
}

/// Writes a new key of a CI login, its certificate and the CA's certificate to `directory`.
///
/// # Errors
/// As [`CiSession::open`], or a file cannot be written.
pub async fn export_login(
    token: &Token,
    master: &str,
    directory: &Directory,
) -> Result<(), EnrollmentError> {
    let (key, response) = certify(token, master).await?;
    directory.install_ci(&key, &response)
}

async fn certify(token: &Token, master: &str) -> Result<(KeyPair, CiResponse), EnrollmentError> {
    let transport = Transport::new(Trust::Pinned(token.ca), master)?;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let request = CiRequest { secret: token.secret.clone(), request: SigningRequest::new(&key)? };
    Ok((key, transport.call(CI_PATH, &request).await?))
}
