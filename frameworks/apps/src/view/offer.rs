//! An offer of the master.

use mezzo_sdk::v1;
use mezzo_sdk::v1::value::{Ranges, Scalar, Set};
use serde::Serialize;

/// An offer in Marathon's notation, which is flatter than the master's JSON.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct OfferView<'a> {
    id: &'a str,
    hostname: &'a str,
    agent_id: &'a str,
    resources: Vec<Resource<'a>>,
    attributes: Vec<Attribute<'a>>,
}

impl<'a> OfferView<'a> {
    pub(super) fn new(offer: &'a v1::Offer) -> Self {
        Self {
            id: &offer.id.value,
            hostname: &offer.hostname,
            agent_id: &offer.agent_id.value,
            resources: offer.resources.iter().map(Resource::new).collect(),
            attributes: offer.attributes.iter().map(Attribute::new).collect(),
        }
    }
}

#[derive(Serialize)]
struct Resource<'a> {
    name: &'a str,
    role: &'a str,
    #[serde(flatten)]
    quantity: Quantity<'a>,
}

impl<'a> Resource<'a> {
    fn new(resource: &'a v1::Resource) -> Self {
        let v1::Resource { name, reservations, scalar, ranges, set, .. } = resource;
        Self {
            name,
            role: reservations.last().map_or("*", |reservation| reservation.role()),
            quantity: Quantity::new(*scalar, ranges.as_ref(), set.as_ref()),
        }
    }
}

#[derive(Serialize)]
struct Attribute<'a> {
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<&'a str>,
    #[serde(flatten)]
    quantity: Quantity<'a>,
}

impl<'a> Attribute<'a> {
    fn new(attribute: &'a v1::Attribute) -> Self {
        let v1::Attribute { name, text, scalar, ranges, set, .. } = attribute;
        Self {
            name,
            text: text.as_ref().map(|text| text.value.as_str()),
            quantity: Quantity::new(*scalar, ranges.as_ref(), set.as_ref()),
        }
    }
}

/// The value of a resource or an attribute. Both lists are present for all types.
#[derive(Serialize)]
struct Quantity<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    scalar: Option<f64>,
    ranges: Vec<Range>,
    set: &'a [String],
}

impl<'a> Quantity<'a> {
    fn new(scalar: Option<Scalar>, ranges: Option<&Ranges>, set: Option<&'a Set>) -> Self {
        let ranges = ranges.into_iter().flat_map(|ranges| &ranges.range);
        Self {
            // JSON has no infinity or NaN.
            scalar: scalar.map(|scalar| scalar.value).filter(|value| value.is_finite()),
            ranges: ranges.map(|range| Range { begin: range.begin, end: range.end }).collect(),
            set: set.map_or(&[], |set| &set.item),
        }
    }
}

/// A range that includes its end.
#[derive(Serialize)]
struct Range {
    begin: u64,
    end: u64,
}
