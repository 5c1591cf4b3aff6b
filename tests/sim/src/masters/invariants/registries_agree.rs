//! `registries-agree`: all masters have the same registry at the same index, whether they applied
//! the entries one by one, recovered from their store, or installed a snapshot.

use std::collections::BTreeMap;

use mezzo_master_core::Registry;

#[derive(Debug, Default)]
pub(crate) struct RegistriesAgree {
    /// The first registry observed at each index.
    by_index: BTreeMap<u64, Registry>,
}

impl RegistriesAgree {
    pub(crate) const NAME: &str = "registries-agree";

    /// Records the registry of `member` after it has applied all entries up to `index`.
    ///
    /// # Errors
    /// Fails if another master had a different registry at that index.
    pub(crate) fn check_registry(
        &mut self,
        member: u64,
        index: u64,
        registry: &Registry,
    ) -> Result<(), String> {
        match self.by_index.get(&index) {
            Some(earlier) if earlier == registry => Ok(()),
            Some(earlier) => Err(format!(
                "at entry {index}, member {member} has the registry {registry:?}, but \
                 another member had {earlier:?}"
            )),
            None => {
                self.by_index.insert(index, registry.clone());
                Ok(())
            }
        }
    }
}
