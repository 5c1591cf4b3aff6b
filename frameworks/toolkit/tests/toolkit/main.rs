//! Tests the toolkit through its public API.

mod delays;
mod demands;
mod offers;
mod placement;

use mezzo_proto::v1;
use mezzo_toolkit::{Demand, Mismatch, OfferPool};
use mezzo_types::{Attributes, Resources, Scalar};

const ROLE: &str = "db";

fn resources(text: &str) -> Resources {
    text.parse::<Resources>().unwrap().allocate(ROLE)
}

fn offer(host: &str, resources: &Resources, attributes: &str) -> v1::Offer {
    v1::Offer {
        agent_id: v1::AgentId { value: format!("id-{host}") },
        hostname: host.to_owned(),
        resources: resources.to_proto(),
        attributes: Attributes::parse(attributes).unwrap().to_proto(),
        allocation_info: Some(v1::resource::AllocationInfo { role: Some(ROLE.to_owned()) }),
        ..v1::Offer::default()
    }
}

fn pool(resources: &Resources) -> OfferPool {
    OfferPool::new(&offer("a", resources, ""))
}

fn cpus(count: u32) -> Demand {
    Demand { role: ROLE.to_owned(), cpus: Scalar::from_units(count), ..Demand::default() }
}

fn phrases(mismatches: &[Mismatch]) -> Vec<String> {
    mismatches.iter().map(Mismatch::to_string).collect()
}
