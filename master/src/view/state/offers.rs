//! Adds and removes outstanding offers and inverse offers in the view.

use std::sync::Arc;

use mezzo_master_core::NewOffer;
use mezzo_proto::v1;
use mezzo_types::{FrameworkId, OfferId};

use super::State;
use crate::view::entries::OfferEntry;
use crate::view::role::Direction;

impl State {
    pub(super) fn put_offer(&mut self, offer: NewOffer) {
        self.remove_offer(&offer.id);
        let entry = Arc::new(OfferEntry { offer, since: mezzo_master_web::unix_time() });
        let OfferEntry { offer, .. } = &*entry;
        let Some(framework) = self.framework_mut(&offer.framework) else { return };
        framework.offered.add(&offer.resources);
        let position = framework.offers.push(Arc::clone(&entry));
        self.offers.insert(offer.id.clone(), (offer.framework.clone(), position));
        self.roles.update_offered(&offer.resources, Direction::Add);
        self.update_load(&offer.agent, |load| load.offered.add(&offer.resources));
    }

    pub(super) fn remove_offer(&mut self, id: &OfferId) {
        let Some((framework, position)) = self.offers.remove(id) else { return };
        let Some(entry) = self.framework_mut(&framework) else { return };
        let Some(offer) = entry.offers.swap_remove(position) else { return };
        let OfferEntry { offer, .. } = &*offer;
        entry.offered.subtract(&offer.resources);

        let moved = entry.offers.get(position).map(Arc::clone);
        if let Some((_, moved_position)) =
            moved.and_then(|moved| self.offers.get_mut(&moved.offer.id))
        {
            *moved_position = position;
        }

        self.roles.update_offered(&offer.resources, Direction::Subtract);
        self.update_load(&offer.agent, |load| load.offered.subtract(&offer.resources));
    }

    pub(super) fn put_inverse_offer(&mut self, offer: v1::InverseOffer) {
        self.remove_inverse_offer(&offer.id);
        let framework = FrameworkId::from(&offer.framework_id);
        let id = offer.id.value.clone();
        let Some(entry) = self.framework_mut(&framework) else { return };
        let position = entry.inverse_offers.push(Arc::new(offer));
        self.inverse_offers.insert(id, (framework, position));
    }

    pub(super) fn remove_inverse_offer(&mut self, id: &v1::OfferId) {
        let Some((framework, position)) = self.inverse_offers.remove(&id.value) else { return };
        let Some(entry) = self.framework_mut(&framework) else { return };
        entry.inverse_offers.swap_remove(position);
        let moved = entry.inverse_offers.get(position).map(Arc::clone);
        if let Some((_, moved_position)) =
            moved.and_then(|moved| self.inverse_offers.get_mut(&moved.id.value))
        {
            *moved_position = position;
        }
    }
}
