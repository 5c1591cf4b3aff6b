//! Chooses the marks that stay when their file is full. Older output gets coarser times.

use crate::mark::MARKS_MAX;

const SECOND_MS: u64 = 1000;
const DAY_MS: u64 = 86_400 * SECOND_MS;

/// Number of the newest marks, which all stay.
const EXACT_MARKS: usize = 32_768;
/// Maximum number of older marks. The steps below reach it only if the clock jumps.
const COARSE_MARKS_MAX: usize = 120_000;

pub struct Thinning {
    now_unix_ms: u64,
    previous_unix_ms: u64,
    seen: usize,
    kept: usize,
}

impl Thinning {
    pub fn new(now_unix_ms: u64) -> Thinning {
        Thinning { now_unix_ms, previous_unix_ms: 0, seen: 0, kept: 0 }
    }

    /// Decides on the next mark of a full file.
    pub fn keeps(&mut self, unix_ms: u64) -> bool {
        let step_ms = match self.now_unix_ms.abs_diff(unix_ms) / DAY_MS {
            0 => SECOND_MS,
            1..14 => 60 * SECOND_MS,
            14..365 => 3600 * SECOND_MS,
            _ => DAY_MS,
        };
        let begins_step = unix_ms / step_ms != self.previous_unix_ms / step_ms;
        let is_kept =
            self.seen >= MARKS_MAX - EXACT_MARKS || (begins_step && self.kept < COARSE_MARKS_MAX);

        self.previous_unix_ms = unix_ms;
        self.seen += 1;
        self.kept += usize::from(is_kept);
        is_kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_task_keeps_seconds_for_a_day_and_minutes_before() {
        let mut times = Vec::new();
        for now in (DAY_MS..4 * DAY_MS).step_by(250) {
            if times.len() == MARKS_MAX {
                let mut thinning = Thinning::new(now);
                times.retain(|time| thinning.keeps(*time));
            }
            times.push(now);
        }

        let longest_gap = |times: &[u64]| times.windows(2).map(|pair| pair[1] - pair[0]).max();
        let last_day = times.partition_point(|time| *time < 3 * DAY_MS);
        assert!(times.len() <= MARKS_MAX);
        assert_eq!(times[0], DAY_MS);
        assert_eq!(longest_gap(&times), Some(60_000));
        assert_eq!(longest_gap(&times[last_day..]), Some(1000));
        assert_eq!(longest_gap(&times[times.len() - EXACT_MARKS..]), Some(250));
    }
}
