//! What an operator sets of who may talk to the agent.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use mezzo_access::{
    Acceptor, AclsFlag, Authenticator, ExecutorTokens, HEALTH_CHECK, Identity, IdentityFlags,
    Known, OwnAgentKey, Plaintext, Realm, SecretFileError, acls_flag,
};

use crate::api::{endpoint, under};

/// The key that the agent makes, in its work directory.
pub(crate) const EXECUTOR_KEY: &str = "executor-key";
/// Of the digest that signs.
const KEY_BYTES: usize = 32;

/// Why the flags about callers cannot be meant.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error(transparent)]
    Credentials(#[from] SecretFileError),
    #[error(
        "with --tls-ca the agent's port is encrypted, too, and needs a certificate: give --tls-cert and --tls-key; \
         `mezzo certs agent --host NAME` makes them"
    )]
    NoCertificate,
    #[error(
        "--allow-plaintext is for clusters that change to encrypted connections: give --tls-ca, --tls-cert and --tls-key, too"
    )]
    NothingEncrypted,
    #[error("could not use {path} as the key of executors' tokens")]
    Key {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// Flags of `mezzo agent` about its callers.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct AccessFlags {
    /// Whom this agent knows: a file with principals and secrets, as that of the masters' --credentials. Whoever shows a
    /// certificate of --tls-ca is known as well. With either, all callers have to prove who they are, but where a flag below
    /// says otherwise.
    #[arg(long, alias = "http_credentials", env = "MEZZO_HTTP_CREDENTIALS", value_name = "FILE")]
    pub http_credentials: Option<PathBuf>,

    /// Whose tokens this agent believes, as --jwt-keys of masters.
    #[arg(long, alias = "jwt_keys", env = "MEZZO_JWT_KEYS", value_name = "FILE")]
    pub jwt_keys: Option<PathBuf>,

    /// What callers may do, by their principals, as --acls of masters. Without it whoever is let in may read everything.
    #[arg(long, env = "MEZZO_ACLS", value_name = "JSON", value_parser = acls_flag)]
    pub acls: Option<AclsFlag>,

    /// While a cluster changes to encrypted connections: also accept callers that do not encrypt yet. Without --http-credentials and
    /// --jwt-keys callers need no certificate, either.
    #[arg(long, env = "MEZZO_ALLOW_PLAINTEXT")]
    pub allow_plaintext: bool,

    /// Whether those who only read have to prove who they are [default: if callers can be known]
    #[arg(long, alias = "authenticate_http_readonly", env = "MEZZO_AUTHENTICATE_HTTP_READONLY", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub authenticate_http_readonly: Option<bool>,

    /// Whether operators have to [default: if callers can be known]
    #[arg(long, alias = "authenticate_http_readwrite", env = "MEZZO_AUTHENTICATE_HTTP_READWRITE", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub authenticate_http_readwrite: Option<bool>,

    /// Whether executors have to show the token that they are started with [default: if callers can be known]
    #[arg(long, alias = "authenticate_http_executors", env = "MEZZO_AUTHENTICATE_HTTP_EXECUTORS", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub authenticate_http_executors: Option<bool>,

    /// A file whose content signs executors' tokens [default: one that the agent makes in its work directory]
    #[arg(long, alias = "jwt_secret_key", env = "MEZZO_JWT_SECRET_KEY", value_name = "FILE")]
    pub jwt_secret_key: Option<PathBuf>,
}

/// Whom the agent lets in.
#[derive(Debug, Default)]
pub(crate) struct Access {
    pub(crate) doors: Option<Authenticator>,
    pub(crate) acceptor: Option<Acceptor>,
    pub(crate) tokens: Option<ExecutorTokens>,
    /// Replaced at each registration.
    pub(crate) agent_key: OwnAgentKey,
}

impl AccessFlags {
    /// Whether nobody gets anything without proving who it is. `own` are the files by which masters know this agent.
    pub(crate) fn is_closed(&self, own: &IdentityFlags) -> bool {
        let can_know = self.can_know() || own.tls_ca.is_some();
        let closed = |flag: Option<bool>| flag.unwrap_or(self.asks_for_proof(can_know));
        can_know
            && closed(self.authenticate_http_readonly)
            && closed(self.authenticate_http_readwrite)
            && closed(self.authenticate_http_executors)
    }

    /// Returns whether callers have to prove who they are if no flag says otherwise. While certificates are introduced, not all callers
    /// have one.
    fn asks_for_proof(&self, can_know: bool) -> bool {
        self.can_know() || can_know && !self.allow_plaintext
    }

    fn can_know(&self) -> bool {
        self.http_credentials.is_some() || self.jwt_keys.is_some()
    }

