//! Resolves the secrets of tasks, which are given by value or as a reference into `--secrets`.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use mezzo_access::plugin_socket;
use mezzo_plugins::{Monitor, ResolveError, Resolver};
use mezzo_proto::plugin::v1::ResolveRequest;
use mezzo_proto::v1;
use mezzo_proto::v1::secret::Type;
use mezzo_types::SECRET_BYTES_MAX;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// Maximum size of one secret in bytes.
pub(crate) const MAX_BYTES: u64 = SECRET_BYTES_MAX as u64;
/// Subdirectory of `--secrets` with the secrets that every task may read. `ROLES_DIR` names the
/// subdirectory with the secrets of each role.
const SHARED_DIR: &str = "all";
const ROLES_DIR: &str = "roles";

/// Failure to resolve a secret. Messages never contain the secret's value.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error("the secret has neither a value nor a reference")]
    Empty,
    #[error(
        "the secret's value was lost because the agent restarted before the task started; launch the task again"
    )]
    ValueLost,
    #[error(
        "role '{role}' has no secret '{name}', and this agent was started without --secrets; store \
         the secret with `mezzo secret set NAME --role '{role}'`"
    )]
    NoStore { name: String, role: String },
    #[error(
        "could not read secret '{name}' from the agent's --secrets directory (the agent looks in the \
         subdirectory for role '{role}' and in the subdirectory all/)"
    )]
    Read {
        name: String,
        role: String,
        #[source]
        source: io::Error,
    },
    #[error("could not resolve secret '{name}'")]
    Resolver {
        name: String,
        #[source]
        source: ResolveError,
    },
    #[error("secret '{name}' is larger than {MAX_BYTES} bytes")]
    LargeSecret { name: String },
    #[error("the secret's value has {bytes} bytes; the limit is {MAX_BYTES} bytes")]
    LargeValue { bytes: usize },
    #[error("the launch was cancelled")]
    Cancelled,
}

/// The place where the agent looks up the secrets that tasks refer to by name (`--secrets`).
#[derive(Clone, Debug, Default)]
pub enum Secrets {
    #[default]
    Disabled,
    /// A directory with the subdirectories `all/` and `roles/ROLE/`. Each secret in them is a file,
    /// or a directory with one file per key. A `/` in a role name becomes a space in `ROLE`; role
    /// names cannot contain spaces.
    Directory(PathBuf),
    /// A resolver plugin.
    Resolver(Resolver),
}

/// The framework and role that request a secret.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Recipient<'a> {
    pub(crate) framework: &'a v1::FrameworkInfo,
    /// The role that the task's resources are allocated to.
    pub(crate) role: &'a str,
}

impl Secrets {
    /// Opens the source of secrets that `--secrets` names: a directory, or the socket of a resolver
    /// plugin. For a plugin, this must be called within a tokio runtime.
    pub fn new(path: Option<&Path>, monitor: &Monitor) -> Self {
        let Some(path) = path else { return Secrets::Disabled };
        if let Some(socket) = plugin_socket(path) {
            return Secrets::Resolver(Resolver::new(&socket, monitor));
        }
        if fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & 0o077 != 0) {
            tracing::warn!(path = %path.display(), "other users can access the --secrets directory; run chmod 700 on it");
        }
        Secrets::Directory(path.to_owned())
    }

    /// Returns whether secrets come from a resolver plugin, which may take a long time to answer.
    pub(crate) fn may_be_slow(&self) -> bool {
        matches!(self, Secrets::Resolver(_))
    }

    /// Returns the secret's value. Blocks on a file or a plugin, so do not call it on a runtime
    /// worker thread. Fails as soon as `cancellation` is cancelled, even while it waits for a
    /// plugin.
    pub(crate) fn resolve(
        &self,
        secret: &v1::Secret,
        recipient: Recipient<'_>,
        cancellation: &CancellationToken,
    ) -> Result<Vec<u8>, SecretError> {
        if cancellation.is_cancelled() {
            return Err(SecretError::Cancelled);
        }
        match (secret.r#type(), &secret.value, &secret.reference) {
            (Type::Value, Some(value), _) if value.data.len() as u64 > MAX_BYTES => {
                Err(SecretError::LargeValue { bytes: value.data.len() })
            }
            (Type::Value, Some(value), _) => Ok(value.data.to_vec()),
            (Type::Value, None, _) => Err(SecretError::ValueLost),
            (Type::Reference, _, Some(reference)) => {
                self.look_up(reference, recipient, cancellation)
            }
            _ => Err(SecretError::Empty),
        }
    }

    fn look_up(
        &self,
        reference: &v1::secret::Reference,
        recipient: Recipient<'_>,
        cancellation: &CancellationToken,
    ) -> Result<Vec<u8>, SecretError> {
        let role = recipient.role;
        let name = match &reference.key {
            Some(key) => format!("{}/{key}", reference.name),
            None => reference.name.clone(),
        };

        let value = match self {
            Secrets::Disabled => return Err(SecretError::NoStore { name, role: role.to_owned() }),
            Secrets::Directory(directory) => read(directory, &name, role).map_err(|source| {
                SecretError::Read { name: name.clone(), role: role.to_owned(), source }
            }),
            Secrets::Resolver(resolver) => Handle::current()
                .block_on(
                    cancellation
                        .run_until_cancelled(query_resolver(resolver, reference, recipient)),
                )
                .ok_or(SecretError::Cancelled)?
                .map_err(|source| SecretError::Resolver { name: name.clone(), source }),
        }?;

        if value.len() as u64 > MAX_BYTES {
            return Err(SecretError::LargeSecret { name });
        }
        Ok(value)
    }
}

