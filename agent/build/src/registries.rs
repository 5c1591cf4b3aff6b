//! Translates the agent's settings for registries, and the role's logins, into Buildah's files.
//!
//! A name without a host means the agent's `--docker-registry` if that is a URL, and otherwise
//! Docker Hub. The role's logins apply, but not the agent's `--docker-config`. Of `hosts.toml`,
//! mirrors, plain HTTP, `ca` and `skip_verify` apply, unless a server's API is not below `/v2`.
//! `_default` applies only to Docker Hub and `--docker-registry`.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use mezzo_builds::{BuilderSettings, RegistryServer};
use serde::{Deserialize, Serialize};

/// The part of a Docker configuration file that has no effect beyond a login.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Logins {
    auths: BTreeMap<String, Login>,
}

/// Buildah reads the user and the password only from `auth`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Login {
    auth: String,
    identitytoken: String,
    #[serde(skip_serializing)]
    username: String,
    #[serde(skip_serializing)]
    password: String,
}

/// Writes `registries.conf` and `certs.d` into `directory`.
pub fn write_settings(settings: &BuilderSettings, directory: &Path) -> io::Result<()> {
    for registry in &settings.registries {
        for server in registry.mirrors.iter().chain([&registry.server]) {
            if !server.certificates.is_empty() {
                let host_dir = directory.join("certs.d").join(&server.host);
                fs::create_dir_all(&host_dir)?;
                fs::write(host_dir.join("ca.crt"), &server.certificates)?;
            }
        }
    }

    fs::write(directory.join("registries.conf"), registries_conf(settings))
}

fn registries_conf(settings: &BuilderSettings) -> String {
    let location = |server: &RegistryServer| {
        let RegistryServer { host, path, is_insecure, .. } = server;
        format!("location = \"{host}{path}\"\ninsecure = {is_insecure}\n")
    };

    let mut text = format!("unqualified-search-registries = [\"{}\"]\n", settings.default_registry);
    for registry in &settings.registries {
        text += &format!("[[registry]]\nprefix = \"{}\"\n", registry.host);
        text += &location(&registry.server);

        for mirror in &registry.mirrors {
            let references = if mirror.resolves_tags { "all" } else { "digest-only" };
            text += &format!("[[registry.mirror]]\npull-from-mirror = \"{references}\"\n");
            text += &location(mirror);
        }
    }
    text
}

/// Merges the Docker configuration files in `directory`, which need not exist, into one file.
pub fn merge_logins(directory: &Path) -> io::Result<Vec<u8>> {
    let mut merged = Logins::default();

    for entry in fs::read_dir(directory).into_iter().flatten() {
        // The error of the parser could quote a password.
        let Ok(logins) = serde_json::from_slice::<Logins>(&fs::read(entry?.path())?) else {
            println!("warning: skipped an invalid registry login; repeat `mezzo secret login`");
            continue;
        };
        merged.auths.extend(logins.auths);
    }

    for login in merged.auths.values_mut() {
        if login.auth.is_empty() {
            login.auth = BASE64_STANDARD.encode(format!("{}:{}", login.username, login.password));
        }
    }
    Ok(serde_json::to_vec(&merged)?)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn logins_are_merged_without_credential_helpers() {
        let directory = tempfile::tempdir().unwrap();
        let files = [
            json!({"auths": {"a.org": {"username": "ann", "password": "x"}}}),
            json!({"auths": {"b.org": {"auth": "Yjp5"}}, "credsStore": "helper"}),
            json!("invalid"),
        ];
        for (index, file) in files.iter().enumerate() {
            fs::write(directory.path().join(index.to_string()), file.to_string()).unwrap();
        }

        let merged = merge_logins(directory.path()).unwrap();

        let expected = json!({"auths": {
            "a.org": {"auth": "YW5uOng=", "identitytoken": ""},
            "b.org": {"auth": "Yjp5", "identitytoken": ""},
        }});
        assert_eq!(serde_json::from_slice::<Value>(&merged).unwrap(), expected);
    }
}
