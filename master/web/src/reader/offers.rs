//! The table of outstanding offers.

use serde::Serialize;

use super::selection::{Selection, SortKey};
use super::{Reader, allocation_role};
use crate::cluster::{Framework, Offer};
use crate::content::{Amounts, shortened};
use crate::query::{Column, Window};

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(super) struct OfferRow {
    pub(super) key: String,
    framework_id: String,
    framework_name: String,
    agent_id: String,
    hostname: String,
    role: String,
    resources: Amounts,
    since: f64,
}

pub(super) fn select(reader: &Reader<'_>, window: &Window) -> Selection<OfferRow> {
    let filter = &window.filter;
    let offers: Vec<_> = (reader.frameworks())
        .filter(|framework| filter.framework_id.accepts(framework.id()))
        .flat_map(|framework| framework.offers().map(move |offer| (framework, offer)))
        .filter(|(_, offer)| filter.agent_id.accepts(offer.agent_id))
        .filter(|(_, offer)| filter.role.accepts(allocation_role(offer.resources)))
        .filter(|(framework, offer)| {
            reader.viewer.sees_framework_in(*framework, allocation_role(offer.resources))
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

fn row(reader: &Reader<'_>, framework: &dyn Framework, offer: &Offer<'_>) -> OfferRow {
    OfferRow {
        key: offer.id.to_owned(),
        framework_id: framework.id().to_owned(),
        framework_name: shortened(&framework.info().name).to_owned(),
        agent_id: offer.agent_id.to_owned(),
        hostname: reader.hostname(offer.agent_id),
        role: allocation_role(offer.resources).to_owned(),
        resources: Amounts(offer.resources.quantities()),
        since: offer.since,
    }
}
