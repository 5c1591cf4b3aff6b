//! Names, order and content of the znodes in which masters announce themselves. Compatible with
//! Mesos.

use std::net::Ipv4Addr;

use mezzo_proto::json;
use mezzo_proto::v1::MasterInfo;
use prost::Message;

use crate::address::{Address, MASTER_PORT};

/// Prefix of a znode's name. ZooKeeper appends a sequence number.
pub(crate) const PREFIX: &str = "json.info_";

/// Prefix used before Mesos 0.24, when the content was protobuf instead of JSON.
const OLD_PREFIX: &str = "info_";

/// Number of digits in a ZooKeeper sequence number.
const DIGITS: usize = 10;

/// The name of a master's znode. The lowest sequence number marks the leader, regardless of the
/// prefix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeName {
    sequence: u32,
    name: String,
}

impl NodeName {
    /// Returns `None` for znodes that do not announce a master, such as `log_replicas`.
    pub fn parse(name: &str) -> Option<Self> {
        let digits = name.strip_prefix(PREFIX).or_else(|| name.strip_prefix(OLD_PREFIX))?;
        if digits.len() != DIGITS || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        // Ignore the znode if its number overflows `u32`. ZooKeeper's sequence numbers have 31
        // bits, so ZooKeeper did not assign that number.
        let sequence = digits.parse().ok()?;
        Some(NodeName { sequence, name: name.to_owned() })
    }

    pub fn as_str(&self) -> &str {
        &self.name
    }

    /// Returns the masters' znodes among `names`, with the leader first.
    pub fn parse_sorted<'n>(names: impl IntoIterator<Item = &'n String>) -> Vec<Self> {
        let mut nodes = Vec::from_iter(names.into_iter().filter_map(|name| Self::parse(name)));
        nodes.sort();
        nodes
    }

    /// Decodes the znode's content. Returns `None` if it is malformed.
    pub fn decode_content(&self, content: &[u8]) -> Option<MasterInfo> {
        if self.name.starts_with(PREFIX) {
            json::from_slice(content).ok()
        } else {
            MasterInfo::decode(content).ok()
        }
    }
}

/// Encodes the content of a master's znode.
pub(crate) fn encode_content(info: &MasterInfo) -> Vec<u8> {
    json::to_vec(info)
}

/// Returns the master's IP address and port. The host name is ignored, because the client may be
/// unable to resolve it.
pub(crate) fn address(info: &MasterInfo) -> Option<Address> {
    let from_address_field = info.address.as_ref().and_then(|address| {
        let ip = address.ip.as_deref()?.parse().ok()?;
        Some((ip, u16::try_from(address.port).ok()?))
    });
    let (ip, port) = from_address_field.or_else(|| {
        // `info.ip` holds the address bytes in network order, read as a little-endian integer.
        let ip = Ipv4Addr::from(info.ip.to_le_bytes());
        Some((std::net::IpAddr::V4(ip), u16::try_from(info.port).ok()?))
    })?;

    if ip.is_unspecified() || port == 0 {
        return None;
    }
    Address::parse(&std::net::SocketAddr::new(ip, port).to_string(), MASTER_PORT).ok()
}

#[cfg(test)]
mod tests {
    use mezzo_proto::v1;

    use super::*;

    fn info() -> MasterInfo {
        MasterInfo {
            id: "0b8b7a0e".to_owned(),
            ip: 16_777_226,
            port: 5050,
            pid: Some("master@10.0.0.1:5050".to_owned()),
            hostname: Some("m1".to_owned()),
            version: Some("1.11.0".to_owned()),
            address: Some(v1::Address {
                hostname: Some("m1".to_owned()),
                ip: Some("10.0.0.1".to_owned()),
                port: 5050,
            }),
            ..MasterInfo::default()
        }
    }

    #[test]
    fn orders_by_sequence_number_and_ignores_other_nodes() {
        let names = [
            "json.info_0000000012",
            "log_replicas",
            "info_0000000007",
            "json.info_0000000009",
            "json.info_12",
            "json.info_-000000001",
            "json.info_9999999999",
        ]
        .map(str::to_owned);
        let order = NodeName::parse_sorted(&names);
        let order = Vec::from_iter(order.iter().map(NodeName::as_str));
        assert_eq!(order, ["info_0000000007", "json.info_0000000009", "json.info_0000000012"]);
    }

    #[test]
    fn writes_content_in_mesos_format() {
        let text = String::from_utf8(encode_content(&info())).expect("text");
        for part in [
            r#""address":{"hostname":"m1","ip":"10.0.0.1","port":5050}"#,
            r#""id":"0b8b7a0e""#,
            r#""ip":16777226"#,
            r#""pid":"master@10.0.0.1:5050""#,
            r#""port":5050"#,
            r#""version":"1.11.0""#,
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }

        let node = NodeName::parse("json.info_0000000001").expect("a name");
        assert_eq!(node.decode_content(text.as_bytes()), Some(info()));
    }

    #[test]
    fn reads_content_written_by_mesos() {
        // Content from Mesos 1.11, including unknown fields.
        let text = br#"{"address":{"hostname":"m1","ip":"10.0.0.1","port":5050},"capabilities":[{"type":"AGENT_UPDATE"}],
            "hostname":"m1","id":"a","ip":16777226,"pid":"master@10.0.0.1:5050","port":5050,"version":"1.11.0","x":[1]}"#;
        let node = NodeName::parse("json.info_0000000001").expect("a name");
        let info = node.decode_content(text).expect("a master");
        assert_eq!(address(&info).expect("an address").as_str(), "10.0.0.1:5050");
        assert_eq!(node.decode_content(b"{"), None);
    }

    #[test]
    fn reads_old_protobuf_content() {
        let old = MasterInfo { address: None, ..info() };
        let node = NodeName::parse("info_0000000001").expect("a name");
        let decoded = node.decode_content(&old.encode_to_vec()).expect("a master");
        assert_eq!(address(&decoded).expect("an address").as_str(), "10.0.0.1:5050");
    }

    #[test]
    fn rejects_unspecified_address_and_accepts_ipv6() {
        let unspecified = MasterInfo { ip: 0, address: None, ..info() };
        assert_eq!(address(&unspecified), None);
        let mut ipv6 = info();
        ipv6.address = Some(v1::Address { ip: Some("::1".to_owned()), port: 5050, hostname: None });
        assert_eq!(address(&ipv6).expect("an address").as_str(), "[::1]:5050");
    }
}
