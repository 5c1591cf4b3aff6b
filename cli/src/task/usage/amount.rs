//! Human-readable formatting of amounts.

const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];

/// Returns the placeholder for a value that is not measured.
pub(crate) fn absent() -> String {
    "-".to_owned()
}

pub(crate) fn cpus(cpus: f64) -> String {
    format!("{cpus:.2}")
}

/// Formats bytes in the largest unit in which the value is at least 1.
pub(crate) fn bytes(bytes: u64) -> String {
    let (value, power) = scaled(bytes as f64);
    format!("{} {}", digits(value, power), UNITS[power])
}

pub(crate) fn bit_rate(bits_per_second: u64) -> String {
    format!("{} Mbit/s", bits_per_second as f64 / 1e6)
}

/// Formats bytes in at most six characters: `12.0M`, `0`.
pub(crate) fn short_bytes(bytes: f64) -> String {
    let (value, power) = scaled(bytes);
    let unit = if power == 0 { "" } else { &UNITS[power][..1] };
    format!("{}{unit}", digits(value, power))
}

fn scaled(mut value: f64) -> (f64, usize) {
    let mut power = 0;
    while value >= 1024.0 && power + 1 < UNITS.len() {
        value /= 1024.0;
        power += 1;
    }
    (value, power)
}

/// Formats a value with one decimal place. Omits the decimal place if the unit is plain bytes
/// (`power` is 0) or the value is 100 or more.
fn digits(value: f64, power: usize) -> String {
    if power == 0 || value >= 100.0 { format!("{value:.0}") } else { format!("{value:.1}") }
}

/// Formats a short duration, given in nanoseconds: `8us`, `1.0ms`, `524ms`, `2.1s`.
pub(crate) fn short_duration(ns: u64) -> String {
    let (value, unit) = match ns {
        0..1_000_000 => return format!("{:.0}us", ns as f64 / 1e3),
        1_000_000..1_000_000_000 => (ns as f64 / 1e6, "ms"),
        _ => (ns as f64 / 1e9, "s"),
    };
    format!("{}{unit}", digits(value, 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_have_a_fitting_unit() {
        for (amount, text, short) in [
            (0, "0 B", "0"),
            (1023, "1023 B", "1023"),
            (1536, "1.5 KiB", "1.5K"),
            (200 << 20, "200 MiB", "200M"),
            (1023 << 30, "1023 GiB", "1023G"),
            (5 << 40, "5.0 TiB", "5.0T"),
        ] {
            assert_eq!(bytes(amount), text);
            assert_eq!(short_bytes(amount as f64), short);
        }
    }

    #[test]
    fn waits_have_a_fitting_unit() {
        for (ns, text) in
            [(1024, "1us"), (131_072, "131us"), (1_048_576, "1.0ms"), (8_589_934_592, "8.6s")]
        {
            assert_eq!(short_duration(ns), text);
        }
    }
}
