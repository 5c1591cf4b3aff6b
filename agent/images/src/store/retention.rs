//! The policy of garbage collection: how much to free, and which unused data to spare.

use std::time::Duration;

use super::Space;

/// Garbage collection frees this multiple of the headroom, so that the disk does not stay at the
/// level at which it starts.
const TARGET_FACTOR: f64 = 1.5;
/// Time for which an image counts as recently used. It covers a drain, a back-off, and the pause of
/// a daily job.
const RECENT_IMAGE: Duration = Duration::from_secs(48 * 3600);
/// The same for a cached file. It is shorter, because nothing shows that a deployment has replaced
/// a file.
const RECENT_FILE: Duration = Duration::from_secs(3600);
/// Number of new images of a repository after which an image that stayed unused meanwhile counts as
/// replaced. Otherwise frequent deployments would fill the disk with recent images.
const SUCCESSORS_MAX: u32 = 2;
/// Time after the agent's start in which nothing expires. A machine can boot with a wrong clock, or
/// after a long pause, and its apps then need their images.
const EXPIRY_DELAY: Duration = Duration::from_secs(6 * 3600);

/// The treatment of recently used images and cached files, which a restart may need while their
/// source is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recent {
    Keep,
    /// Like `Remove`, but spare what may be newer than the schedulers' lists of needed images.
    KeepNewest,
    /// Remove them if all other unused data is not enough.
    Remove,
}

/// The classes of unused data, in the order of their removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Age {
    Expired,
    Old,
    Recent,
}

/// See the fields of [`ImagesConfig`](crate::ImagesConfig).
#[derive(Clone, Copy)]
pub(super) struct Retention {
    pub(super) headroom: f64,
    pub(super) max_age: Duration,
}

impl Retention {
    /// Returns the policy for a store that has been open for `uptime`.
    pub(super) fn at_uptime(self, uptime: Duration) -> Retention {
        if uptime < self.max_age.min(EXPIRY_DELAY) {
            Retention { max_age: Duration::MAX, ..self }
        } else {
            self
        }
    }

    /// Returns the amount to free before `extra_bytes` are written.
    pub(super) fn missing_bytes(self, space: Space, extra_bytes: u64) -> u64 {
        let available = space.available.saturating_sub(extra_bytes);
        let headroom = space.total as f64 * self.headroom;
        if available >= headroom as u64 {
            return 0;
        }
        (headroom * TARGET_FACTOR) as u64 - available
    }

    pub(super) fn age_of_image(self, unused_for: Duration, successors: u32) -> Age {
        self.age(unused_for, unused_for < RECENT_IMAGE && successors < SUCCESSORS_MAX)
    }

    pub(super) fn age_of_file(self, unused_for: Duration) -> Age {
        self.age(unused_for, unused_for < RECENT_FILE)
    }

    fn age(self, unused_for: Duration, is_recent: bool) -> Age {
        if unused_for >= self.max_age {
            Age::Expired
        } else if is_recent {
            Age::Recent
        } else {
            Age::Old
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 3600);
    const RETENTION: Retention = Retention { headroom: 0.2, max_age: DAY.saturating_mul(30) };

    #[test]
    fn starts_at_the_headroom_and_frees_beyond_it() {
        let missing = |extra| RETENTION.missing_bytes(Space { available: 200, total: 1000 }, extra);
        assert_eq!([0, 1].map(missing), [0, 101]);
    }

    #[test]
    fn image_ages_with_time_and_with_its_successors() {
        let ages = [(1, 1), (1, 2), (2, 0), (30, 0)]
            .map(|(days, successors)| RETENTION.age_of_image(DAY * days, successors));
        assert_eq!(ages, [Age::Recent, Age::Old, Age::Old, Age::Expired]);
        assert_eq!(RETENTION.at_uptime(DAY / 24).age_of_image(DAY * 30, 0), Age::Old);
    }
}
