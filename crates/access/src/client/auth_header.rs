//! Adds the `Authorization` header to every gRPC call.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use http::HeaderValue;
use http::header::AUTHORIZATION;
use parking_lot::Mutex;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::Credential;
use crate::local::secret_file::{self, SecretFileError};
use crate::reload::{self, Current};

/// The gRPC metadata key with the id of the agent to which the leading master relays a call.
pub const AGENT_HEADER: &str = "mezzo-agent";

/// A channel that sends the caller's credential or token with every call.
pub type AuthChannel = InterceptedService<Channel, AuthHeader>;

/// The source of a caller's `Authorization` header. The default sends no header.
#[derive(Debug, Clone, Default)]
pub struct AuthHeader {
    fixed: Option<HeaderValue>,
    credential: Option<Current<HeaderValue>>,
    token: Option<Arc<TokenFile>>,
    /// The value of [`AGENT_HEADER`].
    agent: Option<HeaderValue>,
}

/// A token file. Tokens expire, so the issuer replaces the file from time to time.
#[derive(Debug)]
struct TokenFile {
    path: PathBuf,
    /// The last token read; used while the file is missing or empty.
    latest: Mutex<HeaderValue>,
}

/// Uses a fixed header, such as an executor's token.
impl From<Option<HeaderValue>> for AuthHeader {
    fn from(header: Option<HeaderValue>) -> Self {
        Self { fixed: header, ..Self::default() }
    }
}

impl AuthHeader {
    pub fn new(credential: Option<&Credential>) -> Self {
        credential.map(Credential::authorization).into()
    }

    /// Uses the credential in this file, which is read again at each reload.
    pub(crate) fn from_credential_file(path: &Path) -> Result<Self, SecretFileError> {
        let header =
            reload::read(path, |path| Credential::read(path).map(|own| own.authorization()))?;
        Ok(Self { credential: Some(header), ..Self::default() })
    }

    /// Uses the token in this file, which is read again for each call.
    pub(crate) fn from_token_file(path: &Path) -> Result<Self, SecretFileError> {
        let latest = Mutex::new(secret_file::read_token(path)?);
        Ok(Self {
            fixed: None,
            credential: None,
            agent: None,
            token: Some(Arc::new(TokenFile { path: path.to_owned(), latest })),
        })
    }

    /// Returns a copy that asks the master to relay every call to the agent with this id.
    pub fn relayed_to(&self, agent: HeaderValue) -> Self {
        Self { agent: Some(agent), ..self.clone() }
    }

    /// Returns whether the caller is anonymous.
    pub(crate) fn is_empty(&self) -> bool {
        self.fixed.is_none() && self.credential.is_none() && self.token.is_none()
    }

    /// Returns the current value of the `Authorization` header.
    pub fn header(&self) -> Option<HeaderValue> {
        if let Some(header) = &self.credential {
            return Some(HeaderValue::clone(&header.borrow()));
        }
        let Some(token) = &self.token else { return self.fixed.clone() };
        let reread = secret_file::reread_token(&token.path);
        let mut latest = token.latest.lock();
        if let Some(header) = reread {
            *latest = header;
        }
        Some(latest.clone())
    }

    /// Wraps a channel so that every call carries the header.
    pub(crate) fn wrap(&self, channel: Channel) -> AuthChannel {
        InterceptedService::new(channel, self.clone())
    }
}

impl Interceptor for AuthHeader {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(value) = self.header() {
            request.metadata_mut().as_mut().insert(AUTHORIZATION, value);
        }
        if let Some(agent) = &self.agent {
            request.metadata_mut().as_mut().insert(AGENT_HEADER, agent.clone());
        }
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sends_current_token_from_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("token");
        std::fs::write(&file, "first\n").expect("written");
        let auth_header = AuthHeader::from_token_file(&file).expect("a token");
        let header = || auth_header.header().expect("a token");
        assert_eq!(header(), "Bearer first");

        std::fs::write(&file, "second\n").expect("written");
        assert_eq!(header(), "Bearer second");

        // Simulate a token file that is briefly empty while it is rewritten. The previous token
        // must stay in use.
        std::fs::write(&file, "").expect("written");
        assert_eq!(header(), "Bearer second");
    }
}
