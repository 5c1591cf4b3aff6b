//! Flags that control authentication and authorization on the agent's port.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use mezzo_access::{
    Acceptor, AcceptorError, AclsFlag, Authenticator, ExecutorTokens, HEALTH_CHECK, Identity,
    IdentityFlags, OwnAgentKey, Plaintext, Realm, SecretFileError, Verifiers, acls_flag,
};
use mezzo_agent_containerizer::NamespaceKey;
use mezzo_atomic_file::Draft;

use crate::api::{endpoint, is_under};

/// File in the work directory that holds the generated key for executor tokens.
pub(crate) const EXECUTOR_KEY: &str = "executor-key";
/// Length in bytes of the generated key that signs executor tokens. It equals the digest size of
/// HMAC-SHA256.
const KEY_BYTES: usize = 32;

/// Invalid or inconsistent access flags.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error(transparent)]
    Credentials(#[from] SecretFileError),
    #[error(transparent)]
    Tls(#[from] AcceptorError),
    #[error("could not use {path} as the signing key for executor tokens")]
    Key {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// Access control flags of `mezzo agent`.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct AccessFlags {
    /// File with the principals and secrets of API callers, in the format of the master's
    /// --credentials.
    ///
    /// Client certificates signed by --tls-ca are accepted as well. With either flag, all callers
    /// must authenticate unless an `--authenticate-http-*` flag says otherwise.
    #[arg(long, alias = "http_credentials", env = "MEZZO_HTTP_CREDENTIALS", value_name = "FILE")]
    #[arg(help_heading = "Security")]
    pub http_credentials: Option<PathBuf>,

    /// File with the keys that verify bearer tokens, in the format of the master's --jwt-keys.
    #[arg(long, alias = "jwt_keys", env = "MEZZO_JWT_KEYS", value_name = "FILE")]
    #[arg(help_heading = "Security")]
    pub jwt_keys: Option<PathBuf>,

    /// Access control lists, in the format of the master's --acls. Without them, every caller that
    /// can use the API may read everything.
    #[arg(long, env = "MEZZO_ACLS", value_name = "JSON", value_parser = acls_flag)]
    #[arg(help_heading = "Security")]
    pub acls: Option<AclsFlag>,

    /// Also accept unencrypted connections, for use while a cluster migrates to TLS. Callers then
    /// need not authenticate, unless --http-credentials or --jwt-keys is set.
    #[arg(long, env = "MEZZO_ALLOW_PLAINTEXT")]
    #[arg(help_heading = "Security")]
    pub allow_plaintext: bool,

    /// Accept Mesos' native executor driver (the v0 protocol) although TLS or authentication is
    /// required. That driver does not authenticate the agent, so any process that reaches its port
    /// can control its executor.
    #[arg(long, env = "MEZZO_ALLOW_V0")]
    #[arg(help_heading = "Security")]
    pub allow_v0: bool,

    /// Require authentication for read-only endpoints [default: true if authentication is
    /// configured]
    #[arg(long, alias = "authenticate_http_readonly", env = "MEZZO_AUTHENTICATE_HTTP_READONLY", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[arg(help_heading = "Security")]
    pub authenticate_http_readonly: Option<bool>,

    /// Require authentication for the operator API [default: true if authentication is configured]
    #[arg(long, alias = "authenticate_http_readwrite", env = "MEZZO_AUTHENTICATE_HTTP_READWRITE", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[arg(help_heading = "Security")]
    pub authenticate_http_readwrite: Option<bool>,

    /// Require executors to present the token they were started with [default: true if
    /// authentication is configured]
    #[arg(long, alias = "authenticate_http_executors", env = "MEZZO_AUTHENTICATE_HTTP_EXECUTORS", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[arg(help_heading = "Security")]
    pub authenticate_http_executors: Option<bool>,

    /// File with the key that signs executor tokens [default: a key generated in the work
    /// directory]
    #[arg(long, alias = "jwt_secret_key", env = "MEZZO_JWT_SECRET_KEY", value_name = "FILE")]
    #[arg(help_heading = "Security")]
    pub jwt_secret_key: Option<PathBuf>,
}

/// Authentication and TLS settings of the agent's port.
#[derive(Debug, Default)]
pub(crate) struct Access {
    pub(crate) authenticator: Option<Authenticator>,
    pub(crate) acceptor: Option<Acceptor>,
    pub(crate) tokens: Option<ExecutorTokens>,
    /// The key that verifies tokens issued by the master. It is replaced at each registration.
    pub(crate) agent_key: OwnAgentKey,
}

impl AccessFlags {
    /// Returns whether the read-only endpoints, the operator API and the executor API all require
    /// authentication. `identity_flags` holds the agent's own TLS and credential flags.
    pub(crate) fn authenticates_all_apis(&self, identity_flags: &IdentityFlags) -> bool {
        let can_identify = self.has_credential_source() || identity_flags.tls_ca.is_some();
        let is_required =
            |flag: Option<bool>| flag.unwrap_or(self.requires_authentication(can_identify));
        can_identify
            && is_required(self.authenticate_http_readonly)
            && is_required(self.authenticate_http_readwrite)
            && is_required(self.authenticate_http_executors)
    }

    /// Returns whether authentication is required by default. `can_identify` is true if any way to
    /// identify callers is configured, including client certificates. With `--allow-plaintext`,
    /// certificates alone do not make authentication required, because some callers have no
    /// certificate yet.
    fn requires_authentication(&self, can_identify: bool) -> bool {
        self.has_credential_source() || can_identify && !self.allow_plaintext
    }

    /// Returns whether the v0 protocol is on.
    pub(crate) fn serves_v0(&self, authenticates_executors: bool, has_tls: bool) -> bool {
        self.allow_v0 || !(authenticates_executors || has_tls && !self.allow_plaintext)
    }

    fn has_credential_source(&self) -> bool {
        self.http_credentials.is_some() || self.jwt_keys.is_some()
    }

    pub(crate) fn access(
        &self,
        identity: &Identity,
        work_dir: &Path,
    ) -> Result<Access, AccessError> {
        // Third-party executors do not use TLS, so always accept plaintext connections from this
        // machine.
        let plaintext =
            if self.allow_plaintext { Plaintext::Allowed } else { Plaintext::LocalOnly };
        let acceptor = Acceptor::for_daemon(identity, plaintext)?;

        let can_identify = self.has_credential_source() || acceptor.is_some();
        let required_by_default = self.requires_authentication(can_identify);
        let tokens = if self.authenticate_http_executors.unwrap_or(required_by_default) {
            Some(ExecutorTokens::new(&self.executor_key(work_dir)?))
        } else {
            None
        };

        let verifiers =
            Verifiers::read(self.http_credentials.as_deref(), self.jwt_keys.as_deref())?;
        let agent_key = verifiers.agent_key.clone();
        let readonly = self.authenticate_http_readonly.unwrap_or(required_by_default);
        let readwrite = self.authenticate_http_readwrite.unwrap_or(required_by_default);
        let realm_of =
            move |path: &str| realm(path, can_identify && readonly, can_identify && readwrite);
        // The ACLs need the principal of a relayed call, even if the agent has no credentials of
        // its own.
        let authenticator = (can_identify || self.acls.is_some())
            .then(|| Authenticator::new(verifiers, None, realm_of));

        Ok(Access { authenticator, acceptor, tokens, agent_key })
    }

    fn executor_key(&self, work_dir: &Path) -> Result<Vec<u8>, AccessError> {
        let path = self.jwt_secret_key.clone().unwrap_or_else(|| work_dir.join(EXECUTOR_KEY));
        let key = match fs::read(&path) {
            Ok(key) if !key.is_empty() => Ok(key),
            Ok(_) => Err(io::Error::other("the file is empty")),
            Err(error)
                if error.kind() == io::ErrorKind::NotFound && self.jwt_secret_key.is_none() =>
            {
                generate_key(&path)
            }
            Err(error) => Err(error),
        };
        key.map_err(|source| AccessError::Key { path, source })
    }

    /// Returns the name and value of each flag; the value is `None` if the flag is unset.
    pub(crate) fn flag_values(&self) -> impl Iterator<Item = (&'static str, Option<String>)> {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let bool_text = |flag: Option<bool>| flag.map(|is_on| is_on.to_string());
        [
            ("http_credentials", path(&self.http_credentials)),
            ("jwt_keys", path(&self.jwt_keys)),
            ("acls", self.acls.as_ref().map(|acls| acls.to_string())),
            ("allow_plaintext", self.allow_plaintext.then(|| "true".to_owned())),
            ("allow_v0", self.allow_v0.then(|| "true".to_owned())),
            ("authenticate_http_readonly", bool_text(self.authenticate_http_readonly)),
            ("authenticate_http_readwrite", bool_text(self.authenticate_http_readwrite)),
            ("authenticate_http_executors", bool_text(self.authenticate_http_executors)),
            ("jwt_secret_key", path(&self.jwt_secret_key)),
        ]
        .into_iter()
    }
}

/// Returns the key for the tokens of executors in their own network namespace, which always need a
/// token. The key is in the runtime directory, because no executor survives a reboot.
pub(crate) fn namespace_key(runtime_dir: &Path) -> Result<NamespaceKey, AccessError> {
    Ok(NamespaceKey(AccessFlags::default().executor_key(runtime_dir)?.into()))
}

/// Generates a key and stores it atomically and durably, before any executor gets a token signed
/// with it.
fn generate_key(path: &Path) -> io::Result<Vec<u8>> {
    let mut key = vec![0; KEY_BYTES];
    File::open("/dev/urandom")?.read_exact(&mut key)?;
    let mut draft = Draft::at(&path.with_extension("new"), 0o600)?;
    draft.write_all(&key)?;
    draft.commit(path)?;
    Ok(key)
}

/// Returns the Mesos authentication realm of a URL path. Paths of the executor API get
/// `Realm::CheckedByHandler`, because their handlers check the executor's token themselves.
fn realm(path: &str, readonly: bool, readwrite: bool) -> Realm {
    if path == HEALTH_CHECK {
        return Realm::Open;
    }

    let service = path.strip_prefix('/').and_then(|path| path.split_once('/'));
    let (name, is_required) = match service.map(|(service, _)| service) {
        Some("mezzo.v1.executor.Executor") => return Realm::CheckedByHandler,
        _ => match endpoint(path.trim_end_matches('/')) {
            "/health" | "/version" => return Realm::Open,
            path if is_under(path, "/api/v1/executor") => return Realm::CheckedByHandler,
            "/state"
            | "/containers"
            | "/flags"
            | "/metrics"
            | "/metrics/snapshot"
            | "/monitor/statistics" => ("mesos-agent-readonly", readonly),
            path if is_under(path, "/files") => ("mesos-agent-readonly", readonly),
            _ => ("mesos-agent-readwrite", readwrite),
        },
    };
    if is_required { Realm::Closed(name) } else { Realm::Open }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_paths_to_realms() {
        let readonly = Realm::Closed("mesos-agent-readonly");
        let readwrite = Realm::Closed("mesos-agent-readwrite");

        for (path, expected) in [
            ("/slave(1)/health", Realm::Open),
            ("/slave(1)/state", readonly),
            ("/files/read", readonly),
            ("/logging/toggle", readwrite),
            ("/api/v1", readwrite),
            ("/slave(1)/api/v1/executor/", Realm::CheckedByHandler),
            ("/slave(a.b.c)/api/v1/executor", Realm::CheckedByHandler),
            ("/api/v1/executors", readwrite),
            ("//state", readwrite),
            ("/mezzo.v1.agent.Operator/ReadFile", readwrite),
            ("/grpc.health.v1.Health/Check", Realm::Open),
            ("/grpc.health.v1.Health/Watch", readwrite),
            ("/mezzo.v1.executor.Executor/Connect", Realm::CheckedByHandler),
        ] {
            assert_eq!(realm(path, true, true), expected, "{path}");
        }
        assert_eq!(realm("/state", false, true), Realm::Open);
    }

    #[test]
    fn generates_key_once_with_owner_only_permissions() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().expect("a directory");
        let flags = AccessFlags::default();

        let key = flags.executor_key(directory.path()).expect("made");
        assert_eq!(
            (key.len(), &flags.executor_key(directory.path()).expect("found")),
            (KEY_BYTES, &key)
        );

        let mode = fs::metadata(directory.path().join(EXECUTOR_KEY))
            .expect("the file should exist")
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);

        let with_key_file =
            AccessFlags { jwt_secret_key: Some("/none".into()), ..AccessFlags::default() };
        with_key_file.executor_key(directory.path()).expect_err("a configured key file must exist");
    }
}
