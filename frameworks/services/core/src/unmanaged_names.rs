//! Keeps the services that are newer than the masters' backup reachable for their running clients.

use std::collections::BTreeMap;
use std::net::IpAddr;

use mezzo_proto::v1::TaskStatus;

use crate::context::Context;
use crate::ids::OwnerId;
use crate::stray_labels::add_stray_labels;
use crate::{Effect, Package};

/// The published DNS names of the services without a record.
#[derive(Default)]
pub(crate) struct UnmanagedNames {
    /// The addresses by service and name.
    published: BTreeMap<String, BTreeMap<String, IpAddr>>,
    /// The built-in packages, parsed at the first use.
    packages: Option<Vec<Package>>,
}

impl UnmanagedNames {
    /// Follows the tasks of a service without a readable record.
    pub(crate) fn publish(&mut self, service: &str, cx: &mut Context) {
        let old = self.published.remove(service).unwrap_or_default();
        let names = if cx.unmanaged().has(service) { self.derive(service, cx) } else { [].into() };

        cx.effects.extend(Effect::name_changes(&old, &names));
        if !names.is_empty() {
            self.published.insert(service.to_owned(), names);
        }
    }

    fn derive(&mut self, service: &str, cx: &Context) -> BTreeMap<String, IpAddr> {
        // The service's package is unknown, so a leader gets the label of each package that has a
        // node type of this name.
        let packages = self.packages.get_or_insert_with(|| {
            cx.config.packages.values().cloned().flat_map(Package::try_from).collect()
        });
        let leader_labels = Vec::from_iter(packages.iter().flat_map(Package::leader_labels));

        let mut labels = BTreeMap::new();
        let owner = OwnerId::Unmanaged(service.to_owned());
        add_stray_labels(&mut labels, &cx.engine, &owner, address_of, &leader_labels);
        labels.into_iter().map(|(label, ip)| (format!("{label}.{service}"), ip)).collect()
    }
}

/// Returns the address of the task's machine, whose network a node shares.
fn address_of(status: &TaskStatus) -> Option<IpAddr> {
    let network = status.container_status.as_ref()?.network_infos.first()?;
    network.ip_addresses.first()?.ip_address().parse().ok()
}
