//! Authentication and authorization flags.

use std::path::PathBuf;

use mezzo_access::{
    Acceptor, AcceptorError, AclsFlag, Authenticator, CertificateFault, Credentials, HEALTH_CHECK,
    Identity, IdentityError, IdentityFlags, Plaintext, Realm, SecretFileError, TlsError, Verifiers,
    acls_flag,
};
use mezzo_discovery::NEXT_LEADER_PATH;
use mezzo_enrollment::Directory;
use mezzo_enrollment::api::{CI_PATH, JOIN_PATH, LEAVE_PATH, MOVE_PATH, RENEW_PATH};
use mezzo_master_relay::API_PATH;
use mezzo_master_secrets::MasterKey;
use mezzo_proto::v1;
use mezzo_telemetry::chain;

use super::web::WebFlags;
use crate::api::secrets::{SECRETS_GRPC_PATH, SECRETS_PATH};
use crate::api::{STATE_GRPC_PATH, STATE_PATH, endpoint, is_under};

/// Error in the authentication flags or the files they name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AccessError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Credentials(#[from] SecretFileError),
    #[error(transparent)]
    Tls(#[from] AcceptorError),
    #[error(
        "the certificate in --tls-cert lacks the name '{0}', which agents and clients require of masters; create \
         the certificate with `mezzo certs master --host HOST`, or set --tls-master-name for all programs"
    )]
    NoMasterName(String),
    #[error(
        "the --authenticate-... flags need a way to verify callers: set --credentials, \
         --jwt-keys or --tls-ca"
    )]
    NoVerifier,
    #[error(
        "masters cannot authenticate with a token, because tokens expire: remove --token and \
         MEZZO_TOKEN, and use --credential or a certificate"
    )]
    Token,
    #[error(
        "with authentication enabled, masters must authenticate to each other, all as the same \
         principal: give each master a certificate, or a --credential that is listed in \
         --credentials"
    )]
    NoPeerCredential,
    #[error("--web-cert needs a master with TLS: also set --tls-ca, --tls-cert and --tls-key")]
    WebCertificateWithoutTls,
    #[error(
        "invalid host '{0}' in --web-url: agents and clients ask for this name, and need the cluster's certificate; \
         choose another host name"
    )]
    WebUrlHasMasterName(String),
    #[error("could not use --web-cert and --web-key for the host of --web-url")]
    WebCertificate(#[source] TlsError),
}

/// Authentication and authorization flags of `mezzo master`.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Security")]
pub struct AccessFlags {
    /// File with the accepted principals and secrets, in the Mesos format. Secrets may be hashed
    /// with `mezzo hash-secret`. Certificates signed by --tls-ca are accepted too. With either
    /// flag, all callers must authenticate unless an --authenticate-... flag is false.
    #[arg(long, value_name = "FILE")]
    pub credentials: Option<PathBuf>,

    /// File with the keys of trusted token issuers, as a JWK set. Callers send a JWT as
    /// `Authorization: Bearer`, signed with HS256, RS256 or ES256; its `sub` claim is the
    /// principal, and its `aud` claim must contain `mezzo`.
    #[arg(long, alias = "jwt_keys", value_name = "FILE")]
    pub jwt_keys: Option<PathBuf>,

    /// Access control lists in the Mesos format: JSON, a file path, or unix:///SOCKET of an
    /// authorizer. Without ACLs, every caller that can use the API may do everything.
    #[arg(long, value_name = "JSON", value_parser = acls_flag)]
    pub acls: Option<AclsFlag>,

    /// File with the key that encrypts stored secrets: at least 32 random characters, the same on
    /// all masters. A cluster from `mezzo cluster init` uses its ca-key.pem by default.
    #[arg(long, alias = "secrets_key", value_name = "FILE")]
    pub secrets_key: Option<PathBuf>,

