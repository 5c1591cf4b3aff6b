//! The table of outstanding offers.

use serde_json::{Value, json};

use super::selection::{Selection, SortKey};
use super::{Reader, allocation_role};
use crate::cluster::{Framework, Offer};
use crate::content::{amounts, shortened};
use crate::query::{Column, Window};

pub(super) fn select(reader: &Reader<'_>, window: &Window) -> Selection {
    let filter = &window.filter;
    let offers: Vec<_> = (reader.frameworks())
        .filter(|framework| filter.framework_id.accepts(framework.id()))
        .flat_map(|framework| framework.offers().map(move |offer| (framework, offer)))
        .filter(|(_, offer)| filter.agent_id.accepts(offer.agent_id))
        .filter(|(_, offer)| filter.role.accepts(allocation_role(offer.resources)))
        .filter(|(framework, offer)| {
            reader.viewer.sees_offers(*framework, allocation_role(offer.resources))
        })
        .collect();
    Selection::new(
        window,
        &offers,
        |(_, offer), column| match column {
            Column::Time => (SortKey::Number(offer.since), offer.id),
            _ => (SortKey::amount(column, &offer.resources.quantities()), offer.id),
        },
        |(framework, offer)| row(reader, *framework, offer),
    )
}

fn row(reader: &Reader<'_>, framework: &dyn Framework, offer: &Offer<'_>) -> Value {
    json!({
        "key": offer.id,
        "frameworkId": framework.id(),
        "frameworkName": shortened(&framework.info().name),
        "agentId": offer.agent_id,
        "hostname": reader.hostname(offer.agent_id),
        "role": allocation_role(offer.resources),
        "resources": amounts(&offer.resources.quantities()),
        "since": offer.since,
    })
}