fn read(directory: &Path, name: &str, role: &str) -> io::Result<Vec<u8>> {
    // Marathon's users write names with a leading slash.
    let name = name.strip_prefix('/').unwrap_or(name);
    let role_dir = directory.join(ROLES_DIR).join(role.replace('/', " "));
    match read_beneath(&role_dir, Path::new(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            read_beneath(&directory.join(SHARED_DIR), Path::new(name))
        }
        result => result,
    }
}

async fn query_resolver(
    resolver: &Resolver,
    reference: &v1::secret::Reference,
    recipient: Recipient<'_>,
) -> Result<Vec<u8>, ResolveError> {
    let Recipient { framework, role } = recipient;
    let request = ResolveRequest {
        name: reference.name.clone(),
        key: reference.key().to_owned(),
        role: role.to_owned(),
        framework_id: framework.id.as_ref().map(|id| id.value.clone()).unwrap_or_default(),
        principal: framework.principal().to_owned(),
    };
    Ok(resolver.resolve(request).await?.to_vec())
}

/// Reads a secret without leaving `directory`. The name comes from the framework and is untrusted.
fn read_beneath(directory: &Path, name: &Path) -> io::Result<Vec<u8>> {
    let how = OpenHow::new()
        .flags(OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    let file = File::from(openat2(File::open(directory)?, name, how)?);
    if !file.metadata()?.is_file() {
        return Err(io::Error::other(
            "the secret is not a regular file; set or correct `key` in the secret's reference",
        ));
    }

    let mut data = Vec::new();
    file.take(MAX_BYTES + 1).read_to_end(&mut data)?;
    Ok(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret_reference(name: &str, key: Option<&str>) -> v1::Secret {
        let reference = v1::secret::Reference { name: name.into(), key: key.map(str::to_owned) };
        let kind = Some(Type::Reference as i32);
        v1::Secret { r#type: kind, reference: Some(reference), value: None }
    }

    #[test]
    fn resolves_secrets_only_from_own_role_and_shared_directory() {
        let temp_dir = tempfile::tempdir().expect("a directory");
        let store = temp_dir.path().join("kept");
        for directory in ["all/db", "roles/web front", "roles/ops"] {
            fs::create_dir_all(store.join(directory)).expect("a directory");
        }
        fs::write(store.join("all/token"), "t").expect("written");
        fs::write(store.join("all/db/password"), "p").expect("written");
        fs::write(store.join("roles/web front/token"), "w").expect("written");
        fs::write(store.join("roles/ops/key"), "k").expect("written");
        fs::write(temp_dir.path().join("other"), "o").expect("written");
        std::os::unix::fs::symlink("../../other", store.join("all/link")).expect("a link");

        let secrets = Secrets::new(Some(&store), &Monitor::default());
        let framework = v1::FrameworkInfo::default();
        let recipient = |role| Recipient { framework: &framework, role };
        let cancellation = CancellationToken::new();
        let get = |name, key| {
            secrets.resolve(&secret_reference(name, key), recipient("web/front"), &cancellation)
        };

        assert_eq!(get("token", None).expect("the role's secret should resolve"), b"w");
        let shared =
            secrets.resolve(&secret_reference("token", None), recipient("*"), &cancellation);
        assert_eq!(shared.expect("the shared secret should resolve"), b"t");
        assert_eq!(get("/db", Some("password")).expect("the secret should resolve"), b"p");

        for (name, key) in [
            ("../../other", None),
            ("link", None),
            ("/etc/passwd", None),
            ("db", None),
            ("db", Some("../../../other")),
            ("none", None),
            ("key", None),
            ("../ops/key", None),
            ("../roles/ops/key", None),
        ] {
            get(name, key).expect_err(name);
        }

        let error = Secrets::default()
            .resolve(&secret_reference("token", None), recipient("*"), &cancellation)
            .expect_err("no store");
        assert!(error.to_string().contains("has no secret 'token'"), "{error}");

        let without_value =
            v1::Secret { r#type: Some(Type::Value as i32), ..v1::Secret::default() };
        let result = secrets.resolve(&without_value, recipient("*"), &cancellation);
        assert!(matches!(result, Err(SecretError::ValueLost)));
    }

    #[test]
    fn cancelled_launch_looks_up_no_secret() {
        let framework = v1::FrameworkInfo::default();
        let recipient = Recipient { framework: &framework, role: "*" };
        let cancellation = CancellationToken::new();
        cancellation.cancel();
        let secrets = Secrets::Directory("/nonexistent".into());
        let result = secrets.resolve(&secret_reference("token", None), recipient, &cancellation);
        assert!(matches!(result, Err(SecretError::Cancelled)), "{result:?}");
    }

    #[test]
    fn oversized_value_error_gives_size_and_limit() {
        let value = v1::secret::Value { data: vec![b'x'; MAX_BYTES as usize + 1].into() };
        let secret =
            v1::Secret { r#type: Some(Type::Value as i32), value: Some(value), reference: None };
        let framework = v1::FrameworkInfo::default();
        let recipient = Recipient { framework: &framework, role: "*" };

        let error = Secrets::default()
            .resolve(&secret, recipient, &CancellationToken::new())
            .expect_err("too large");
        assert_eq!(
            error.to_string(),
            "the secret's value has 131073 bytes; the limit is 131072 bytes"
        );
    }
}
