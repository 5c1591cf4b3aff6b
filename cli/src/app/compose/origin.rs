//! Finds out from which repository a Compose file comes.

use std::path::Path;

use mezzo_apps_model::project::Origin;
use tokio::process::Command;

/// Returns `None` if the directory is in a repository that Git cannot read.
pub(super) async fn of(directory: &Path) -> Option<Origin> {
    let directory = directory.canonicalize().ok()?;
    let origin = Origin { directory: directory.display().to_string(), ..Origin::default() };
    if !directory.ancestors().any(|parent| parent.join(".git").exists()) {
        return Some(origin);
    }

    let (place, remote, root_commit) = tokio::join!(
        git(&directory, &["rev-parse", "--is-shallow-repository", "--show-prefix"]),
        git(&directory, &["config", "remote.origin.url"]),
        git(&directory, &["rev-list", "--first-parent", "--max-parents=0", "HEAD"]),
    );
    let place = place?;
    let (is_shallow, path) = place.split_once('\n').unwrap_or((&place, ""));

    Some(Origin {
        remote: remote.as_deref().and_then(host_and_path),
        root_commit: if is_shallow == "true" { None } else { root_commit },
        path: path.trim_end_matches('/').to_owned(),
        ..origin
    })
}

async fn git(directory: &Path, arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").current_dir(directory).args(arguments).output().await.ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
}

/// Returns the part of a remote's URL that HTTPS and SSH share, which has no credentials. Returns
/// `None` for a local path.
fn host_and_path(url: &str) -> Option<String> {
    let (authority, path) = match url.split_once("://") {
        Some((_, rest)) => rest.split_once('/')?,
        None => url.split_once(':').filter(|(host, _)| host.len() > 1 && !host.contains('/'))?,
    };
    let host = authority.rsplit('@').next()?.split(':').next().filter(|host| !host.is_empty())?;
    let path = path.split('?').next()?.trim_matches('/').trim_end_matches(".git");
    Some(format!("{host}/{path}").to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_urls_of_a_repository_agree_and_lose_their_credentials() {
        for url in [
            "git@example.org:Ann/shop.git",
            "ssh://git@example.org:2222/ann/shop",
            "https://ci:token@example.org/ann/shop.git/",
            "https://example.org/ann/shop?token=secret",
        ] {
            assert_eq!(host_and_path(url).as_deref(), Some("example.org/ann/shop"), "{url}");
        }
        for local in ["/srv/shop.git", "../a:b", "file:///srv/shop.git", r"C:\shop"] {
            assert_eq!(host_and_path(local), None, "{local}");
        }
    }
}
