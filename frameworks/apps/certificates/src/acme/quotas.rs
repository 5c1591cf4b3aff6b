//! The authority's rate limits, and each tenant's share of them. The scheduler counts by itself,
//! because the authority would refuse all tenants alike.
//!
//! Renewals and reissues do not count toward the weekly limit, and never wait for new hosts.
//!
//! Open orders count toward the weekly limit. The certificates of other ACME clients are unknown,
//! and do not count.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use mezzo_apps_model::certificates::AcmeSettings;
use mezzo_apps_model::{PathId, Timestamp};
use mezzo_limits::fits_share;
use serde::{Deserialize, Serialize};

use crate::records::{CertificateRecord, Journal, quota_key};

/// Maximum number of first orders in [`ORDER_WINDOW`], and separately of renewals. Let's Encrypt
/// allows an account 300 orders.
const ORDERS_MAX: usize = 150;
const ORDER_WINDOW: Duration = Duration::from_hours(3);
const WEEK: Duration = Duration::from_hours(7 * 24);

/// A limit within a sliding window.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AcmeQuota {
    /// Orders for hosts without a certificate from the authority.
    FirstOrders,
    /// All other orders. With a quota of their own, they never wait for new hosts.
    Renewals,
    /// First certificates within a registered domain. Let's Encrypt exempts renewals.
    Domain(String),
}

impl AcmeQuota {
    fn domain_of(host: &str) -> AcmeQuota {
        AcmeQuota::Domain(psl::domain_str(host).unwrap_or(host).to_owned())
    }

    fn window(&self) -> Duration {
        match self {
            AcmeQuota::FirstOrders | AcmeQuota::Renewals => ORDER_WINDOW,
            AcmeQuota::Domain(_) => WEEK,
        }
    }

    fn capacity(&self, settings: &AcmeSettings) -> usize {
        match self {
            AcmeQuota::FirstOrders | AcmeQuota::Renewals => ORDERS_MAX,
            AcmeQuota::Domain(_) => settings.weekly_limit(),
        }
    }
}

/// An order that is due.
pub(super) struct DueOrder<'a> {
    pub host: &'a str,
    pub tenant: &'a PathId,
    pub settings: &'a AcmeSettings,
    pub is_renewal: bool,
}

impl DueOrder<'_> {
    fn quotas(&self) -> Vec<AcmeQuota> {
        if self.is_renewal {
            vec![AcmeQuota::Renewals]
        } else {
            vec![AcmeQuota::FirstOrders, AcmeQuota::domain_of(self.host)]
        }
    }
}

/// One use of a quota. It outlives its route, as it does at the authority.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Charge {
    time: Timestamp,
    tenant: PathId,
    directory: String,
    /// The host whose order may still fail. A failure refunds only the charge of a domain.
    reserved_for: Option<String>,
}

/// The reason why an order waits.
pub(crate) struct OrderWait {
    quota: AcmeQuota,
    tenant: PathId,
    /// The tenant's charges.
    held: usize,
    /// The charges of all tenants.
    total: usize,
    capacity: usize,
    /// The time from which the tenant's share has room, unless other orders take that room.
    pub until: Timestamp,
}

impl fmt::Display for OrderWait {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let OrderWait { quota, tenant, held, total, capacity, until } = self;
        let hours = ORDER_WINDOW.as_secs() / 3600;
        let unit = match quota {
            AcmeQuota::FirstOrders => format!("orders for new hosts per {hours} hours"),
            AcmeQuota::Renewals => format!("renewals per {hours} hours"),
            AcmeQuota::Domain(domain) => format!("new certificates per week for {domain}"),
        };

        write!(
            formatter,
            "the order waits until {until}, because the group {tenant} has no share left of the {capacity} {unit} \
             (it has used {held}, and all groups {total}); a certificate from --certificate SECRET needs no order"
        )
    }
}

/// The charges of each quota, oldest first. [`AcmeQuota::FirstOrders`] bounds the number of
/// domains.
#[derive(Default)]
pub(crate) struct AcmeQuotas(BTreeMap<AcmeQuota, Vec<Charge>>);

impl AcmeQuotas {
    pub fn restore(&mut self, quota: AcmeQuota, charges: Vec<Charge>) {
        self.0.insert(quota, charges);
    }

    /// Drops the charges that have left their window.
    pub(super) fn expire(&mut self, now: Timestamp, journal: &mut Journal) {
        for (quota, charges) in &mut self.0 {
            charges.retain(|charge| now.since(charge.time) < quota.window());
            // A clock that has jumped back must not extend the window.
            for charge in charges {
                charge.time = charge.time.min(now);
            }
        }

        for (quota, _) in self.0.extract_if(.., |_, charges| charges.is_empty()) {
            journal.delete(quota_key(&quota));
        }
    }

    /// Returns the longest wait among the quotas of a request, or `None` if the order may start.
    pub(super) fn wait(&self, request: &DueOrder<'_>) -> Option<OrderWait> {
        let waits = request.quotas().into_iter().filter_map(|quota| self.wait_for(quota, request));
        waits.max_by_key(|wait| wait.until)
    }

    pub(super) fn charge(&mut self, now: Timestamp, request: &DueOrder<'_>, journal: &mut Journal) {
        for quota in request.quotas() {
            let charges = self.0.entry(quota.clone()).or_default();
            charges.push(Charge {
                time: now,
                tenant: request.tenant.clone(),
                directory: request.settings.directory.clone(),
                reserved_for: matches!(quota, AcmeQuota::Domain(_))
                    .then(|| request.host.to_owned()),
            });
            journal.put(&CertificateRecord::Quota(quota, charges.clone()));
        }
    }

    /// Ends the reservation of a host's last order. A domain's quota counts only issued
    /// certificates, from the time `issued_at`.
    pub(super) fn settle(
        &mut self,
        host: &str,
        directory: &str,
        issued_at: Option<Timestamp>,
        journal: &mut Journal,
    ) {
        let quota = AcmeQuota::domain_of(host);
        let is_reservation = |charge: &Charge| {
            charge.reserved_for.as_deref() == Some(host) && charge.directory == directory
        };
        let Some(charges) = self.0.get_mut(&quota) else { return };
        let Some(index) = charges.iter().rposition(is_reservation) else { return };

        let reservation = charges.remove(index);
        if let Some(time) = issued_at {
            charges.push(Charge { time, reserved_for: None, ..reservation });
        }
        journal.put(&CertificateRecord::Quota(quota, charges.clone()));
    }

    fn wait_for(&self, quota: AcmeQuota, request: &DueOrder<'_>) -> Option<OrderWait> {
        let DueOrder { tenant, settings, .. } = *request;
        let charges =
            self.0.get(&quota)?.iter().filter(|charge| charge.directory == settings.directory);
        let capacity = quota.capacity(settings);
        let total = charges.clone().count();
        let held = charges.clone().filter(|charge| charge.tenant == *tenant).count();

        // Let the charges expire one by one, until the order fits.
        let mut until = None;
        let mut still_held = held;
        for (expired, charge) in charges.enumerate() {
            if fits_share(still_held, 1, capacity.saturating_sub(total - expired)) {
                break;
            }
            still_held -= usize::from(charge.tenant == *tenant);
            until = Some(charge.time.plus(quota.window()));
        }

        Some(OrderWait { until: until?, quota, tenant: tenant.clone(), held, total, capacity })
    }
}
