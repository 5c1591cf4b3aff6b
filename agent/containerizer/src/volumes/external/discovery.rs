//! Finds a plugin's socket in the places that Docker searches.

use std::io;
use std::path::{Path, PathBuf};

use serde::Deserialize;

const SOCKETS: &str = "run/docker/plugins";
const SPECS: [&str; 2] = ["etc/docker/plugins", "usr/lib/docker/plugins"];

/// Failure to find a plugin.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DiscoveryError {
    #[error(
        "neither /{SOCKETS}/{0}.sock nor /etc/docker/plugins/{0}.spec exists on the agent; start the plugin"
    )]
    Missing(String),
    #[error("could not read {0}")]
    Read(PathBuf, #[source] io::Error),
    #[error("{0} must name a unix:// socket, because tasks could call a plugin on a TCP port")]
    NotUnix(PathBuf),
}

#[derive(Deserialize)]
struct JsonSpec {
    #[serde(rename = "Addr", alias = "addr")]
    address: String,
}

/// Returns the socket of `driver`. `root` is the root directory, except in tests.
pub(super) async fn find_socket(root: &Path, driver: &str) -> Result<PathBuf, DiscoveryError> {
    let candidates = |directory: &str, extension: &str| {
        let file = format!("{driver}.{extension}");
        [root.join(directory).join(&file), root.join(directory).join(driver).join(&file)]
    };

    for path in candidates(SOCKETS, "sock") {
        if tokio::fs::metadata(&path).await.is_ok() {
            return Ok(path);
        }
    }

    for directory in SPECS {
        for path in [candidates(directory, "spec"), candidates(directory, "json")].concat() {
            let address = match read_address(&path).await {
                Ok(address) => address,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(DiscoveryError::Read(path, error)),
            };
            let socket = address.trim().strip_prefix("unix://");
            return socket.map(PathBuf::from).ok_or(DiscoveryError::NotUnix(path));
        }
    }

    Err(DiscoveryError::Missing(driver.to_owned()))
}

async fn read_address(spec: &Path) -> io::Result<String> {
    let text = tokio::fs::read_to_string(spec).await?;
    if spec.extension().is_some_and(|extension| extension == "json") {
        return Ok(serde_json::from_str::<JsonSpec>(&text)?.address);
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn prefers_sockets_to_specs_and_refuses_tcp() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let add = async |path: &str, content: &str| {
            std::fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            std::fs::write(root.join(path), content).unwrap();
            find_socket(root, "a").await
        };

        assert!(matches!(find_socket(root, "a").await, Err(DiscoveryError::Missing(_))));
        let tcp = add("usr/lib/docker/plugins/a.spec", "tcp://localhost:1").await;
        assert!(matches!(tcp, Err(DiscoveryError::NotUnix(_))));
        let json = add("etc/docker/plugins/a.json", r#"{"Name": "a", "Addr": "unix:///j"}"#).await;
        assert_eq!(json.unwrap(), Path::new("/j"));
        assert_eq!(add("etc/docker/plugins/a.spec", "unix:///s\n").await.unwrap(), Path::new("/s"));
        let socket = "run/docker/plugins/a/a.sock";
        assert_eq!(add(socket, "").await.unwrap(), root.join(socket));
    }
}
