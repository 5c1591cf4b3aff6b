//! The reservation of one project on one agent, and each app's share of it.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_apps_model::{App, PathId};
use mezzo_instances::Reservation;
use mezzo_toolkit::{Allocation, Demand, Mismatch, OfferPool};
use mezzo_types::Now;

use super::Size;

/// Time for which a surplus stays that no change explains. An offer of a task's resources can
/// overtake the news that the task has ended, or that its launch was lost.
const SURPLUS_DELAY: Duration = Duration::from_secs(15);

/// The part of a room that belongs to one app.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct Share {
    /// The size of the instances that should be able to run.
    pub wanted: Size,
    /// The size of the app's tasks.
    pub used: Size,
    /// True if the app is scaled to 0, so that one-off jobs may borrow its share.
    pub is_stopped: bool,
    /// The size that is known to be reserved, including `used`.
    granted: Size,
}

impl Share {
    fn idle(&self) -> Size {
        self.granted - self.used
    }

    fn lacking(&self) -> Size {
        self.wanted - self.granted
    }
}

#[derive(Default)]
pub(crate) struct Room {
    shares: BTreeMap<PathId, Share>,
    /// True if an offer has shown exactly the idle shares, and no share has changed since.
    is_settled: bool,
    /// True if a share has shrunk since the room was settled.
    has_shrunk: bool,
    surplus_since_ns: Option<u64>,
    /// The reasons why the last offer could not enlarge the room.
    shortage: Vec<Mismatch>,
}

impl Room {
    /// Replaces the wanted and used sizes. Returns true if they have changed.
    pub fn set_shares(&mut self, mut shares: BTreeMap<PathId, Share>) -> bool {
        deduct_loans(&mut shares);
        for (app, share) in &mut shares {
            share.granted = self.share(app).granted.min(share.wanted).max(share.used);
        }
        if shares == self.shares {
            return false;
        }

        let former = std::mem::replace(&mut self.shares, shares);
        let has_shrunk =
            former.iter().any(|(app, old)| !self.share(app).granted.covers(old.granted));
        self.has_shrunk |= has_shrunk;
        self.is_settled = false;
        true
    }

    /// Adds an instance of a set that is being placed.
    pub fn add_wanted(&mut self, app: &PathId, size: Size) {
        self.shares.entry(app.clone()).or_default().wanted += size;
        self.is_settled = false;
    }

    pub fn unsettle(&mut self) {
        self.is_settled = false;
    }

    pub fn is_settled(&self) -> bool {
        self.is_settled
    }

    pub fn shortage(&self) -> &[Mismatch] {
        &self.shortage
    }

    /// Returns the size that is reserved for an app, and that its tasks do not use.
    pub fn idle(&self, app: &PathId) -> Size {
        self.share(app).idle()
    }

    /// Returns the size that an app wants, and that is not reserved yet.
    pub fn lacking(&self, app: &PathId) -> Size {
        self.share(app).lacking()
    }

    /// Returns the size that offers show once each app has its share.
    pub fn wanted_idle(&self) -> Size {
        self.shares.values().map(|share| share.wanted - share.used).sum()
    }

    /// Brings the reservation closer to the shares. Returns the apps whose shares have grown.
    pub fn adjust(
        &mut self,
        now: Now,
        reservation: &Reservation,
        offer: &mut OfferPool,
    ) -> Vec<PathId> {
        let role = offer.role().to_owned();
        let offered = Size::of_resources(&reservation.unused(offer));
        let mut kept = self.total_idle();
        // The rest of a settled room is in another offer.
        if self.is_settled && kept.covers(offered) {
            return Vec::new();
        }

        // Each app grows alone, so that an app that does not fit blocks no other app.
        let mut grown = Vec::new();
        self.shortage.clear();
        for (app, share) in &mut self.shares {
            let lacking = share.lacking();
            if let Err(mismatches) = reservation.enlarge(offer, &(kept + lacking).demand(&role)) {
                self.shortage = mismatches;
                continue;
            }
            kept += lacking;
            if lacking != Size::default() && offered.covers(kept) {
                share.granted += lacking;
                grown.push(app.clone());
            }
        }

        if kept.covers(offered) {
            self.surplus_since_ns = None;
            self.has_shrunk = false;
        } else if self.may_shrink(now) {
            reservation.shrink(offer, &kept.demand(&role));
        }
        self.is_settled = offered == kept && self.shortage.is_empty();
        grown
    }

    /// Takes the resources for a task of `app`. The room grows if the app's share is too small, so
    /// that the idle shares of the other apps stay. Only a one-off job uses those of stopped apps.
    pub fn take(
        &mut self,
        app: &App,
        demand: &Demand,
        reservation: &Reservation,
        offer: &mut OfferPool,
    ) -> Result<Allocation, Vec<Mismatch>> {
        let size = Size::of(demand);
        let mut needed = size;
        if !self.idle(&app.id).covers(size) {
            let may_borrow = app.one_off().is_some();
            let others =
                self.shares.iter().filter(|(id, _)| **id != app.id).map(|(_, share)| share);
            let staying = others.filter(|share| !(may_borrow && share.is_stopped));
            let offered = Size::of_resources(&reservation.unused(offer));
            needed += offered.min(staying.map(Share::idle).sum());
        }
        let allocation = reservation.take_enlarged(offer, &needed.demand(&demand.role), demand)?;

        let share = self.shares.entry(app.id.clone()).or_default();
        share.used += size;
        share.granted = share.granted.max(share.used);
        Ok(allocation)
    }

    fn may_shrink(&mut self, now: Now) -> bool {
        let since_ns = *self.surplus_since_ns.get_or_insert(now.mono_ns);
        self.has_shrunk || self.shares.is_empty() || now.since(since_ns) >= SURPLUS_DELAY
    }

    fn share(&self, app: &PathId) -> Share {
        self.shares.get(app).copied().unwrap_or_default()
    }

    fn total_idle(&self) -> Size {
        self.shares.values().map(Share::idle).sum()
    }
}

/// Lowers the shares of stopped apps by the tasks without a share, such as those of one-off jobs.
/// The room would otherwise evict other tasks to reserve the borrowed size again.
fn deduct_loans(shares: &mut BTreeMap<PathId, Share>) {
    let borrowers = shares.values().filter(|share| share.wanted == Size::default());
    let mut borrowed: Size = borrowers.map(|share| share.used).sum();

    for share in shares.values_mut().filter(|share| share.is_stopped) {
        let loan = borrowed.min(share.wanted - share.used);
        share.wanted = share.wanted - loan;
        borrowed = borrowed - loan;
    }
}
