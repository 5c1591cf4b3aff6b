//! An agent and its offer.

use mezzo_proto::v1;
use mezzo_proto::v1::agent_condition::Suspicion;
use mezzo_proto::v1::master::response::get_agents;
use mezzo_types::{AgentProblems, Reservations, Resources};

/// An agent. Changing a field sends no event.
#[derive(Default)]
pub struct Agent {
    pub id: v1::AgentId,
    pub hostname: String,
    pub machine_name: Option<&'static str>,
    pub architecture: Option<&'static str>,
    pub ip: Option<String>,
    /// The value of the attribute `rack`, if not empty.
    pub rack: String,
    pub region: Option<&'static str>,
    /// True if the agent lacks the volume driver `ebs`.
    pub lacks_driver: bool,
    pub allowed_host_path: Option<&'static str>,
    pub container_policy: Option<v1::ContainerPolicy>,
    /// The maintenance window that offers announce.
    pub unavailability: Option<v1::Unavailability>,
    pub free: Resources,
    pub is_draining: bool,
    pub is_deactivated: bool,
    pub is_shutting_down: bool,
    pub unconfirmed_since: Option<v1::TimeInfo>,
    pub suspicion: Option<Suspicion>,
    pub is_unreachable: bool,
    /// True if an operator has marked the agent as gone.
    pub is_gone: bool,
    pub problems: AgentProblems,
    /// The reason for which the agent drops every launch, without reporting a problem.
    pub refusal: Option<&'static str>,
    /// The unanswered offer, and the free resources at its time.
    pub(crate) offer: Option<(v1::OfferId, Resources)>,
    /// End of the decline filter. Freed resources end it early.
    pub(crate) refused_until_ms: u64,
}

impl Agent {
    /// Returns whether the agent neither receives kills nor sends updates.
    pub fn is_silent(&self) -> bool {
        self.is_gone || self.is_unreachable || self.suspicion.is_some()
    }

    /// Returns whether the agent takes new tasks.
    pub(crate) fn is_active(&self) -> bool {
        let is_leaving = self.is_draining || self.is_deactivated || self.is_shutting_down;
        !self.is_silent() && !is_leaving
    }

    pub(crate) fn can_be_offered(&self, now_ms: u64) -> bool {
        self.is_active() && self.offer.is_none() && self.refused_until_ms <= now_ms
    }

    pub(crate) fn make_offer(
        &mut self,
        id: v1::OfferId,
        role: &str,
        resources: &Resources,
    ) -> v1::Offer {
        self.offer = Some((id.clone(), self.free.clone()));

        let address = v1::Address { ip: self.ip.clone(), ..Default::default() };
        let info = self.info();
        v1::Offer {
            id,
            agent_id: self.id.clone(),
            hostname: self.hostname.clone(),
            url: Some(v1::Url { address, ..Default::default() }),
            attributes: info.attributes,
            resources: resources.to_proto(),
            unavailability: self.unavailability,
            domain: info.domain,
            machine_name: info.machine_name,
            architecture: info.architecture,
            container_policy: info.container_policy,
            volume_drivers: Vec::from_iter((!self.lacks_driver).then(|| "ebs".to_owned())),
            allowed_host_paths: info.allowed_host_paths,
            allocation_info: Some(v1::resource::AllocationInfo { role: Some(role.to_owned()) }),
            ..Default::default()
        }
    }

    /// Returns the agent's entry for GET_AGENTS. `total` includes the resources of its tasks.
    pub(crate) fn entry(&self, total: &Resources) -> get_agents::Agent {
        let configured = total.unallocated().map(|resource| {
            resource.reservations = Reservations::NONE;
            resource.disk = None;
        });
        let driver = v1::VolumeDriverGrant {
            name: "ebs".to_owned(),
            roles: Vec::new(),
            all_roles: Some(true),
        };

        get_agents::Agent {
            agent_info: v1::AgentInfo { resources: configured.to_proto(), ..self.info() },
            active: !self.is_draining && !self.is_deactivated,
            total_resources: total.unallocated().to_proto(),
            allocated_resources: total.without(&self.free).to_proto(),
            volume_drivers: Vec::from_iter((!self.lacks_driver).then_some(driver)),
            ..Default::default()
        }
    }

    pub(crate) fn info(&self) -> v1::AgentInfo {
        let writable = |path: &str| v1::AllowedHostPath { path: path.to_owned(), read_only: None };
        v1::AgentInfo {
            id: Some(self.id.clone()),
            hostname: self.hostname.clone(),
            machine_name: self.machine_name.map(str::to_owned),
            architecture: self.architecture.map(str::to_owned),
            attributes: self.attributes(),
            domain: self.region.map(domain),
            allowed_host_paths: Vec::from_iter(self.allowed_host_path.map(writable)),
            container_policy: self.container_policy.clone(),
            ..Default::default()
        }
    }

    fn attributes(&self) -> Vec<v1::Attribute> {
        let rack = v1::Attribute {
            name: "rack".to_owned(),
            r#type: v1::value::Type::Text as i32,
            text: Some(v1::value::Text { value: self.rack.clone() }),
            ..Default::default()
        };
        if self.rack.is_empty() { Vec::new() } else { vec![rack] }
    }

    pub(crate) fn take(&mut self, resources: &Resources) {
        self.free = self.free.checked_sub(resources).expect("the resources should be free");
    }

    pub(crate) fn condition(&self) -> v1::AgentCondition {
        v1::AgentCondition {
            agent_id: self.id.clone(),
            suspicion: self.suspicion,
            shutting_down: Some(self.is_shutting_down),
            deactivated: Some(self.is_deactivated || self.is_draining),
            problems: self.problems.to_proto(),
            unconfirmed_since: self.unconfirmed_since,
        }
    }
}

fn domain(region: &str) -> v1::DomainInfo {
    let mut domain = v1::DomainInfo::default();
    region.clone_into(&mut domain.fault_domain.get_or_insert_default().region.name);
    domain
}
