//! The properties of an agent that constraints refer to.

use std::collections::BTreeMap;
use std::net::IpAddr;

use mezzo_proto::v1;
use mezzo_text::MachineNames;
use mezzo_types::{AgentId, Attributes};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::Mismatch;

/// An agent as its offers describe it. Store the profile with each instance: after a failover,
/// constraints must count the instances on agents that make no offer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentProfile {
    #[serde(serialize_with = "serialize_id", deserialize_with = "deserialize_id")]
    pub id: AgentId,
    pub hostname: String,
    /// The machine's own host name in lower case.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine_name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub architecture: Option<String>,
    /// The address of the agent's API.
    pub ip: Option<IpAddr>,
    pub region: Option<String>,
    pub zone: Option<String>,
    /// Attributes as text. Scalars have at most three decimals, and no trailing zeros.
    pub attributes: BTreeMap<String, String>,
}

impl AgentProfile {
    /// Describes the agent of an offer. Of several attributes with the same name, the first counts.
    pub fn of(offer: &v1::Offer) -> Self {
        let ip = offer.url.as_ref().and_then(|url| url.address.ip.as_ref()?.parse().ok());
        let id = AgentId::from(&offer.agent_id);
        AgentProfile {
            machine_name: offer.machine_name.clone(),
            architecture: offer.architecture.clone(),
            ..Self::new(id, offer.hostname.clone(), ip, offer.domain.as_ref(), &offer.attributes)
        }
    }

    /// Describes an agent of the master's answer to GET_AGENTS. Its address is known only if it is
    /// also its host name.
    pub fn of_info(info: v1::AgentInfo) -> Option<Self> {
        let id = AgentId::from(info.id.as_ref()?);
        let ip = info.hostname.parse().ok();
        Some(AgentProfile {
            machine_name: info.machine_name,
            architecture: info.architecture,
            ..Self::new(id, info.hostname, ip, info.domain.as_ref(), &info.attributes)
        })
    }

    fn new(
        id: AgentId,
        hostname: String,
        ip: Option<IpAddr>,
        domain: Option<&v1::DomainInfo>,
        listed: &[v1::Attribute],
    ) -> Self {
        let domain = domain.and_then(|domain| domain.fault_domain.as_ref());
        let mut attributes = BTreeMap::new();
        for attribute in Attributes::from_proto(listed).unwrap_or_default().iter() {
            attributes.entry(attribute.name.to_string()).or_insert(attribute.value.to_string());
        }

        AgentProfile {
            id,
            hostname,
            machine_name: None,
            architecture: None,
            ip,
            region: domain.map(|domain| domain.region.name.clone()),
            zone: domain.map(|domain| domain.zone.name.clone()),
            attributes,
        }
    }

    /// Returns the name that `mezzo agents` shows.
    pub fn name(&self) -> &str {
        self.machine_names().shown()
    }

    fn machine_names(&self) -> MachineNames<'_> {
        MachineNames::new(&self.hostname, self.machine_name.as_deref())
    }

    /// Returns whether a mismatch of a stored profile may be false. An old profile has neither
    /// the machine's name nor its architecture.
    pub fn may_lack_facts_for(&self, mismatch: &Mismatch) -> bool {
        let Mismatch::Constraint { constraint, .. } = mismatch else { return false };
        let field = constraint.split(':').next().unwrap_or_default();
        matches!(field, "@name" | "@arch")
            && self.machine_name.is_none()
            && self.architecture.is_none()
    }

    /// Returns whether `wanted` is one of the agent's names, in any case.
    pub fn has_name(&self, wanted: &str) -> bool {
        self.names().any(|name| name.eq_ignore_ascii_case(wanted))
    }

    /// Returns all names by which a user may mean the agent: the machine's name with and without
    /// its domain, and the agent's host.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.machine_names().accepted()
    }

    /// Returns the value of `hostname`, `@hostname`, `@name`, `@arch`, `@region`, `@zone`, `@agent`
    /// (the id) or an attribute.
    pub fn field(&self, name: &str) -> Option<&str> {
        match name {
            "hostname" | "@hostname" => Some(&self.hostname),
            "@name" => Some(self.machine_name.as_deref().unwrap_or(&self.hostname)),
            "@arch" => self.architecture.as_deref(),
            "@region" => self.region.as_deref(),
            "@zone" => self.zone.as_deref(),
            "@agent" => Some(self.id.as_str()),
            attribute => self.attributes.get(attribute).map(String::as_str),
        }
    }
}

fn serialize_id<S: Serializer>(id: &AgentId, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(id.as_str())
}

fn deserialize_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<AgentId, D::Error> {
    String::deserialize(deserializer).map(AgentId::from)
}
