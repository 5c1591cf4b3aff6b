//! The part of GET_CONTAINERS that lists the containers of API callers.

use mezzo_access::Caller;
use mezzo_agent_containerizer::isolators::memory_bytes;
use mezzo_authorization::Action;
use mezzo_proto::v1::agent::call::GetContainers;
use mezzo_proto::v1::agent::response::get_containers::Container;
use mezzo_proto::v1::{ContainerStatus, ResourceStatistics};
use mezzo_types::{ContainerId, Resources};

use crate::api::Context;
use crate::api::encoding::HttpError;
use crate::api::statistics::run_blocking;
use crate::meter::{Meter, MeterTarget};
use crate::nested::{Entry, Owner};

/// Returns the running containers that `filter` selects and the caller may view.
pub(in crate::api) async fn list(
    context: &Context,
    caller: &Caller,
    filter: GetContainers,
) -> Result<Vec<Container>, HttpError> {
    let mut entries = context.containers.as_ref().map(|api| api.nested.list()).unwrap_or_default();
    entries.retain(|entry| {
        let owner @ Owner { is_standalone, .. } = &entry.record.owner;
        let action =
            if *is_standalone { Action::ViewStandaloneContainers } else { Action::ViewContainers };
        (filter.show_standalone() || !is_standalone)
            && (filter.show_nested() || !entry.record.name.contains('.'))
            && !entry.has_ended()
            && caller.may_on(action, owner.object())
    });
    if entries.is_empty() {
        return Ok(Vec::new());
    }

    let meter = context.meter.clone();
    run_blocking(move || entries.iter().map(|entry| describe(entry, &meter)).collect()).await
}

fn describe(entry: &Entry, meter: &Meter) -> Container {
    let container_id = ContainerId::from(entry.record.name.as_str()).to_proto();
    Container {
        // The usage of a nested container is part of its ancestor's usage.
        resource_statistics: if container_id.parent.is_none() {
            measure(entry, meter)
        } else {
            None
        },
        container_status: Some(ContainerStatus {
            container_id: Some(container_id.clone()),
            ..Default::default()
        }),
        container_id,
        ..Container::default()
    }
}

fn measure(entry: &Entry, meter: &Meter) -> Option<ResourceStatistics> {
    let owner = &entry.record.owner;
    let resources = Resources::from_proto(&entry.record.container.resources).ok()?;
    let target = MeterTarget {
        framework: owner.framework.as_str().into(),
        task: owner.executor.as_str().into(),
        name: String::new(),
        source: String::new(),
        role: owner.role.clone(),
        container: entry.id(),
        user: None,
        status: None,
        cpus: resources.cpus().to_f64(),
        cpus_limit: None,
        memory_bytes: memory_bytes(resources.mem_mb()),
        bandwidth: None,
    };
    meter.measure_targets([target].into_iter()).tasks.pop().map(|reading| reading.statistics)
}
