//! Value parsers for times, and for flags that must be greater than zero. `mezzo-types` defines the
//! syntax of durations and sizes.

use std::time::{Duration, UNIX_EPOCH};

use mezzo_apps_model::Timestamp;
use mezzo_enrollment::api::TTL_SECS;
use mezzo_types::{parse_duration, parse_megabytes, parse_seconds};

/// Parses a finite number.
pub(crate) fn positive_amount(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(amount) if amount.is_finite() && amount > 0.0 => Ok(amount),
        Ok(_) => Err("the amount must be greater than zero".to_owned()),
        Err(_) => Err("expected a number, such as 0.5".to_owned()),
    }
}

/// Parses a size into megabytes; a bare number means megabytes.
pub(crate) fn positive_megabytes(text: &str) -> Result<f64, String> {
    match parse_megabytes(text).map_err(|error| error.to_string())? {
        0.0 => Err("the size must be greater than zero".to_owned()),
        megabytes => Ok(megabytes),
    }
}

/// Parses a duration; a bare number means seconds.
pub(crate) fn positive_duration(text: &str) -> Result<Duration, String> {
    match parse_seconds(text).map_err(|error| error.to_string())? {
        Duration::ZERO => Err("the duration must be greater than zero".to_owned()),
        duration => Ok(duration),
    }
}

/// Parses the value of `--ttl`; a bare number means seconds.
pub(crate) fn lifetime(text: &str) -> Result<Duration, String> {
    match parse_seconds(text) {
        Ok(duration) if TTL_SECS.contains(&duration.as_secs()) => Ok(duration),
        _ => Err("expected a time from 1s to 365d, such as 30m, 12h, 90d or 4w".to_owned()),
    }
}

/// Parses the value of `--since`: a duration before now, or a time. A time without an offset is in
/// UTC, like the times that commands print.
pub(crate) fn since(text: &str) -> Result<Timestamp, String> {
    since_at(text, UNIX_EPOCH.elapsed().unwrap_or_default())
}

fn since_at(text: &str, unix_now: Duration) -> Result<Timestamp, String> {
    if let Ok(age) = parse_duration(text) {
        return Ok(Timestamp::default().plus(unix_now.saturating_sub(age)));
    }

    let completed = ["", "Z", "T00:00Z"].map(|rest| format!("{text}{rest}"));
    completed.iter().find_map(|time| time.parse().ok()).ok_or_else(|| {
        "expected a duration such as 2h or 7d, or a time such as 2026-03-01T22:00".to_owned()
    })
}

#[cfg(test)]
mod tests {
    use std::any::TypeId;

    use clap::{Arg, ArgMatches, Command};

    use super::*;
    use crate::arguments::command_line;

    /// Returns the flags that take a value, of `command` and of all commands below it.
    fn all_flags(command: &Command) -> Vec<Arg> {
        let own = command.get_arguments().filter(|flag| flag.get_action().takes_values());
        own.cloned().chain(command.get_subcommands().flat_map(all_flags)).collect()
    }

    fn value_name(flag: &Arg) -> &str {
        flag.get_value_names().map_or("", |names| names[0].as_str())
    }

    /// Runs only the flag's value parser, so that the other arguments of its command are not
    /// needed.
    fn parse(flag: &Arg, text: &str) -> ArgMatches {
        let value = Arg::new("value").value_parser(flag.get_value_parser().clone());
        let matches = Command::new("test").arg(value).try_get_matches_from(["test", text]);
        matches.unwrap_or_else(|error| panic!("{}: {error}", flag.get_id()))
    }

    #[test]
    fn every_duration_flag_accepts_short_and_long_units() {
        let mut flags = all_flags(&command_line());
        flags.retain(|flag| {
            flag.get_value_parser().type_id() == TypeId::of::<Duration>()
                || value_name(flag) == "TIME"
                || flag.get_id().as_str().ends_with("timeout")
        });
        assert!(!flags.is_empty());

        for flag in &flags {
            let id = flag.get_id().as_str();
            assert_eq!(value_name(flag), "TIME", "{id}");

            // This flag has a maximum of 15 seconds.
            let seconds = if id == "executor_reregistration_timeout" { 3 } else { 30 };
            for unit in ["s", "secs"] {
                let parsed =
                    parse(flag, &format!("{seconds}{unit}")).remove_one::<Duration>("value");
                assert_eq!(parsed, Some(Duration::from_secs(seconds)), "{id}");
            }
        }
    }

    #[test]
    fn every_size_flag_accepts_short_and_long_units() {
        let mut flags = all_flags(&command_line());
        flags.retain(|flag| {
            value_name(flag).contains("SIZE") || flag.get_id().as_str().ends_with("size")
        });
        // This flag has a maximum below one megabyte.
        flags.retain(|flag| flag.get_id() != "max_header_size");
        assert!(!flags.is_empty());

        for flag in &flags {
            let id = flag.get_id().as_str();
            // Memory has a minimum of 32 MB.
            let megabytes: u32 = if id.starts_with("mem") { 64 } else { 10 };
            let prefix = if value_name(flag) == "TARGET:SIZE" { "/data:" } else { "" };
            for unit in ["M", "MB"] {
                let matches = parse(flag, &format!("{prefix}{megabytes}{unit}"));
                if let Ok(parsed) = matches.try_get_one::<f64>("value") {
                    assert_eq!(parsed, Some(&f64::from(megabytes)), "{id}");
                }
                if let Ok(bytes) = matches.try_get_one::<u64>("value") {
                    assert_eq!(bytes, Some(&(u64::from(megabytes) << 20)), "{id}");
                }
            }
        }
    }

    #[test]
    fn since_accepts_durations_and_times() {
        let now = Duration::from_secs(8 * 86_400);
        for text in ["7d", "168h", "1970-01-02", "1970-01-02 00:00", "1970-01-02T01:00:00+01:00"] {
            assert_eq!(since_at(text, now), Ok(Timestamp::from_unix_ms(86_400_000)), "{text}");
        }
        for text in ["", "2", "-2h", "yesterday"] {
            since_at(text, now).expect_err(text);
        }
    }

    #[test]
    fn invalid_lifetime_gets_examples_that_are_valid() {
        for text in ["1y", "366d", "0", "500ms", "soon"] {
            assert!(lifetime(text).expect_err(text).contains("30m, 12h, 90d or 4w"));
        }
        for text in ["1s", "365d", "30m", "12h", "90d", "4w"] {
            lifetime(text).expect(text);
        }
    }

    #[test]
    fn accepts_only_positive_bare_numbers() {
        assert_eq!(positive_amount("0.1"), Ok(0.1));
        assert_eq!(positive_megabytes("30"), Ok(30.0));
        assert_eq!(positive_duration("30"), Ok(Duration::from_secs(30)));
        for text in ["0", "-1", "NaN", "inf", "1 cpu"] {
            positive_amount(text).expect_err(text);
            positive_megabytes(text).expect_err(text);
            positive_duration(text).expect_err(text);
        }
    }
}
