//! The shares of the top-level roles in the number of services, in the framework's list of roles,
//! and in the storage.

use std::collections::BTreeMap;

use mezzo_limits::Shares;
use mezzo_toolkit::master_limits::{
    ROLE_LIST_BYTES_MAX, SizeError, VALUE_BYTES_MAX, check_size, role_bytes,
};
use mezzo_types::top_level_role;

use crate::{Error, Service};

/// Maximum number of services. Each has a role, and the master allows a framework 1000 roles. The
/// top-level roles get shares of this number.
const SERVICES_MAX: usize = 512;
/// Maximum size of all records. A failed write ends the leadership, so this stays well below the
/// masters' 256 MiB for a principal, and fits into their store beside the apps. The top-level roles
/// get shares of this size. A service counts as its packages and 104 KiB, plus 8 KiB for each node.
const STORED_BYTES_MAX: usize = 128 << 20;

/// The amounts that a service is charged. They depend on its definition and its nodes, but not on
/// its tasks and plans, so a service that was admitted can always run.
pub(crate) struct Footprint {
    pub role: String,
    pub record_bytes: usize,
    pub package_bytes: usize,
}

impl Footprint {
    fn tenant(&self) -> String {
        top_level_role(&self.role).to_owned()
    }

    fn stored_bytes(&self) -> usize {
        self.record_bytes + self.package_bytes
    }

    fn check_record(&self) -> Result<(), SizeError> {
        check_size("the record of the running service", self.record_bytes, VALUE_BYTES_MAX)
    }
}

pub(crate) struct Ledger {
    by_service: BTreeMap<String, Footprint>,
    services: Shares<String>,
    role_bytes: Shares<String>,
    stored_bytes: Shares<String>,
}

impl Ledger {
    pub fn new() -> Ledger {
        Ledger {
            by_service: BTreeMap::new(),
            services: Shares::new(SERVICES_MAX),
            role_bytes: Shares::new(ROLE_LIST_BYTES_MAX),
            stored_bytes: Shares::new(STORED_BYTES_MAX),
        }
    }

    /// Charges the current state of a service, even beyond the limits. `None` stands for a service
    /// that is gone.
    pub fn update(&mut self, name: &str, service: Option<&Service>) {
        if let Some(old) = self.by_service.remove(name) {
            let tenant = old.tenant();
            self.services.release(&tenant, 1);
            self.role_bytes.release(&tenant, role_bytes(&old.role));
            self.stored_bytes.release(&tenant, old.stored_bytes());
        }

        if let Some(new) = service.map(Service::footprint) {
            let tenant = new.tenant();
            self.services.take(&tenant, 1);
            self.role_bytes.take(&tenant, role_bytes(&new.role));
            self.stored_bytes.take(&tenant, new.stored_bytes());
            self.by_service.insert(name.to_owned(), new);
        }
    }

    /// Checks the record of an existing service. Only a service that is older than the limit can
    /// fail.
    pub fn check_existing_record(&self, name: &str) -> Result<(), SizeError> {
        match self.by_service.get(name) {
            Some(footprint) => footprint.check_record(),
            None => Ok(()),
        }
    }

    /// Checks the record of a new or changed service, unless that record does not grow.
    pub fn check_record(&self, service: &Service) -> Result<(), Error> {
        let old = self.by_service.get(service.name());
        let new = service.footprint();
        if old.is_some_and(|old| new.record_bytes <= old.record_bytes) {
            return Ok(());
        }
        new.check_record().map_err(Error::LargeRecord)
    }

    /// Checks the amounts that a service and its new dependencies, which have the same top-level
    /// role, add to that role.
    pub fn check_shares(&self, service: &Service, dependencies: &[Service]) -> Result<(), Error> {
        let mut services = 0;
        let mut listed_bytes = 0;
        let mut stored_bytes = 0;
        for service in dependencies.iter().chain([service]) {
            let old = self.by_service.get(service.name());
            let new = service.footprint();
            if old.is_none() {
                services += 1;
                listed_bytes += role_bytes(&new.role);
            }
            stored_bytes +=
                new.stored_bytes().saturating_sub(old.map_or(0, Footprint::stored_bytes));
        }

        let role = top_level_role(&service.role()).to_owned();
        for (what, shares, amount) in [
            ("services", &self.services, services),
            ("bytes in the names of its services' roles", &self.role_bytes, listed_bytes),
            ("stored bytes", &self.stored_bytes, stored_bytes),
        ] {
            if let Err(excess) = shares.check(&role, amount) {
                return Err(Error::Share { role, what, excess });
            }
        }
        Ok(())
    }
}
