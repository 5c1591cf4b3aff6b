//! The entries of the top-level key `networks`. Each network becomes a segment of the cluster
//! network.
//!
//! The segment has Docker's name of the network, such as `PROJECT_default`, and belongs to the
//! service's role. `--group` takes the place of the project's name. Each file decides on `internal`
//! for its own services, so an external network must repeat that key.
//!
//! The drivers `bridge` and `overlay` both span the machines, and other drivers are refused. So are
//! the options that ask for a protection: `encrypted`, `enable_icc: false`, `enable_ip_masquerade:
//! false` and `host_binding_ipv4`.

use mezzo_apps_model::is_segment_name;
use mezzo_types::SEGMENT_BYTES_MAX;

use crate::content::external_and_name;
use crate::node::YamlNode;
use crate::project::ComposeProject;

#[derive(Default)]
pub(crate) struct ProjectNetwork {
    is_external: bool,
    name: Option<String>,
    pub is_internal: bool,
}

impl ProjectNetwork {
    /// `is_copy` is true with `--group`, which makes a copy of the project, such as staging.
    pub fn read(node: YamlNode<'_>, is_copy: bool) -> ProjectNetwork {
        // The cluster network does the work of these drivers.
        if !matches!(node.get("driver").text().as_deref(), None | Some("bridge" | "overlay")) {
            node.refuse(&["driver"], "use bridge or overlay, or `network_mode: host`");
        }
        check_driver_options(&node.get("driver_opts"));

        // Services use names, so the addresses make no difference to them.
        for key in ["attachable", "enable_ipv4", "enable_ipv6", "ipam", "labels"] {
            node.get(key);
        }

        let (is_external, name) = external_and_name(&node);
        let mut name = name.filter(|name| !name.is_empty());
        // A copy must not join the networks of the original.
        if is_copy && !is_external && name.is_some() {
            name = None;
            node.get("name")
                .warn("is ignored with --group; use `external: true` to share the network");
        }
        if let Some(name) = name.as_ref().filter(|name| !is_segment_name(name)) {
            node.error(format!(
                "the name '{name}' must have at most {SEGMENT_BYTES_MAX} letters, digits, '_', '.' \
                 or '-'"
            ));
        }
        ProjectNetwork { is_external, name, is_internal: node.get("internal").is_true() }
    }

    /// Returns Docker's name of the network, by which other projects can join it.
    pub fn segment(&self, key: &str, project: &ComposeProject<'_>) -> String {
        match &self.name {
            Some(name) => name.clone(),
            None if self.is_external => key.to_owned(),
            None => format!("{}_{key}", project.name),
        }
    }
}

/// Refuses the options that ask for a protection. The other options tune Docker's bridge.
fn check_driver_options(options: &YamlNode<'_>) {
    for (key, option) in options.entries() {
        let is_off = || matches!(option.text().as_deref(), Some("false" | "0"));
        let remedy = match key.trim_start_matches("com.docker.network.bridge.") {
            "encrypted" if !is_off() => {
                "use TLS between the services, or a VPN between the machines"
            }
            "enable_icc" if is_off() => "give each service its own network",
            "enable_ip_masquerade" if is_off() => "use `internal: true`",
            "host_binding_ipv4" if option.value != "0.0.0.0" => {
                "name the address in each entry of `ports`"
            }
            _ => continue,
        };
        option.error(format!("cannot be enforced; {remedy}"));
    }
}