    /// Also allow unencrypted connections with callers and masters, while the cluster migrates to
    /// TLS. Without --credentials or --jwt-keys, this also makes client certificates optional.
    #[arg(long)]
    pub allow_plaintext: bool,

    /// Accept Mesos' native scheduler driver (the v0 protocol) although TLS or authentication is
    /// required. Its traffic is not encrypted, and it authenticates with CRAM-MD5, which needs a
    /// plain secret in --credentials.
    #[arg(long)]
    pub allow_v0: bool,

    /// Require authentication for read-only endpoints [default: true if authentication is
    /// configured]
    #[arg(long, alias = "authenticate_http_readonly", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub authenticate_http_readonly: Option<bool>,

    /// Require authentication for the operator API [default: true if authentication is configured]
    #[arg(long, alias = "authenticate_http_readwrite", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub authenticate_http_readwrite: Option<bool>,

    /// Require frameworks to authenticate [default: true if authentication is configured]
    #[arg(
        long,
        aliases = ["authenticate_http_frameworks", "authenticate-frameworks", "authenticate_frameworks"],
        value_name = "BOOL",
        num_args = 0..=1,
        default_missing_value = "true",
        overrides_with = "authenticate_http_frameworks"
    )]
    pub authenticate_http_frameworks: Option<bool>,

    /// Require agents to authenticate [default: true if authentication is configured]
    #[arg(long, alias = "authenticate_agents", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub authenticate_agents: Option<bool>,

    #[command(flatten)]
    pub web: WebFlags,
}

/// The master's security setup: how it authenticates callers, accepts TLS connections and
/// identifies itself.
#[derive(Debug, Default)]
pub(crate) struct Access {
    pub(crate) authenticator: Option<Authenticator>,
    pub(crate) acceptor: Option<Acceptor>,
    pub(crate) identity: Identity,
    pub(crate) credentials: Option<Credentials>,
}

impl AccessFlags {
    /// Returns whether every request that changes state requires authentication.
    pub(crate) fn authenticates_all_writes(&self, identity_flags: &IdentityFlags) -> bool {
        let RequiredAuthentication { readonly: _, readwrite, frameworks, agents, masters } =
            RequiredAuthentication::from_flags(self);
        let can_authenticate = self.can_authenticate() || identity_flags.tls_ca.is_some();
        can_authenticate && readwrite && frameworks && agents && masters
    }

    /// Returns whether frameworks must authenticate.
    pub(crate) fn authenticates_frameworks(&self, identity_flags: &IdentityFlags) -> bool {
        let can_authenticate = self.can_authenticate() || identity_flags.tls_ca.is_some();
        can_authenticate && RequiredAuthentication::from_flags(self).frameworks
    }

    /// Returns whether the v0 protocol is on.
    pub(crate) fn serves_v0(&self, identity_flags: &IdentityFlags) -> bool {
        let requires_tls = identity_flags.tls_ca.is_some() && !self.allow_plaintext;
        self.allow_v0 || !(requires_tls || self.authenticates_frameworks(identity_flags))
    }

    /// Returns whether authentication is required by default. It is not required during a migration
    /// to TLS if certificates are the only credentials, because some callers have no certificate
    /// yet.
    fn requires_authentication(&self) -> bool {
        self.can_authenticate() || !self.allow_plaintext
    }

    /// Returns whether callers can authenticate with a credential or a token.
    pub(crate) fn can_authenticate(&self) -> bool {
        self.credentials.is_some() || self.jwt_keys.is_some()
    }

