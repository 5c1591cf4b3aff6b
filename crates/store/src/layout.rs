//! The expected kind, format and column families of a store.

/// The kind, format version and column families of a store. A store records its kind and version
/// when it is created, and opening the store checks both. An agent therefore never opens a master's
/// store, and an old binary never opens a newer format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    /// The kind of daemon that owns the store, such as `master`; one word of lowercase letters and
    /// `-`.
    pub kind: &'static str,
    /// The newest format that this binary reads. Raise it when older binaries can no longer read
    /// the data.
    pub version: u32,
    /// The format version that a newly created store gets; defaults to `version`.
    /// [`Batch::add_format`](crate::Batch::add_format) raises a store's version later.
    pub initial_version: u32,
    /// Names of the column families. Opening a store creates missing families and keeps unlisted
    /// families. Add new names at the end, because a repair identifies families by their position
    /// in this list.
    pub families: Vec<&'static str>,
}

impl Layout {
    pub fn new(
        kind: &'static str,
        version: u32,
        families: impl IntoIterator<Item = &'static str>,
    ) -> Self {
        let families = families.into_iter().collect();
        Self { kind, version, initial_version: version, families }
    }

    /// Sets the format version that a newly created store gets. Use it for a daemon that can read a
    /// newer format, but keeps writing an older format until the store is explicitly upgraded.
    #[must_use]
    pub fn with_initial_version(mut self, version: u32) -> Self {
        self.initial_version = version;
        self
    }
}

/// Key of the format marker in RocksDB's default column family, which is reserved for this crate.
/// The value is `<version in decimal> <kind>` in ASCII. It is synced at creation, and rewritten
/// when the format is raised.
pub(crate) const FORMAT_KEY: &[u8] = b"mezzo.format";

/// Key of the owner: the first value passed to [`Store::claim`](crate::Store::claim), in UTF-8.
pub(crate) const OWNER_KEY: &[u8] = b"mezzo.owner";

/// Key of the sync marker. Its value is the sequence number of the last durable write (8 bytes,
/// big-endian). The marker is always the first change in its batch. If the write-ahead log is
/// damaged, a later marker tells whether the damaged writes had already been synced.
pub(crate) const SYNCED_KEY: &[u8] = b"mezzo.synced";

pub(crate) fn synced_value(sequence: u64) -> [u8; 8] {
    sequence.to_be_bytes()
}

/// The format marker: a record in every store that names the store's format version and the kind of
/// daemon that owns the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Marker {
    pub version: u32,
    pub kind: String,
}

impl Marker {
    /// Returns the format marker (daemon kind and format version) for a new store with this
    /// `layout`.
    pub fn of(layout: &Layout) -> Self {
        Self { version: layout.initial_version, kind: layout.kind.to_owned() }
    }

    pub fn encode(&self) -> Vec<u8> {
        format!("{} {}", self.version, self.kind).into_bytes()
    }

    pub fn decode(value: &[u8]) -> Option<Self> {
        let (version, kind) = std::str::from_utf8(value).ok()?.split_once(' ')?;
        Some(Self { version: version.parse().ok()?, kind: kind.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marker_is_one_readable_line() {
        let marker = Marker::of(&Layout::new("master", 3, []));
        assert_eq!(marker.encode(), b"3 master");
        assert_eq!(Marker::decode(b"3 master"), Some(marker));
        for damaged in [&b""[..], b"3", b"x master", b"-1 master", b"\xff\xfe 1"] {
            assert_eq!(Marker::decode(damaged), None, "{damaged:?}");
        }
    }
}
