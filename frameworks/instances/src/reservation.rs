//! The operations on the reservation and the volumes of one instance.
//!
//! An instance with volumes cannot move to an agent with more room. To grow, it calls
//! [`Reservation::enlarge`] while the old task still runs, stops that task, and launches the new
//! task with [`Reservation::take_grown`].

use mezzo_proto::v1::volume::Mode;
use mezzo_toolkit::{Allocation, Demand, Mismatch, OfferPool, OwnedVolume, Owner};
use mezzo_types::{Resource, ResourceOperation, Resources};

/// The reservation of one instance, for use with the offers of the current input.
///
/// No method changes the reservation of a held owner. A method that returns mismatches leaves the
/// offer as it was.
pub struct Reservation {
    labels: Owner,
    /// The persistence id of the only volume that counts as part of the reservation.
    volume: Option<String>,
    is_held: bool,
}

impl Reservation {
    pub(crate) fn new(labels: Owner, volume: Option<String>, is_held: bool) -> Reservation {
        Reservation { labels, volume, is_held }
    }

    /// Reserves and takes all of `demand`, and creates its volumes. Uses what the offer already
    /// holds for the instance, so that a partly applied attempt can be repeated.
    ///
    /// # Errors
    /// The offer lacks resources, or the owner is held.
    pub fn create(
        &self,
        offer: &mut OfferPool,
        demand: &Demand,
    ) -> Result<Allocation, Vec<Mismatch>> {
        let mut missing = demand.clone();
        missing.volumes.retain(|volume| offer.volume(volume, &self.labels).is_none());
        let spaces = self.reserve(offer, &missing)?;

        let volumes = spaces.into_iter().zip(&missing.volumes);
        let volumes =
            volumes.map(|(space, volume)| self.labels.volume(space, volume, Mode::Rw)).collect();
        offer.apply(&ResourceOperation::Create { volumes });
        offer.take_reserved(demand, &self.labels)
    }

    /// Adds `extra`, the result of [`Demand::beyond`], while the instance's task still runs.
    /// Returns true if the offer already holds all of it for the instance. Otherwise a later offer
    /// confirms the reservation.
    ///
    /// # Errors
    /// As [`create`](Self::create).
    pub fn enlarge(&self, offer: &mut OfferPool, extra: &Demand) -> Result<bool, Vec<Mismatch>> {
        let before = self.unused(offer);
        self.reserve(offer, extra)?;
        Ok(self.unused(offer) == before)
    }

    /// Enlarges the offered part of the reservation to `reserved`, and takes `demand` from that
    /// part and from the free resources.
    ///
    /// # Errors
    /// As [`create`](Self::create).
    pub fn take_enlarged(
        &self,
        offer: &mut OfferPool,
        reserved: &Demand,
        demand: &Demand,
    ) -> Result<Allocation, Vec<Mismatch>> {
        let mut enlarged = offer.clone();
        self.reserve(&mut enlarged, reserved)?;
        let allocation = enlarged.take_reserved(demand, &self.labels)?;
        *offer = enlarged;
        Ok(allocation)
    }

    /// Gives up the offered part of the reservation, except for `kept` and the volumes.
    pub fn shrink(&self, offer: &mut OfferPool, kept: &Demand) {
        if let Ok(kept) = offer.take_reserved(kept, &self.labels) {
            self.free(offer);
            offer.put_back(kept.resources);
        }
    }

    /// Enlarges the reservation and the volumes to `demand`, and takes them. Returns `None` if a
    /// volume grows, because only a later offer can use that volume. Never creates or shrinks a
    /// volume.
    ///
    /// # Errors
    /// As [`create`](Self::create), and [`Mismatch::Reservation`] if the offer lacks a volume.
    pub fn take_grown(
        &self,
        offer: &mut OfferPool,
        demand: &Demand,
    ) -> Result<Option<Allocation>, Vec<Mismatch>> {
        offer.check_role(demand)?;
        let mut needed = Demand { volumes: Vec::new(), ..demand.clone() };
        let mut growing = Vec::new();
        for wanted in &demand.volumes {
            let volume =
                offer.volume(wanted, &self.labels).ok_or_else(|| vec![Mismatch::Reservation])?;
            if let Some((_, existing)) = OwnedVolume::of(&volume, &self.labels.framework)
                && let Some(growth) = wanted.growth(&existing)
            {
                needed.volumes.push(growth);
                growing.push(self.labels.volume(volume, wanted, Mode::Rw));
            }
        }

        let additions = self.reserve(offer, &needed)?;
        if growing.is_empty() {
            return offer.take_reserved(demand, &self.labels).map(Some);
        }

        for (volume, addition) in growing.into_iter().zip(additions) {
            offer.apply(&ResourceOperation::Grow { volume, addition });
        }
        Ok(None)
    }

    /// Returns whether the offer has a part of the reservation that no task has taken.
    pub fn has_surplus(&self, offer: &OfferPool) -> bool {
        offer.remaining().iter().any(|resource| self.labels.owns(resource))
    }

    /// Gives up the part that the instance's running task does not use. Returns false if that must
    /// wait for another offer.
    pub fn free_surplus(&self, offer: &mut OfferPool) -> bool {
        // An offer with the volumes can overtake the news that the task has ended. The next task
        // needs the whole reservation.
        self.unused(offer).persistent_volumes().is_empty() && self.free(offer)
    }

    /// Gives up the reservation, except for its volumes. Returns false if the owner is held.
    pub fn free(&self, offer: &mut OfferPool) -> bool {
        if self.is_held {
            return false;
        }

        let resources = self.unused(offer).filter(|resource| resource.persistence_id().is_none());
        offer.apply(&ResourceOperation::Unreserve { resources });
        true
    }

    /// Destroys the volumes with their data, and gives up the reservation. Returns false if the
    /// owner is held.
    pub(crate) fn destroy(&self, offer: &mut OfferPool) -> bool {
        if self.is_held {
            return false;
        }

        let volumes = self.unused(offer).persistent_volumes();
        offer.apply(&ResourceOperation::Destroy { volumes });
        self.free(offer)
    }

    /// Reserves the part of `demand` that the instance lacks. Returns the reserved disk space for
    /// each volume of `demand`.
    fn reserve(
        &self,
        offer: &mut OfferPool,
        demand: &Demand,
    ) -> Result<Vec<Resource>, Vec<Mismatch>> {
        if self.is_held {
            return Err(vec![Mismatch::Policy("reservations do not change during a hold")]);
        }
        let (mut needed, mut spaces) = offer.select_reservable(demand, &self.labels)?;

        let reservation = self.labels.reservation(offer.role());
        for space in &mut spaces {
            needed.insert(space.clone());
            if !self.labels.owns(space) {
                space.reservations = space.reservations.pushed(reservation.clone());
            }
        }

        let source = needed.filter(|resource| !self.labels.owns(resource));
        let resources = source.push_reservation(&reservation);
        offer.apply(&ResourceOperation::Reserve { source, resources });
        Ok(spaces)
    }

    /// Returns the offered part of the reservation that no task has taken.
    pub fn unused(&self, offer: &OfferPool) -> Resources {
        offer.remaining().filter(|resource| {
            let ids = self.volume.as_deref().zip(resource.persistence_id());
            self.labels.owns(resource) && ids.is_none_or(|(own, id)| own == id)
        })
    }
}
