//! Human-readable formatting of amounts.

pub(crate) use mezzo_text::{bytes, short_bytes, short_duration};

/// Returns the placeholder for a value that is not measured.
pub(crate) fn absent() -> String {
    "-".to_owned()
}

pub(crate) fn cpus(cpus: f64) -> String {
    format!("{cpus:.2}")
}

pub(crate) fn bit_rate(bits_per_second: u64) -> String {
    format!("{} Mbit/s", bits_per_second as f64 / 1e6)
}
