//! The host of an image registry, on which agents and the masters' logins must agree.

use mezzo_proto::v1::container_status::ResolvedImage;

/// The normalized host of Docker Hub.
pub const DOCKER_HUB: &str = "docker.io";

/// Splits an image's name into the registry's `HOST[:PORT]`, if the name has a host, and the rest.
pub fn split_registry_host(image: &str) -> (Option<&str>, &str) {
    match image.split_once('/') {
        Some((host, rest)) if host.contains(['.', ':']) || host == "localhost" => {
            (Some(host), rest)
        }
        _ => (None, image),
    }
}

/// Converts a host to lowercase, and the aliases of Docker Hub to [`DOCKER_HUB`].
pub fn normalize_registry_host(host: &str) -> String {
    let host = host.to_ascii_lowercase();
    match host.as_str() {
        "index.docker.io" | "registry-1.docker.io" => DOCKER_HUB.to_owned(),
        _ => host,
    }
}

/// Returns whether `text` is `sha256:` and 64 lowercase hexadecimal digits.
pub fn is_image_digest(text: &str) -> bool {
    let Some(hex) = text.strip_prefix("sha256:") else { return false };
    hex.len() == 64 && hex.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

/// Returns the digest in a task's status if the image came from a registry, so that any agent can
/// pull it by that digest. Agents report such an image with the registry's host.
pub fn registry_digest(image: &ResolvedImage) -> Option<&str> {
    let name = image.name().strip_prefix("docker://").unwrap_or(image.name());
    let (host, _) = split_registry_host(name);

    // `oci:/srv/app` and `appc://app` begin with a scheme instead of a host.
    if host?.ends_with(':') {
        return None;
    }
    image.digest.as_deref()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_images_from_registries_have_a_registry_digest() {
        let has_digest = |name: &str| {
            let image = ResolvedImage { name: Some(name.into()), digest: Some("sha256:a".into()) };
            registry_digest(&image).is_some()
        };

        for name in ["docker.io/library/app:1", "localhost/app:1", "docker://oci:5000/app:1"] {
            assert!(has_digest(name), "{name}");
        }
        for name in ["app:1", "team/app:1", "oci:/srv/app:1", "appc://example.org/app"] {
            assert!(!has_digest(name), "{name}");
        }
    }
}
