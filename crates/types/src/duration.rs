//! Durations as text: a number and a unit, such as `30s` or Mesos' `30secs`.

use std::time::Duration;

const SECOND_NS: u128 = 1_000_000_000;

/// Units, ascending: the name in Mesos, further names, and the length in nanoseconds.
const UNITS: [(&str, &[&str], u128); 8] = [
    ("ns", &[], 1),
    ("us", &[], 1_000),
    ("ms", &[], 1_000_000),
    ("secs", &["s", "sec"], SECOND_NS),
    ("mins", &["m", "min"], 60 * SECOND_NS),
    ("hrs", &["h", "hr"], 3_600 * SECOND_NS),
    ("days", &["d", "day"], 86_400 * SECOND_NS),
    ("weeks", &["w", "week"], 604_800 * SECOND_NS),
];

/// Maximum number of decimals. Further digits are below a nanosecond in every unit and are ignored.
const DECIMALS_MAX: usize = 18;

/// An error from parsing a duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    #[error("`{0}` does not begin with a number; write e.g. 5secs or 1.5mins")]
    NoNumber(String),
    #[error(
        "`{text}` has no unit; write e.g. {text}secs (units: ns, us, ms, secs, mins, hrs, days, weeks)"
    )]
    NoUnit { text: String },
    #[error(
        "`{text}` has the unknown unit `{unit}`; units are ns, us, ms, secs, mins, hrs, days and weeks"
    )]
    UnknownUnit { text: String, unit: String },
    #[error("`{0}` is negative; a duration must be at least 0")]
    Negative(String),
    #[error("`{0}` is too long; the longest duration is about 584 years")]
    TooLong(String),
    #[error("must be greater than zero, such as 15secs")]
    Zero,
}

/// Parses `30s`, `30secs` or `1.5h` with integer arithmetic, to whole nanoseconds.
///
/// # Errors
/// The text is not a number with a unit, or the duration is negative or too long.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    let trimmed = text.trim();
    let trimmed = trimmed.strip_prefix('+').unwrap_or(trimmed);
    let owned_text = || trimmed.to_owned();
    if trimmed.starts_with('-') {
        return Err(DurationError::Negative(owned_text()));
    }

    let unit_start = trimmed
        .find(|character: char| !character.is_ascii_digit() && character != '.')
        .unwrap_or(trimmed.len());
    let (number, unit) = trimmed.split_at(unit_start);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && fraction.is_empty() || fraction.contains('.') {
        return Err(DurationError::NoNumber(owned_text()));
    }

    let unit = unit.trim_start();
    if unit.is_empty() {
        return Err(DurationError::NoUnit { text: owned_text() });
    }
    let known = UNITS.iter().find(|(name, aliases, _)| *name == unit || aliases.contains(&unit));
    let Some((_, _, unit_ns)) = known else {
        return Err(DurationError::UnknownUnit { text: owned_text(), unit: unit.to_owned() });
    };

    let fraction = &fraction[..fraction.len().min(DECIMALS_MAX)];
    let digits = |text: &str| match text {
        "" => Some(0),
        text => text.parse::<u128>().ok(),
    };
    let scale = 10u128.pow(fraction.len() as u32);
    let nanos = digits(whole).zip(digits(fraction)).and_then(|(whole, fraction)| {
        let from_fraction = fraction.checked_mul(*unit_ns)? / scale;
        whole.checked_mul(*unit_ns)?.checked_add(from_fraction)
    });
    nanos
        .and_then(|nanos| u64::try_from(nanos).ok())
        .map(Duration::from_nanos)
        .ok_or_else(|| DurationError::TooLong(owned_text()))
}

/// Like [`parse_duration`], for a timeout or an interval.
///
/// # Errors
/// The text is not a duration, or the duration is zero.
pub fn parse_positive_duration(text: &str) -> Result<Duration, DurationError> {
    match parse_duration(text)? {
        Duration::ZERO => Err(DurationError::Zero),
        duration => Ok(duration),
    }
}

/// Like [`parse_duration`], but a bare number means seconds, and a duration beyond the maximum
/// means the maximum.
///
/// # Errors
/// The number or the unit is invalid, or the duration is negative.
pub fn parse_seconds(text: &str) -> Result<Duration, DurationError> {
    match parse_duration(text) {
        Err(DurationError::NoUnit { text }) => parse_seconds(&format!("{text}s")),
        Err(DurationError::TooLong(_)) => Ok(Duration::from_nanos(u64::MAX)),
        result => result,
    }
}

