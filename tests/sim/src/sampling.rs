//! The choice of the inputs after which a core runs its `check_invariants`.

/// With the large states of tier 3, a check after each input would take over half of a run's time.
const TIER_3_PERIOD: u64 = 16;

/// Selects every sixteenth input of a process.
#[derive(Default)]
pub(crate) struct Sampling {
    inputs: u64,
}

impl Sampling {
    /// Counts an input, and returns whether it is selected.
    pub(crate) fn select(&mut self) -> bool {
        self.inputs += 1;
        self.inputs.is_multiple_of(TIER_3_PERIOD)
    }
}
