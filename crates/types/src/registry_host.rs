//! The host of an image registry, on which agents and the masters' logins must agree.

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