/// Formats a duration in the largest unit that needs at most three decimals: `1.5mins`, `1000.1ms`.
/// Uses only Mesos' names of the units, because executors and older daemons read the text.
pub fn format_duration(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    for (unit, _, unit_ns) in UNITS.iter().rev() {
        let thousandths = nanos * 1000;
        if nanos < *unit_ns || !thousandths.is_multiple_of(*unit_ns) {
            continue;
        }

        let whole = nanos / unit_ns;
        let fraction = thousandths / unit_ns % 1000;
        if fraction == 0 {
            return format!("{whole}{unit}");
        }
        let digits = format!("{fraction:03}");
        return format!("{whole}.{}{unit}", digits.trim_end_matches('0'));
    }
    "0ns".to_owned()
}

/// Returns a phrase such as `node7 has not answered for 4 s`.
pub fn format_silence(host: &str, seconds: u64) -> String {
    format!("{host} has not answered for {seconds} s")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn reads_every_unit() {
        let nanos = |text| parse_duration(text).map(|duration| duration.as_nanos());
        assert_eq!(nanos("7ns"), Ok(7));
        assert_eq!(nanos("1.5us"), Ok(1_500));
        assert_eq!(nanos("2ms"), Ok(2_000_000));
        assert_eq!(nanos("5secs"), Ok(5_000_000_000));
        assert_eq!(nanos("1.5mins"), Ok(90_000_000_000));
        assert_eq!(nanos(" 2 hrs "), Ok(7_200_000_000_000));
        assert_eq!(nanos("1days"), Ok(86_400_000_000_000));
        assert_eq!(nanos("1weeks"), Ok(604_800_000_000_000));
        assert_eq!(nanos(".5secs"), Ok(500_000_000));
        assert_eq!(nanos("0.0000000000000000000000001weeks"), Ok(0));
    }

    #[test]
    fn short_units_equal_mesos_units() {
        for (short, long) in [
            ("+30s", "30secs"),
            ("1.5m", "1.5mins"),
            ("2h", "2hrs"),
            ("1d", "1days"),
            ("1w", "1weeks"),
        ] {
            assert_eq!(parse_duration(short).expect(short), parse_duration(long).expect(long));
        }
    }

    #[test]
    fn seconds_need_no_unit() {
        assert_eq!(parse_seconds("1.5"), Ok(Duration::from_millis(1500)));
        assert_eq!(parse_seconds("5m"), Ok(Duration::from_secs(300)));
        assert_eq!(parse_seconds("99999999999"), Ok(Duration::from_nanos(u64::MAX)));
        for text in ["", ".", "s", "-1", "5y"] {
            parse_seconds(text).expect_err(text);
        }
    }

    #[test]
    fn parse_errors_give_reason() {
        let error_text = |text: &str| parse_duration(text).unwrap_err().to_string();
        assert_eq!(
            error_text("5"),
            "`5` has no unit; write e.g. 5secs (units: ns, us, ms, secs, mins, hrs, days, weeks)"
        );
        assert_eq!(
            error_text("5M"),
            "`5M` has the unknown unit `M`; units are ns, us, ms, secs, mins, hrs, days and weeks"
        );
        assert_eq!(error_text(""), "`` does not begin with a number; write e.g. 5secs or 1.5mins");
        assert_eq!(
            error_text("1.2.3secs"),
            "`1.2.3secs` does not begin with a number; write e.g. 5secs or 1.5mins"
        );
        assert_eq!(error_text("-1secs"), "`-1secs` is negative; a duration must be at least 0");
        assert_eq!(
            error_text("40000weeks"),
            "`40000weeks` is too long; the longest duration is about 584 years"
        );
    }

    #[test]
    fn writes_in_the_largest_unit_that_fits() {
        let write = |nanos| format_duration(Duration::from_nanos(nanos));
        assert_eq!(write(0), "0ns");
        assert_eq!(write(90_000_000_000), "1.5mins");
        assert_eq!(write(5_000_000_000), "5secs");
        assert_eq!(write(1_001_000_000), "1.001secs");
        assert_eq!(write(1_000_100_000), "1000.1ms");
        assert_eq!(write(604_800_000_000_000), "1weeks");
    }

    proptest! {
        #[test]
        fn format_and_parse_round_trip(nanos: u64, coarse in 0u64..4) {
            let step = [1, 1_000_000, 1_000_000_000, 60_000_000_000][coarse as usize];
            let duration = Duration::from_nanos(nanos / step * step);
            prop_assert_eq!(parse_duration(&format_duration(duration)), Ok(duration));
        }
    }
}
