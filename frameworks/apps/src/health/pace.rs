//! The pause between two surveys. It follows their size and not their duration, because timeouts
//! make a survey slow just when it has news.

use std::time::Duration;

const PAUSE_MIN: Duration = Duration::from_secs(10);
/// Limits the master's work for the lists to 250 agents per second.
const PER_LISTED_AGENT: Duration = Duration::from_millis(4);
/// Limits the connections that the master relays to 20 per second.
const PER_CALLED_AGENT: Duration = Duration::from_millis(50);

/// The size of the latest survey.
#[derive(Default)]
pub(super) struct Pace {
    pub(super) listed_agents: usize,
    pub(super) called_agents: usize,
}

impl Pace {
    pub(super) fn pause(&self) -> Duration {
        let listing = PER_LISTED_AGENT * self.listed_agents as u32;
        let calling = PER_CALLED_AGENT * self.called_agents as u32;
        PAUSE_MIN.max(listing + calling)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_grows_with_the_cluster() {
        for (listed_agents, called_agents, pause_s) in
            [(50, 50, 10), (5000, 0, 20), (5000, 5000, 270)]
        {
            assert_eq!(Pace { listed_agents, called_agents }.pause().as_secs(), pause_s);
        }
    }
}
