//! Disk space that the store can gain from the rest of the agent.

use std::fmt;
use std::sync::Arc;

/// A function that deletes dispensable data from the disk of the store, such as an idle build
/// cache. It blocks until the space is free, and returns false if no such data is left.
#[derive(Clone)]
pub struct SpaceSource(Arc<dyn Fn() -> bool + Send + Sync>);

impl SpaceSource {
    pub fn new(free: impl Fn() -> bool + Send + Sync + 'static) -> SpaceSource {
        SpaceSource(Arc::new(free))
    }

    pub(super) fn free(&self) -> bool {
        (self.0)()
    }
}

impl fmt::Debug for SpaceSource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("SpaceSource(..)")
    }
}

impl PartialEq for SpaceSource {
    fn eq(&self, other: &SpaceSource) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
