//! The stored state: one record for each container, keyed by the container's id. Records are JSON,
//! because they contain the configurations and results of CNI plugins.

use std::collections::HashMap;

use mezzo_store::{Batch, Progress, Store};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::bridge::Lease;
use crate::error::failed_to;
use crate::{Attachment, NetworkError, cni};

/// The column family that the store of [`Networks`](crate::Networks) must have.
pub const FAMILY: &str = "networks";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    pub lease: Option<Lease>,
    /// Stored apart from `lease`, which belongs to the bridge network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_lease: Option<Lease>,
    pub cni: Vec<cni::Endpoint>,
    /// `None` until the namespace is complete.
    pub attachment: Option<Attachment>,
}

#[derive(Clone)]
pub(crate) struct Records(pub Store);

impl Records {
    /// Returns all records. An undecodable record becomes an incomplete record, which recovery
    /// removes.
    pub(crate) fn load(&self) -> Result<HashMap<String, Record>, NetworkError> {
        let mut records = HashMap::new();
        for entry in self.0.scan(FAMILY, b"") {
            let (key, value) = entry?;
            let id = String::from_utf8_lossy(&key).into_owned();
            let record = serde_json::from_slice(&value).unwrap_or_else(|error| {
                tracing::warn!(container = id, %error, "discarding an invalid network record");
                Record::default()
            });
            records.insert(id, record);
        }
        Ok(records)
    }

    /// Returns when the record would survive `kill -9`.
    pub(crate) async fn put(&self, id: &str, record: &Record) -> Result<(), NetworkError> {
        let (sender, written) = oneshot::channel();
        if self.0.write_or_hold(batch(id, record)?, |result| drop(sender.send(result)))?
            == Progress::Held
        {
            written
                .await
                .map_err(std::io::Error::other)
                .map_err(failed_to("wait for the store"))??;
        }
        Ok(())
    }

    /// Returns when the record would survive a power loss.
    pub(crate) async fn put_synced(&self, id: &str, record: &Record) -> Result<(), NetworkError> {
        Ok(self.0.write_synced(batch(id, record)?)?.await?)
    }

    pub(crate) fn delete(&self, id: &str) -> Result<(), NetworkError> {
        Ok(self.0.write(Batch::new().delete(FAMILY, id))?)
    }
}

fn batch(id: &str, record: &Record) -> Result<Batch, NetworkError> {
    let value = serde_json::to_vec(record).map_err(failed_to("encode a network record"))?;
    Ok(Batch::new().put(FAMILY, id, value))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// An upgraded agent must read the records of running containers, so never change this sample.
    #[test]
    fn reads_record_of_first_version() {
        let ports = json!([{"hostPort": 8000, "containerPort": 80, "protocol": "tcp"}]);
        let stored = json!({
            "lease": {"subnets": {"v4": "10.208.0.0/20", "v6": "fd00::/64"}, "number": 2, "ports": ports},
            "cni": [{
                "network": "blue", "interface": "eth0", "supports_check": true,
                "plugins": [{"type": "ptp", "cniVersion": "1.0.0"}], "result": {"ips": []},
            }],
            "attachment": {
                "interfaces": [{
                    "network": "bridge", "addresses": ["10.208.0.2"], "gateway": "10.208.0.1", "ports": ports,
                }],
                "dns": {"nameservers": ["10.208.0.1"], "domain": "a", "search": ["b"], "options": ["ndots:2"]},
                "api": "127.0.0.11:5051",
            },
        });
        assert_eq!(json!(Record::deserialize(&stored).unwrap()), stored);
    }

    #[test]
    fn reads_first_record_of_cluster_network() {
        for clients in [json!("default"), json!("all"), json!({"roles": ["web"]})] {
            let lease = json!({
                "subnets": {"v4": "10.192.0.0/22", "v6": null}, "number": 2, "ports": [],
                "access": {"role": "shop", "clients": clients},
            });
            let stored =
                json!({"lease": null, "cluster_lease": lease, "cni": [], "attachment": null});
            assert_eq!(json!(Record::deserialize(&stored).unwrap()), stored);
        }
    }

    #[test]
    fn reads_first_record_with_segments() {
        let access = json!({
            "role": "shop", "clients": {"roles": ["shop back", "shop "]},
            "segments": ["back"], "is_internal": true,
        });
        let lease = json!({
            "subnets": {"v4": "10.192.0.0/22", "v6": null}, "number": 2, "ports": [],
            "access": access,
        });
        let interface = json!({
            "network": "cluster", "addresses": [], "gateway": null, "ports": [],
            "is_cluster": true, "segments": ["back"], "is_internal": true,
        });

        assert_eq!(json!(Lease::deserialize(&lease).unwrap()), lease);
        assert_eq!(json!(crate::Interface::deserialize(&interface).unwrap()), interface);
    }

    #[test]
    fn reads_first_record_of_fast_path() {
        let lease = json!({
            "subnets": {"v4": "10.192.0.0/22", "v6": null}, "number": 2, "ports": [],
            "access": {"role": "shop", "clients": "all"}, "fast_link": 7,
        });
        let stored = json!({"lease": null, "cluster_lease": lease, "cni": [], "attachment": null});
        assert_eq!(json!(Record::deserialize(&stored).unwrap()), stored);
    }

    #[test]
    fn reads_first_record_with_links() {
        let attachment = json!({
            "interfaces": [], "dns": {"nameservers": [], "domain": null, "search": [], "options": []},
            "api": null, "links": {"database": "db"},
        });
        let stored = json!({"lease": null, "cni": [], "attachment": attachment});
        assert_eq!(json!(Record::deserialize(&stored).unwrap()), stored);
    }
}
