//! Counts the work of the cores, without the work of the test around them.

use mezzo_tests_budgets::Counts;

/// The name of [`run_counted`] for Valgrind, with any type arguments.
pub(super) const COUNTED_FUNCTION: &str = "*::meter::run_counted*";

#[derive(Default)]
pub(super) struct Meter {
    counts: Counts,
}

impl Meter {
    /// Runs `work` of a `core`, and counts its allocations.
    pub(super) fn run<T>(&mut self, core: &str, work: impl FnOnce() -> T) -> T {
        let mut result = None;
        let allocated = allocation_counter::measure(|| result = Some(run_counted(work)));
        self.counts.add(&format!("{core}.allocations"), allocated.count_total);
        self.counts.add(&format!("{core}.allocated_bytes"), allocated.bytes_total);
        result.expect("the work should have run")
    }

    /// Takes the next effect of a `core`, and counts it.
    pub(super) fn poll<E>(&mut self, core: &str, poll: impl FnOnce() -> Option<E>) -> Option<E> {
        let effect = self.run(core, poll)?;
        self.add(&format!("{core}.effects"), 1);
        Some(effect)
    }

    /// Counts a `message` that a `core` sends.
    pub(super) fn add_message(&mut self, core: &str, message: &impl prost::Message) {
        self.add(&format!("{core}.messages"), 1);
        self.add(&format!("{core}.message_bytes"), message.encoded_len());
    }

    pub(super) fn add(&mut self, name: &str, amount: usize) {
        self.counts.add(name, amount as u64);
    }

    /// Returns the counts since the last call.
    pub(super) fn take(&mut self) -> Counts {
        std::mem::take(&mut self.counts)
    }
}

#[inline(never)]
fn run_counted<T>(work: impl FnOnce() -> T) -> T {
    work()
}