    pub(crate) fn access(
        &self,
        own: &IdentityFlags,
        identity: &Identity,
        work_dir: &Path,
    ) -> Result<Access, AccessError> {
        let acceptor = Acceptor::new(identity);
        if own.tls_ca.is_some() && acceptor.is_none() {
            return Err(AccessError::NoCertificate);
        }
        if self.allow_plaintext && acceptor.is_none() {
            return Err(AccessError::NothingEncrypted);
        }
        let can_know = self.can_know() || acceptor.is_some();
        let default = self.asks_for_proof(can_know);
        let tokens = match self.authenticate_http_executors.unwrap_or(default) {
            true => Some(ExecutorTokens::new(&self.key(work_dir)?)),
            false => None,
        };
        let known = Known::read(self.http_credentials.as_deref(), self.jwt_keys.as_deref())?;
        let agent_key = known.agent_key.clone();
        let readonly = self.authenticate_http_readonly.unwrap_or(default);
        let readwrite = self.authenticate_http_readwrite.unwrap_or(default);
        let realm_of = move |path: &str| realm(path, readonly, readwrite);
        let doors = can_know.then(|| Authenticator::new(known, None, realm_of));
        let plaintext = match self.allow_plaintext {
            true => Plaintext::Everybody,
            // Executors of other makers encrypt nothing.
            false => Plaintext::Local,
        };
        let acceptor = acceptor.map(|acceptor| acceptor.allowing(plaintext));
        Ok(Access { doors, acceptor, tokens, agent_key })
    }

    fn key(&self, work_dir: &Path) -> Result<Vec<u8>, AccessError> {
        let path = self.jwt_secret_key.clone().unwrap_or_else(|| work_dir.join(EXECUTOR_KEY));
        let key = match fs::read(&path) {
            Ok(key) if !key.is_empty() => Ok(key),
            Ok(_) => Err(io::Error::other("it is empty")),
            Err(error)
                if error.kind() == io::ErrorKind::NotFound && self.jwt_secret_key.is_none() =>
            {
                make_key(&path)
            }
            Err(error) => Err(error),
        };
        key.map_err(|source| AccessError::Key { path, source })
    }

    /// Every flag that is set.
    pub(crate) fn told(&self) -> impl Iterator<Item = (&'static str, Option<String>)> {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let is_on = |flag: Option<bool>| flag.map(|is_on| is_on.to_string());
        [
            ("http_credentials", path(&self.http_credentials)),
            ("jwt_keys", path(&self.jwt_keys)),
            ("acls", self.acls.as_ref().map(|acls| acls.to_string())),
            ("allow_plaintext", self.allow_plaintext.then(|| "true".to_owned())),
            ("authenticate_http_readonly", is_on(self.authenticate_http_readonly)),
            ("authenticate_http_readwrite", is_on(self.authenticate_http_readwrite)),
            ("authenticate_http_executors", is_on(self.authenticate_http_executors)),
            ("jwt_secret_key", path(&self.jwt_secret_key)),
        ]
        .into_iter()
    }
}

/// There whole or not at all, before an executor is started with a token of it.
fn make_key(path: &Path) -> io::Result<Vec<u8>> {
    let mut key = vec![0; KEY_BYTES];
    File::open("/dev/urandom")?.read_exact(&mut key)?;
    let new = path.with_extension("new");
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
    file.write_all(&key)?;
    file.sync_all()?;
    fs::rename(&new, path)?;
    path.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())?;
    Ok(key)
}

/// Mesos' realms. Executors prove who they are by another means, where they are answered.
fn realm(path: &str, readonly: bool, readwrite: bool) -> Realm {
    if path == HEALTH_CHECK {
        return Realm::Open;
    }
    let service = path.strip_prefix('/').and_then(|path| path.split_once('/'));
    let (name, is_closed) = match service.map(|(service, _)| service) {
        Some("mezzo.v1.executor.Executor") => return Realm::Elsewhere,
        _ => match endpoint(path.trim_end_matches('/')) {
            "/health" | "/version" => return Realm::Open,
            path if under(path, "/api/v1/executor") => return Realm::Elsewhere,
            "/state"
            | "/containers"
            | "/flags"
            | "/metrics"
            | "/metrics/snapshot"
            | "/monitor/statistics" => ("mesos-agent-readonly", readonly),
            path if under(path, "/files") => ("mesos-agent-readonly", readonly),
            _ => ("mesos-agent-readwrite", readwrite),
        },
    };
    if is_closed { Realm::Closed(name) } else { Realm::Open }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_path_has_its_realm() {
        let readonly = Realm::Closed("mesos-agent-readonly");
        let readwrite = Realm::Closed("mesos-agent-readwrite");
        for (path, expected) in [
            ("/slave(1)/health", Realm::Open),
            ("/slave(1)/state", readonly),
            ("/files/read", readonly),
            ("/logging/toggle", readwrite),
            ("/api/v1", readwrite),
            ("/slave(1)/api/v1/executor/", Realm::Elsewhere),
            ("/api/v1/executors", readwrite),
            ("//state", readwrite),
            ("/mezzo.v1.agent.Operator/ReadFile", readwrite),
            ("/grpc.health.v1.Health/Check", Realm::Open),
            ("/grpc.health.v1.Health/Watch", readwrite),
            ("/mezzo.v1.executor.Executor/Connect", Realm::Elsewhere),
        ] {
            assert_eq!(realm(path, true, true), expected, "{path}");
        }
        assert_eq!(realm("/state", false, true), Realm::Open);
    }

    #[test]
    fn the_key_is_made_once_and_nobody_else_reads_it() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().expect("a directory");
        let flags = AccessFlags::default();
        let key = flags.key(directory.path()).expect("made");
        assert_eq!((key.len(), &flags.key(directory.path()).expect("found")), (KEY_BYTES, &key));
        let mode =
            fs::metadata(directory.path().join(EXECUTOR_KEY)).expect("there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let named = AccessFlags { jwt_secret_key: Some("/none".into()), ..AccessFlags::default() };
        named.key(directory.path()).expect_err("what is named must be there");
    }
}
