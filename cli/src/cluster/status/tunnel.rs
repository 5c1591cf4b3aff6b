//! Reports the faults that agents have found in the tunnel between their machines.

use mezzo_sdk::Master;
use mezzo_sdk::v1::master::GetNetworkRequest;

use crate::cluster::broken_paths::BrokenPaths;
use crate::output::findings::{Check, Finding};

const CHECK: Check = Check("tunnel");

pub(super) async fn findings(master: &Master) -> Vec<Finding> {
    let request = GetNetworkRequest { names: Vec::new(), details: true };
    let network = match master.cluster_network(request).await {
        Ok(network) => network,
        Err(error) => return vec![CHECK.skipped(error.to_string())],
    };

    let groups = BrokenPaths::of(&network).into_iter();
    groups.map(|paths| CHECK.error(paths.message(), paths.remedy)).collect()
}
