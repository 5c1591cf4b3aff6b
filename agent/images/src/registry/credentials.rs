//! Credentials in Docker's configuration file.
//!
//! A task's credentials are its pull secret, or else the role's login, which is the secret
//! `registries/HOST`. An image without a host gets the login for `docker.io`, even with
//! `--docker-registry`. An image that was pulled with either is private, even if the registry
//! serves it to everyone.
//!
//! A container of type DOCKER whose pull has failed also tries a fetched `.docker/config.json`.
//! That login ends up in the sandbox.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use mezzo_types::normalize_registry_host;
use serde::Deserialize;

use super::{CredentialsError, helper};

/// A secret for one registry. It has no `Debug`, so that it cannot be logged.
pub(super) enum Credentials {
    Password {
        user: String,
        password: String,
    },
    /// An OAuth 2 refresh token, which Docker calls an identity token.
    RefreshToken(String),
}

/// The sources of credentials for one pull.
pub(super) struct Keychain {
    task_config: Option<Vec<u8>>,
    agent_config_path: Option<PathBuf>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DockerConfig {
    auths: BTreeMap<String, AuthEntry>,
    cred_helpers: BTreeMap<String, String>,
    creds_store: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AuthEntry {
    /// `USER:PASSWORD` in Base64.
    auth: String,
    username: String,
    password: String,
    identitytoken: String,
}

/// Error for an entry of Docker's configuration file whose `auth` field cannot be decoded.
struct InvalidEntry;

impl Keychain {
    pub(super) fn new(
        task_config: Option<Vec<u8>>,
        agent_config_path: Option<PathBuf>,
    ) -> Keychain {
        Keychain { task_config, agent_config_path }
    }

    /// Returns the task's credentials for a repository, or else the agent's.
    pub(super) async fn find(
        &self,
        host: &str,
        repository: &str,
    ) -> Result<Option<Credentials>, CredentialsError> {
        if let Some(task_config) = &self.task_config {
            // Ignore credential helpers in a task's configuration: they would run as root and could
            // read the agent's credentials.
            let config =
                serde_json::from_slice::<DockerConfig>(task_config).map_err(|_| InvalidEntry);
            let found = config.and_then(|config| config.stored_credentials(host, repository));
            if let Some(credentials) = found.map_err(|_| CredentialsError::Task)? {
                return Ok(Some(credentials));
            }
        }

        match &self.agent_config_path {
            Some(path) => find_in_agent_file(path, host, repository).await,
            None => Ok(None),
        }
    }
}

async fn find_in_agent_file(
    path: &Path,
    host: &str,
    repository: &str,
) -> Result<Option<Credentials>, CredentialsError> {
    let failed = |what_is_wrong| CredentialsError::Agent { path: path.to_owned(), what_is_wrong };
    let bytes = match tokio::fs::read(path).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        bytes => bytes.map_err(|error| failed(format!("cannot be read: {error}")))?,
    };
    let config: DockerConfig = serde_json::from_slice(&bytes)
        .map_err(|error| failed(format!("is invalid at line {}", error.line())))?;

    if let Some(name) = config.helper(host)
        && let Some(credentials) = helper::run(name, host).await?
    {
        return Ok(Some(credentials));
    }
    config
        .stored_credentials(host, repository)
        .map_err(|_| failed(format!("has an invalid entry for {host}")))
}

impl DockerConfig {
    fn helper(&self, host: &str) -> Option<&str> {
        let specific = self.cred_helpers.iter().find(|(key, _)| split_key(key).0 == host);
        let name = specific.map_or(&self.creds_store, |(_, name)| name);
        (!name.is_empty()).then_some(name)
    }

    /// Returns the credentials that the file's `auths` section has for this host and repository. If
    /// several entries match, uses the entry with the longest repository prefix.
    fn stored_credentials(
        &self,
        host: &str,
        repository: &str,
    ) -> Result<Option<Credentials>, InvalidEntry> {
        let matching = self.auths.iter().filter_map(|(key, entry)| {
            let (key_host, path) = split_key(key);
            let is_match = key_host == host && Path::new(repository).starts_with(path);
            is_match.then_some((path.len(), entry))
        });
        let best = matching.max_by_key(|(length, _)| *length);
        let Some((_, entry)) = best else { return Ok(None) };
        entry.credentials()
    }
}

/// Splits a key of `auths` into its host and its repository prefix. If the key is a URL whose path
/// is an API version (`/v1/` or `/v2/`), it has no prefix.
fn split_key(key: &str) -> (String, &str) {
    let url = key.split_once("://").map(|(_, address)| address);
    let address = url.unwrap_or(key).trim_end_matches('/');
    let (host, path) = address.split_once('/').unwrap_or((address, ""));
    let is_api_version = url.is_some() && matches!(path, "v1" | "v2");
    (normalize_registry_host(host), if is_api_version { "" } else { path })
}

impl AuthEntry {
    fn credentials(&self) -> Result<Option<Credentials>, InvalidEntry> {
        if !self.identitytoken.is_empty() {
            return Ok(Some(Credentials::RefreshToken(self.identitytoken.clone())));
        }

        let password = |user: &str, password: &str| Credentials::Password {
            user: user.to_owned(),
            password: password.to_owned(),
        };
        if self.auth.is_empty() {
            return Ok(
                (!self.username.is_empty()).then(|| password(&self.username, &self.password))
            );
        }

        let decoded = BASE64_STANDARD.decode(&self.auth).map_err(|_| InvalidEntry)?;
        let pair = str::from_utf8(&decoded).ok().and_then(|pair| pair.split_once(':'));
        pair.map(|(user, secret)| Some(password(user, secret))).ok_or(InvalidEntry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chooses_the_entry_with_the_most_specific_path() {
        let config: DockerConfig = serde_json::from_str(
            r#"{"auths": {
                "https://index.docker.io/v1/": {"username": "hub"},
                "r.example": {"username": "host"},
                "r.example/team": {"username": "team"},
                "r.example/team/app": {"auth": "YXBwOnA6dw=="}
            }}"#,
        )
        .unwrap();
        let user = |host, repository| match config.stored_credentials(host, repository) {
            Ok(Some(Credentials::Password { user, .. })) => user,
            _ => String::new(),
        };

        assert_eq!(user("docker.io", "library/busybox"), "hub");
        assert_eq!(user("r.example", "team/app"), "app");
        assert_eq!(user("r.example", "team/application"), "team");
        assert_eq!(user("r.example", "teammate"), "host");
        assert_eq!(user("r.example:5000", "team"), "");
        assert_eq!(user("r.example.evil.org", "team"), "");
    }
}
