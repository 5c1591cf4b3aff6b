//! The lists of tasks, executors, operations and frameworks in a registration.
//!
//! The master rejects a registration that exceeds its size limits, which would lock the agent out
//! of the cluster. Frameworks control most of the content, so the agent enforces these limits
//! itself.
//!
//! If the full lists are too large, every entry starts at minimal detail and gets more detail while
//! the limits allow it. Small entries get their detail first, so a framework with large entries
//! affects only itself.

mod entry;
mod size;

use mezzo_proto::internal::v1::Register;

use self::entry::Detail;
pub(super) use self::entry::Entry;
use self::size::Size;

/// Maximum size of the lists in a `Register` message when their entries have medium detail
/// ([`Detail::Brief`]). Entries that do not fit stay at [`Detail::Minimal`]. Minimal entries always
/// fit, because their size and the number of tasks are limited.
const BRIEF_BYTES_MAX: usize = 32 << 20;
/// Maximum number of bytes by which `Detail::Full` entries may enlarge the lists in a `Register`
/// message. The master accepts messages of up to 64 MiB. This limit and `BRIEF_BYTES_MAX` add up to
/// 48 MiB, which leaves 16 MiB for the agent's own resources.
const FULL_BYTES_MAX: usize = 16 << 20;

/// Returns a `Register` message in which only the lists of tasks, executors, operations and
/// frameworks are filled in. Shortens `entries` as needed to stay within the master's limits.
pub(super) fn build_lists(entries: &[Entry<'_>]) -> Register {
    let (full, size) = build_and_measure(entries, Detail::Full, FULL_BYTES_MAX);
    if size.is_some_and(|size| size.dominant_share(FULL_BYTES_MAX) <= 1.0) {
        return full;
    }
    drop(full);

    let mut selection = Selection::minimal(entries);
    selection.raise(Detail::Brief, BRIEF_BYTES_MAX);
    selection.raise(Detail::Full, selection.total.bytes + FULL_BYTES_MAX);

    let mut register = Register::default();
    for (entry, (detail, _)) in entries.iter().zip(selection.chosen) {
        entry.add_to(&mut register, detail);
    }
    register
}

/// Builds a `Register` message that lists all `entries` at the level `detail`, and measures it. The
/// size is `None` if the lists exceed `bytes_max` or the master would reject them.
fn build_and_measure(
    entries: &[Entry<'_>],
    detail: Detail,
    bytes_max: usize,
) -> (Register, Option<Size>) {
    let mut register = Register::default();
    let ranges = entries.iter().map(|entry| entry.add_to(&mut register, detail)).sum();
    let size = Size::of(&register, ranges, bytes_max);
    (register, size)
}

/// The level of detail chosen for each entry of a registration, and the resulting sizes.
struct Selection<'a> {
    entries: &'a [Entry<'a>],
    chosen: Vec<(Detail, Size)>,
    total: Size,
}

impl<'a> Selection<'a> {
    fn minimal(entries: &'a [Entry<'a>]) -> Self {
        let size = |entry| size_of_entry(entry, Detail::Minimal).unwrap_or_default();
        let chosen: Vec<_> = entries.iter().map(|entry| (Detail::Minimal, size(entry))).collect();
        let total = chosen.iter().fold(Size::default(), |total, (_, size)| total.plus(*size));
        Selection { entries, chosen, total }
    }

    /// Raises as many entries as possible to the level of detail `detail`, smallest entries first.
    /// The registration stays within `bytes_max` and the master's other limits.
    fn raise(&mut self, detail: Detail, bytes_max: usize) {
        let candidate = |(index, entry)| Some((index, size_of_entry(entry, detail)?));
        let mut candidates: Vec<_> =
            self.entries.iter().enumerate().filter_map(candidate).collect();
        let share = |size: &Size| size.dominant_share(bytes_max);
        candidates.sort_by(|(_, a), (_, b)| share(a).total_cmp(&share(b)));

        for (index, size) in candidates {
            let total = self.total.minus(self.chosen[index].1).plus(size);
            if share(&total) <= 1.0 {
                self.total = total;
                self.chosen[index] = (detail, size);
            }
        }
    }
}

fn size_of_entry(entry: &Entry<'_>, detail: Detail) -> Option<Size> {
    build_and_measure(std::slice::from_ref(entry), detail, FULL_BYTES_MAX).1
}