    /// Validates the flags and loads their files. `identity_flags` set this master's identity;
    /// `has_peers` is true if the cluster has or will have other masters.
    pub(crate) fn access(
        &self,
        identity_flags: &IdentityFlags,
        has_peers: bool,
    ) -> Result<Access, AccessError> {
        if identity_flags.token.is_some() {
            return Err(AccessError::Token);
        }

        let mut identity = Identity::read(identity_flags)?;
        let plaintext = match (self.allow_plaintext, self.allow_v0) {
            (true, _) => Plaintext::Allowed,
            (false, true) => Plaintext::OneWayOnly,
            (false, false) => Plaintext::Rejected,
        };
        let acceptor = Acceptor::for_daemon(&identity, plaintext)?;
        let acceptor = self.web.add_certificate(acceptor, identity_flags.master_name())?;

        match identity.check_certificate(&[identity_flags.master_name()]) {
            Err(CertificateFault::MissingName { required, .. }) => {
                return Err(AccessError::NoMasterName(required));
            }
            // A corrected clock or a renewed certificate takes effect without a restart.
            Err(fault) => tracing::error!("{fault}"),
            Ok(_) => {}
        }
        if self.allow_plaintext {
            identity = identity.allowing_plaintext();
        }

        if !self.can_authenticate() && acceptor.is_none() {
            if self.flag_values().any(|flag| flag.value.as_deref() == Some("true")) {
                return Err(AccessError::NoVerifier);
            }
            return Ok(Access { identity, ..Access::default() });
        }

        let principal = identity.principal(self.credentials.is_some());
        if has_peers && principal.is_none() {
            return Err(AccessError::NoPeerCredential);
        }

        let verifiers = Verifiers::read(self.credentials.as_deref(), self.jwt_keys.as_deref())?;
        let credentials = verifiers.credentials.clone();
        let required = RequiredAuthentication::from_flags(self);
        // With `--allow-plaintext`, other masters may not have certificates yet.
        let requires_tls = acceptor.is_some() && !self.allow_plaintext;
        let authenticator =
            Authenticator::new(verifiers, principal, move |path| required.realm(path))
                .requiring_master_certificate(requires_tls);
        Ok(Access { authenticator: Some(authenticator), acceptor, identity, credentials })
    }

    /// Reads the key of the secret store. A master without its key must still lead, so a failure is
    /// only logged.
    pub(crate) fn read_secrets_key(&self, enrolled: Option<&Directory>) -> Option<MasterKey> {
        let path = self.secrets_key.clone().or_else(|| enrolled.map(Directory::ca_key_path))?;
        let key = MasterKey::read(&path);
        if let Err(error) = &key {
            tracing::error!(error = %chain(error), "this master runs without a secrets key");
        }
        key.ok()
    }

    /// Returns the flags that are set, for GET_FLAGS.
    pub(crate) fn flag_values(&self) -> impl Iterator<Item = v1::Flag> {
        let format_bool = |flag: Option<bool>| flag.map(|is_on| is_on.to_string());
        let values = [
            ("credentials", self.credentials.as_ref().map(|path| path.display().to_string())),
            ("jwt_keys", self.jwt_keys.as_ref().map(|path| path.display().to_string())),
            ("secrets_key", self.secrets_key.as_ref().map(|path| path.display().to_string())),
            ("acls", self.acls.as_ref().map(ToString::to_string)),
            ("allow_plaintext", self.allow_plaintext.then(|| "true".to_owned())),
            ("allow_v0", self.allow_v0.then(|| "true".to_owned())),
            ("authenticate_http_readonly", format_bool(self.authenticate_http_readonly)),
            ("authenticate_http_readwrite", format_bool(self.authenticate_http_readwrite)),
            ("authenticate_http_frameworks", format_bool(self.authenticate_http_frameworks)),
            ("authenticate_agents", format_bool(self.authenticate_agents)),
        ];

        let flag = |(name, value): (&str, Option<String>)| {
            Some(v1::Flag { name: name.to_owned(), value: Some(value?) })
        };
        values.into_iter().chain(self.web.flag_values()).filter_map(flag)
    }
}

/// Records for each authentication realm whether callers must authenticate. The realms are those of
/// Mesos, plus realms for agents and masters.
#[derive(Debug, Clone, Copy)]
struct RequiredAuthentication {
    readonly: bool,
    readwrite: bool,
    frameworks: bool,
    agents: bool,
    masters: bool,
}

