//! Sizes as text: a number and a unit, such as `10M`, `10MB` or `1.5GiB`.
//!
//! As in Mesos and Docker, all units are powers of 1024. A bare number means megabytes to Mesos and
//! bytes to Docker, so the caller chooses its meaning.

const MEGABYTE: u64 = 1 << 20;

/// An error from parsing a size.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SizeError {
    #[error("expected a size, such as 512M or 1.5GB")]
    NoNumber,
    #[error("the size has no unit; use B, K, M, G or T, as in 512M")]
    NoUnit,
    #[error("unknown unit {unit:?}; use B, K, M, G or T, as in 512M")]
    UnknownUnit { unit: String },
    #[error("the size must not be negative")]
    Negative,
    #[error("the size is too large")]
    TooLarge,
}

/// Parses a size into bytes, rounded down.
///
/// # Errors
/// The text is not a number with a unit, or the size is negative or too large.
pub fn parse_size(text: &str) -> Result<u64, SizeError> {
    Ok(parse_bytes(text, None)? as u64)
}

/// Parses a size into megabytes, the unit of the resources `mem` and `disk`. A bare number means
/// megabytes.
///
/// # Errors
/// The number or the unit is invalid, or the size is negative or too large.
pub fn parse_megabytes(text: &str) -> Result<f64, SizeError> {
    Ok(parse_bytes(text, Some(MEGABYTE))? / MEGABYTE as f64)
}

/// Parses a size into bytes. `default_unit` is the number of bytes that a bare `1` stands for.
pub(crate) fn parse_bytes(text: &str, default_unit: Option<u64>) -> Result<f64, SizeError> {
    let text = text.trim();
    // This also removes `inf` and `NaN`, which would parse as numbers.
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic() || c.is_whitespace());
    let unit = text[number.len()..].trim_start();
    let number: f64 = number.parse().map_err(|_| SizeError::NoNumber)?;

    let unit_bytes = match unit.to_ascii_lowercase().as_str() {
        "" => default_unit.ok_or(SizeError::NoUnit)?,
        "b" => 1,
        "k" | "kb" | "ki" | "kib" => 1 << 10,
        "m" | "mb" | "mi" | "mib" => 1 << 20,
        "g" | "gb" | "gi" | "gib" => 1 << 30,
        "t" | "tb" | "ti" | "tib" => 1 << 40,
        _ => return Err(SizeError::UnknownUnit { unit: unit.to_owned() }),
    };

    match number * unit_bytes as f64 {
        bytes if bytes < 0.0 => Err(SizeError::Negative),
        bytes if bytes > u64::MAX as f64 => Err(SizeError::TooLarge),
        bytes => Ok(bytes),
    }
}

/// Formats a size as Mesos does, in the largest unit that shows it exactly: `32MB`, `33KB`, `7B`.
pub fn format_size(bytes: u64) -> String {
    for (unit, unit_bytes) in [("GB", 1 << 30), ("MB", MEGABYTE), ("KB", 1 << 10)] {
        if bytes > 0 && bytes.is_multiple_of(unit_bytes) {
            return format!("{}{unit}", bytes / unit_bytes);
        }
    }
    format!("{bytes}B")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_units_of_mesos_docker_and_kubernetes() {
        for text in ["1536m", "1536MB", "1.5G", " 1.5 GiB ", "1572864Ki", "1610612736b"] {
            assert_eq!(parse_size(text), Ok(1536 << 20), "{text}");
            assert_eq!(parse_megabytes(text), Ok(1536.0), "{text}");
        }
        assert_eq!(parse_size("2TB"), Ok(2 << 40));
        assert_eq!(parse_size("0B"), Ok(0));
    }

    #[test]
    fn bare_megabytes_keep_their_exact_value() {
        assert_eq!(parse_megabytes("32.1"), Ok(32.1));
        assert_eq!(parse_megabytes("1e3"), Ok(1000.0));
    }

    #[test]
    fn formats_in_the_largest_exact_unit() {
        for text in ["0B", "1025B", "33KB", "1536MB", "2048GB"] {
            assert_eq!(format_size(parse_size(text).unwrap()), text);
        }
    }

    #[test]
    fn rejects_invalid_sizes() {
        for text in ["", "G", "inf", "NaN GB", "1.2.3M", "1é"] {
            assert_eq!(parse_size(text), Err(SizeError::NoNumber), "{text}");
        }
        assert_eq!(parse_size("10"), Err(SizeError::NoUnit));
        assert_eq!(parse_size("1X"), Err(SizeError::UnknownUnit { unit: "X".to_owned() }));
        assert_eq!(parse_size("-1G"), Err(SizeError::Negative));
        assert_eq!(parse_size("1e308T"), Err(SizeError::TooLarge));
    }
}
