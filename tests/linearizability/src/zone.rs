//! The zone of a value: the interval in which the register held it, derived from its write and its
//! reads.
//!
//! If one of these operations ended before another began, the register held the value for the whole
//! time in between (a forward zone). Otherwise all operations overlap and may have happened at any
//! one instant of their intersection (a backward zone). A history is linearizable exactly if no two
//! forward zones overlap and no backward zone lies entirely within a forward zone.

use crate::history::Operation;

/// The time interval in which a register held one value, derived from the write and the reads of
/// that value.
#[derive(Debug)]
pub(crate) struct Zone<'a, V> {
    pub write: &'a Operation<V>,
    pub first_to_end: &'a Operation<V>,
    pub last_to_begin: &'a Operation<V>,
    earliest_end: u64,
    latest_begin: u64,
}

impl<'a, V> Zone<'a, V> {
    pub fn new(write: &'a Operation<V>, invoked: u64, returned: u64) -> Self {
        Self {
            write,
            first_to_end: write,
            last_to_begin: write,
            earliest_end: returned,
            latest_begin: invoked,
        }
    }

    /// Adds a read of the value.
    pub fn add(&mut self, read: &'a Operation<V>, invoked: u64, returned: u64) {
        if returned < self.earliest_end {
            self.earliest_end = returned;
            self.first_to_end = read;
        }
        if invoked > self.latest_begin {
            self.latest_begin = invoked;
            self.last_to_begin = read;
        }
    }

    fn conflict_with(&self, other: &Self) -> [&'a Operation<V>; 3] {
        [self.first_to_end, self.last_to_begin, other.write]
    }

    /// Returns true if one operation on the value ended (at `earliest_end`) before another began
    /// (at `latest_begin`). The register must then have held the value for the whole time in
    /// between. This is called a forward zone.
    fn is_forward(&self) -> bool {
        self.earliest_end < self.latest_begin
    }
}

/// Finds two values that the register would have had to hold at the same time. Returns two
/// operations between which the register held the first value, and the write of the second value.
pub(crate) fn find_conflict<V>(zones: Vec<Zone<'_, V>>) -> Option<[&Operation<V>; 3]> {
    let (mut forward, backward): (Vec<_>, Vec<_>) = zones.into_iter().partition(Zone::is_forward);
    forward.sort_unstable_by_key(|zone| zone.earliest_end);
    if let Some(pair) = forward.windows(2).find(|pair| pair[1].earliest_end < pair[0].latest_begin)
    {
        return Some(pair[0].conflict_with(&pair[1]));
    }

    // Now look for a backward zone that lies inside a forward zone; see the module docs. The
    // forward zones are sorted and disjoint. So the only candidate is the last forward zone that
    // starts before the backward zone.
    backward.iter().find_map(|backward_zone| {
        let before = forward.partition_point(|zone| zone.earliest_end < backward_zone.latest_begin);
        let zone = &forward[before.checked_sub(1)?];
        (backward_zone.earliest_end < zone.latest_begin).then(|| zone.conflict_with(backward_zone))
    })
}
