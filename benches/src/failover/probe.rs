//! A framework that records the time of its first offer after each connection.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use mezzo_sdk::{Event, Framework, Scheduler};
use tokio::sync::watch;

const TIMEOUT: Duration = Duration::from_secs(120);

/// The role of the probe framework, which times its first offer after a failover. Every agent
/// reserves resources for this role, so the probe gets offers even when the cluster is full.
pub const ROLE: &str = "probe";

pub struct Probe {
    /// Time of the first offer on the current connection.
    first_offer: watch::Receiver<Option<Instant>>,
}

impl Probe {
    /// Subscribes the probe framework. It neither accepts nor declines its offers.
    pub async fn subscribe(masters: &str) -> Result<Probe> {
        let framework = Framework::new("probe", "nobody").roles([ROLE]).failover_timeout(TIMEOUT);
        let connected = Scheduler::connect(masters, framework).await;
        let (calls, mut events) = connected.context("cannot subscribe the probe framework")?;

        let (first_offer_sender, first_offer) = watch::channel(None);
        tokio::spawn(async move {
            // Keep `calls` alive: the subscription ends when either `calls` or `events` is dropped.
            let _calls = calls;
            while let Ok(event) = events.next().await {
                match event {
                    Event::Offers(_) => {
                        first_offer_sender.send_if_modified(|first| {
                            let is_first = first.is_none();
                            if is_first {
                                *first = Some(Instant::now());
                            }
                            is_first
                        });
                    }
                    Event::Disconnected { .. } => {
                        first_offer_sender.send_replace(None);
                    }
                    _ => {}
                }
            }
        });
        Ok(Probe { first_offer })
    }

    /// Waits for a connection whose first offer arrives after `moment`, and returns the time of
    /// that offer.
    pub async fn wait_for_offer_after(&mut self, moment: Instant) -> Result<Instant> {
        let is_after = |offered: &Option<Instant>| offered.is_some_and(|offered| offered > moment);
        let waiting = tokio::time::timeout(TIMEOUT, self.first_offer.wait_for(is_after));
        let offered = waiting
            .await
            .context("timed out waiting for an offer")?
            .context("the probe framework has stopped")?;
        offered.context("timed out waiting for an offer")
    }
}
