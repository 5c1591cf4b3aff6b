//! Cron expressions.

use croner::Cron;
use jiff::Timestamp;
use jiff::tz::TimeZoneDatabase;

/// The longest time until February 29 falls on the same weekday again.
const SEARCHED_YEARS: i16 = 40;

/// Returns the first scheduled time after `unix_ms`, or `None` if the schedule is invalid or has
/// ended. `cron` has five fields, six with leading seconds, or is a name such as `@daily`. `zone`
/// is a name such as `UTC` or `Europe/Berlin`.
pub fn next_cron_time(cron: &str, zone: &str, unix_ms: i64) -> Option<i64> {
    let second = Timestamp::from_millisecond(unix_ms / 1000 * 1000).ok()?;
    let start = second.to_zoned_datetime(TimeZoneDatabase::bundled().get(zone).ok()?);
    let cron: Cron = with_years(cron, start.year()).parse().ok()?;
    Some(cron.find_next_occurrence(&start, false).ok()?.timestamp().as_millisecond())
}

/// Adds a range of years to the expression. The search would otherwise try each second that
/// daylight saving time skips, until the year 5000.
fn with_years(cron: &str, year: i16) -> String {
    let seconds = match cron.split_whitespace().count() {
        1 => return cron.to_owned(),
        5 => "0 ",
        _ => "",
    };
    format!("{seconds}{cron} {year}-{}", year + SEARCHED_YEARS)
}
