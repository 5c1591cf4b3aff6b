//! Parsing and formatting of amounts and durations.

use std::time::Duration;

use mezzo_sdk::v1;

/// Parses a positive, finite amount.
pub(crate) fn parse_amount(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(amount) if amount.is_finite() && amount > 0.0 => Ok(amount),
        Ok(_) => Err("the amount must be greater than zero".to_owned()),
        Err(_) => Err("expected a number, such as 0.5".to_owned()),
    }
}

/// Parses a size such as `512M`, `1.5GB` or `2Gi` into megabytes; a bare number means megabytes. As in Mesos and Docker,
/// all units are powers of 1024.
pub(crate) fn parse_megabytes(text: &str) -> Result<f64, String> {
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = &text[number.len()..];
    let exponent = match unit.to_ascii_lowercase().as_str() {
        "b" => -2,
        "k" | "kb" | "ki" | "kib" => -1,
        "" | "m" | "mb" | "mi" | "mib" => 0,
        "g" | "gb" | "gi" | "gib" => 1,
        "t" | "tb" | "ti" | "tib" => 2,
        _ => return Err(format!("unknown unit {unit:?}; use K, M, G or T, as in 512M")),
    };
    let megabytes = parse_amount(number.trim())? * 1024_f64.powi(exponent);
    megabytes.is_finite().then_some(megabytes).ok_or_else(|| "the size is too large".to_owned())
}

/// Parses a duration such as `500ms`, `30s`, `1.5m`, `2h` or `1d`; a bare number means seconds. Also accepts Mesos'
/// units, as in `5secs` and `10mins`.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let unit_start = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
    let (number, unit) = text.split_at(unit_start);
    let unit_seconds = match unit {
        "ms" => 0.001,
        "" | "s" | "sec" | "secs" => 1.0,
        "m" | "min" | "mins" => 60.0,
        "h" | "hr" | "hrs" => 3600.0,
        "d" | "day" | "days" => 86_400.0,
        _ => return Err(format!("unknown unit {unit:?}; use ms, s, m, h or d")),
    };
    let number: f64 =
        number.trim().parse().map_err(|_| "expected a duration, such as 30s or 5m".to_owned())?;
    Duration::try_from_secs_f64(number * unit_seconds)
        .ok()
        .filter(|time| !time.is_zero())
        .ok_or_else(|| {
            "the duration must be greater than zero and less than 2^64 seconds".to_owned()
        })
}

/// Sums a scalar resource. Adds thousandths as integers to avoid rounding errors.
pub(crate) fn scalar(resources: &[v1::Resource], name: &str) -> f64 {
    let thousandths: i64 = resources
        .iter()
        .filter(|resource| resource.name == name)
        .filter_map(|resource| resource.scalar.as_ref())
        .map(|scalar| (scalar.value * 1000.0).round() as i64)
        .fold(0, i64::saturating_add);
    thousandths as f64 / 1000.0
}

/// Splits resources into the regular and the revocable resources.
pub(crate) fn split_revocable(
    resources: &[v1::Resource],
) -> (Vec<v1::Resource>, Vec<v1::Resource>) {
    resources.iter().cloned().partition(|resource| resource.revocable.is_none())
}

/// Number of ports.
pub(crate) fn port_count(resources: &[v1::Resource]) -> u64 {
    let ports = resources.iter().filter(|resource| resource.name == "ports");
    let ranges = ports.flat_map(|resource| resource.ranges.iter().flat_map(|ranges| &ranges.range));
    let counts = ranges.map(|range| range.end.saturating_sub(range.begin).saturating_add(1));
    counts.fold(0, u64::saturating_add)
}

/// Formats the port ranges, as in `31000-31005,31010`.
pub(crate) fn ports(resources: &[v1::Resource]) -> String {
    let ranges: Vec<String> = resources
        .iter()
        .filter(|resource| resource.name == "ports")
        .flat_map(|resource| resource.ranges.iter().flat_map(|ranges| &ranges.range))
        .map(|range| {
            if range.begin == range.end {
                range.begin.to_string()
            } else {
                format!("{}-{}", range.begin, range.end)
            }
        })
        .collect();
    ranges.join(",")
}

/// Formats an age with at most two units: `12s`, `3m20s`, `5h00m`, `2d03h`.
pub(crate) fn age(seconds: f64) -> String {
    let seconds = if seconds.is_finite() && seconds > 0.0 { seconds as u64 } else { 0 };
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        3600..86_400 => format!("{}h{:02}m", seconds / 3600, seconds / 60 % 60),
        _ => format!("{}d{:02}h", seconds / 86_400, seconds / 3600 % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sum_saturates_on_overflow() {
        let scalar = v1::value::Scalar { value: 1e15 };
        let cpus = v1::Resource {
            name: "cpus".to_owned(),
            scalar: Some(scalar),
            ..v1::Resource::default()
        };
        assert_eq!(super::scalar(&vec![cpus; 20], "cpus"), i64::MAX as f64 / 1000.0);
    }

    #[test]
    fn parses_durations() {
        for (text, millis) in [
            ("500ms", 500),
            ("30s", 30_000),
            ("30", 30_000),
            ("1.5m", 90_000),
            ("2h", 7_200_000),
            ("1d", 86_400_000),
            ("10mins", 600_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for (text, part) in [
            ("5y", "unknown unit \"y\""),
            ("", "expected a duration"),
            ("s", "expected a duration"),
            ("0s", "greater than zero"),
            ("-1s", "greater than zero"),
            ("99999999999999999999999d", "less than 2^64 seconds"),
        ] {
            let error = parse_duration(text).expect_err(text);
            assert!(error.contains(part), "{text}: {error}");
        }
    }

    #[test]
    fn parses_sizes() {
        for text in ["1536", "1536m", "1.5G", "1.5GB", "1.5 GiB", "1572864Ki", "1610612736b"] {
            assert_eq!(parse_megabytes(text), Ok(1536.0), "{text}");
        }
        for text in ["", "G", "0G", "-1G", "1X", "inf", "1e308T"] {
            assert!(parse_megabytes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn amounts_are_positive() {
        assert_eq!(parse_amount("0.1"), Ok(0.1));
        for text in ["0", "-1", "NaN", "inf"] {
            assert_eq!(parse_amount(text), Err("the amount must be greater than zero".to_owned()));
        }
        assert!(parse_amount("1 cpu").is_err());
    }

    #[test]
    fn formats_ages() {
        let cases =
            [(-3.0, "0s"), (59.9, "59s"), (61.0, "1m01s"), (3_660.0, "1h01m"), (90_000.0, "1d01h")];
        for (seconds, text) in cases {
            assert_eq!(age(seconds), text);
        }
    }

    #[test]
    fn tenths_add_up() {
        let tenth = v1::Resource {
            name: "cpus".to_owned(),
            scalar: Some(v1::value::Scalar { value: 0.1 }),
            ..Default::default()
        };
        assert_eq!(scalar(&[tenth.clone(), tenth.clone(), tenth], "cpus"), 0.3);
    }
}