impl RequiredAuthentication {
    fn from_flags(flags: &AccessFlags) -> Self {
        let default = flags.requires_authentication();
        Self {
            readonly: flags.authenticate_http_readonly.unwrap_or(default),
            readwrite: flags.authenticate_http_readwrite.unwrap_or(default),
            frameworks: flags.authenticate_http_frameworks.unwrap_or(default),
            agents: flags.authenticate_agents.unwrap_or(default),
            masters: default,
        }
    }

    /// Returns the realm of a path. Unknown paths belong to the read-write realm.
    fn realm(self, path: &str) -> Realm {
        if path == HEALTH_CHECK {
            return Realm::Open;
        }
        // These requests contain a token or a signature.
        if matches!(path, JOIN_PATH | RENEW_PATH | LEAVE_PATH | MOVE_PATH | CI_PATH) {
            return Realm::CheckedByHandler;
        }

        let service = path
            .strip_prefix('/')
            .and_then(|path| path.split_once('/'))
            .map(|(service, _)| service);
        let (name, is_closed) = match service {
            Some("mezzo.replicated_log.v1.ReplicatedLog") if self.masters => return Realm::Peers,
            // Authentication of masters is disabled, so the raft service needs no credentials. The
            // `local_callers` module still restricts which local users may call it.
            Some("mezzo.replicated_log.v1.ReplicatedLog") => return Realm::Open,
            Some("mezzo.internal.v1.AgentLink" | "mezzo.internal.v1.Names") => {
                ("mezzo-master-agent", self.agents)
            }
            Some("mezzo.v1.scheduler.Scheduler" | "mezzo.v1.master.Images") => {
                ("mesos-master-scheduler", self.frameworks)
            }
            _ if is_under(endpoint(path), API_PATH) => {
                ("mezzo-web", self.readonly || self.readwrite)
            }
            // The files of the web interface hold no data, and include the login form.
            _ if path == "/" || is_under(path, "/ui") => return Realm::Open,
            _ => match endpoint(path.trim_end_matches('/')) {
                "/health" | "/version" | "/redirect" => return Realm::Open,
                // Every kind of client follows the leader.
                NEXT_LEADER_PATH => {
                    ("mesos-master-readonly", self.agents && self.frameworks && self.readwrite)
                }
                STATE_PATH | STATE_GRPC_PATH => ("mesos-master-scheduler", self.frameworks),
                SECRETS_PATH | SECRETS_GRPC_PATH => {
                    ("mesos-master-readwrite", self.readwrite || self.frameworks)
                }
                path if is_under(path, "/api/v1/scheduler") => {
                    ("mesos-master-scheduler", self.frameworks)
                }
                "/state" | "/state-summary" | "/slaves" | "/frameworks" | "/tasks" | "/roles"
                | "/flags" | "/metrics" | "/metrics/snapshot" | "/metrics/targets" => {
                    ("mesos-master-readonly", self.readonly)
                }
                path if is_under(path, "/files") => ("mesos-master-readonly", self.readonly),
                _ => ("mesos-master-readwrite", self.readwrite),
            },
        };

        if is_closed { Realm::Closed(name) } else { Realm::Open }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::Flags;

    fn flags(arguments: &[&str]) -> AccessFlags {
        Flags::from_args(arguments).access
    }

    #[test]
    fn every_path_has_its_realm() {
        let required = RequiredAuthentication::from_flags(&AccessFlags::default());
        let readonly = Realm::Closed("mesos-master-readonly");
        let readwrite = Realm::Closed("mesos-master-readwrite");
        let scheduler = Realm::Closed("mesos-master-scheduler");
        for (path, realm) in [
            ("/health", Realm::Open),
            ("/next-leader", readonly),
            ("/master/health/", Realm::Open),
            ("/master/state", readonly),
            ("/files/read", readonly),
            ("/filesystem", readwrite),
            ("/api/v1", readwrite),
            ("/api/v1/scheduler", scheduler),
            ("/master/api/v1/scheduler/", scheduler),
            ("/api/v1/schedulers", readwrite),
            ("/quota/a", readwrite),
            ("//state", readwrite),
            ("/", Realm::Open),
            ("/ui/tasks", Realm::Open),
            ("/uix", readwrite),
            ("/ui/api/socket", Realm::Closed("mezzo-web")),
            ("", readwrite),
            ("/mezzo.v1.scheduler.Scheduler/Connect", scheduler),
            ("/mezzo.v1.master.Operator/Invoke", readwrite),
            ("/mezzo.v1.master.Masters/Add", readwrite),
            ("/grpc.health.v1.Health/Check", Realm::Open),
            ("/grpc.health.v1.Health/Watch", readwrite),
            ("/mezzo.internal.v1.AgentLink/Connect", Realm::Closed("mezzo-master-agent")),
            ("/mezzo.replicated_log.v1.ReplicatedLog/Messages", Realm::Peers),
        ] {
            assert_eq!(required.realm(path), realm, "{path}");
        }

        let open = RequiredAuthentication::from_flags(&flags(&["--authenticate_frameworks=false"]));
        assert_eq!(open.realm("/api/v1/scheduler"), Realm::Open);
        assert_eq!(open.realm("/api/v1"), readwrite);
    }

    #[test]
    fn accepts_acls_as_json_or_file() {
        let json = r#"{"permissive":false}"#;
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), json).expect("written");
        for text in [json, &format!("file://{}", file.path().display())] {
            let values = Vec::from_iter(flags(&["--acls", text]).flag_values());
            assert_eq!((values[0].name.as_str(), values[0].value.as_deref()), ("acls", Some(json)));
        }
        assert!(acls_flag("/none").expect_err("no file").contains("cannot read the file '/none'"));
    }

    #[test]
    fn is_closed_requires_authentication_for_all_writes() {
        let no_identity = IdentityFlags::default();
        let closed = |arguments: &[&str]| flags(arguments).authenticates_all_writes(&no_identity);
        assert!(!closed(&[]));
        assert!(closed(&["--credentials=f"]));
        assert!(closed(&["--credentials=f", "--authenticate-http-readonly=false"]));
        for open in ["http-readwrite", "http-frameworks", "agents"] {
            assert!(
                !closed(&["--credentials=f", &format!("--authenticate-{open}=false")]),
                "{open}"
            );
        }

        let tls = IdentityFlags { tls_ca: Some("f".into()), ..IdentityFlags::default() };
        assert!(flags(&[]).authenticates_all_writes(&tls));
        assert!(!flags(&["--allow-plaintext"]).authenticates_all_writes(&tls));
        let others = ["--authenticate-http-readwrite", "--authenticate-agents"];
        let others = [&others[..], &["--authenticate-frameworks", "--allow-plaintext"]].concat();
        assert!(!flags(&others).authenticates_all_writes(&tls), "masters are not authenticated");
        assert!(flags(&["--allow-plaintext", "--credentials=f"]).authenticates_all_writes(&tls));
    }

    #[test]
    fn rejects_inconsistent_flags() {
        let no_identity = IdentityFlags::default();
        let error_for = |arguments: &[&str], has_peers| {
            let access = flags(arguments).access(&no_identity, has_peers);
            access.map(drop).expect_err("refused").to_string()
        };
        assert!(error_for(&["--authenticate_agents"], false).contains("set --credentials"));
        assert!(error_for(&["--allow-plaintext"], false).contains("set --tls-ca"));
        assert!(error_for(&["--credentials=f"], true).contains("must authenticate to each other"));
        assert!(error_for(&["--credentials=/none"], false).contains("cannot read"));
        assert!(flags(&["--authenticate_agents=false"]).access(&no_identity, true).is_ok());
    }
}
