//! Simulates a lossy network, disconnects, and a sender that restarts from its checkpoint. After
//! the seeded faults the network heals; all updates must then have arrived in order and been
//! removed.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use mezzo_status_updates::{AcknowledgeOutcome, Backoff, Effect, Update, UpdateStreams};
use mezzo_types::{IdSource, Now, Uuid16};
use proptest::prelude::*;

type Key = u8;

struct World {
    rng: IdSource,
    now: Now,
    streams: UpdateStreams<Key, u32>,
    /// The sender's checkpoint of unacknowledged updates.
    stored: BTreeMap<Key, VecDeque<Update<u32>>>,
    /// The number to send as the body of each stream's next update; `None` after the stream's
    /// terminal update.
    next: BTreeMap<Key, Option<u32>>,
    to_receiver: VecDeque<(Key, Update<u32>)>,
    to_sender: VecDeque<(Key, Uuid16)>,
    /// Bodies in the order of their first arrival.
    received: BTreeMap<Key, Vec<u32>>,
}

const STREAMS: u64 = 5;

impl World {
    fn new(seed: u64) -> Self {
        let mut world = World {
            rng: IdSource::new([seed, 0]),
            now: Now::default(),
            streams: UpdateStreams::new(Backoff::default()),
            stored: BTreeMap::new(),
            next: BTreeMap::new(),
            to_receiver: VecDeque::new(),
            to_sender: VecDeque::new(),
            received: BTreeMap::new(),
        };
        world.streams.connected(world.now);
        world
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.rng.next_u64() % 100 < percent
    }

    fn push(&mut self, terminal: bool) {
        let key = (self.rng.next_u64() % STREAMS) as Key;
        let Some(body) = *self.next.entry(key).or_insert(Some(0)) else { return };
        let update = Update { uuid: self.rng.next_uuid(), terminal, body };
        self.next.insert(key, (!terminal).then_some(body + 1));
        self.stored.entry(key).or_default().push_back(update.clone());
        self.streams.push(self.now, key, update).unwrap();
    }

    /// Restarts the sender from its checkpoint.
    fn restart(&mut self) {
        self.streams = UpdateStreams::new(Backoff::default());
        for (key, updates) in &self.stored {
            for update in updates {
                self.streams.push(self.now, *key, update.clone()).unwrap();
            }
        }
        self.streams.connected(self.now);
    }

    fn exchange(&mut self, loss_percent: u64) {
        while let Some(Effect::Send { stream, update }) = self.streams.poll_effect() {
            if !self.chance(loss_percent) {
                self.to_receiver.push_back((stream, update));
            }
        }

        while let Some((key, update)) = self.to_receiver.pop_front() {
            let bodies = self.received.entry(key).or_default();
            let expected = bodies.len() as u32;
            assert!(update.body <= expected, "{} of {key} before {expected}", update.body);
            if update.body == expected {
                bodies.push(update.body);
            }
            if !self.chance(loss_percent) {
                self.to_sender.push_back((key, update.uuid));
            }
        }

        while let Some((key, uuid)) = self.to_sender.pop_front() {
            match self.streams.acknowledge(self.now, &key, uuid) {
                Ok(AcknowledgeOutcome::Duplicate) => continue,
                Ok(AcknowledgeOutcome::Advanced | AcknowledgeOutcome::Closed) => {
                    let first = self.stored.get_mut(&key).and_then(VecDeque::pop_front).unwrap();
                    assert_eq!(first.uuid, uuid);
                }
                // Only a late duplicate acknowledgement may be rejected, never the acknowledgement
                // of the update in flight.
                Err(_) => assert!(
                    self.stored.get(&key).is_none_or(|s| s.front().is_none_or(|u| u.uuid != uuid))
                ),
            }
        }

        self.streams.check_invariants().unwrap();
    }

    fn step(&mut self) {
        match self.rng.next_u64() % 10 {
            0..=3 => self.push(false),
            4 => self.push(true),
            5 => self.streams.disconnected(),
            6 => self.streams.connected(self.now),
            7 => self.restart(),
            _ => {
                let seconds = self.rng.next_u64() % 30;
                self.now = self.now.advanced(Duration::from_secs(seconds));
                self.streams.handle_timeout(self.now);
            }
        }
        self.exchange(40);
    }

    fn settle(&mut self) {
        self.streams.connected(self.now);
        loop {
            let before = self.stored.values().map(VecDeque::len).sum::<usize>();
            self.exchange(0);
            if self.stored.values().map(VecDeque::len).sum::<usize>() == before {
                break;
            }
        }

        for (key, next) in &self.next {
            let received = self.received.get(key).map_or(0, Vec::len) as u32;
            match next {
                Some(next) => assert_eq!(received, *next),
                None => assert!(!self.streams.contains(key), "stream {key} is not forgotten"),
            }
        }
        assert!(self.stored.values().all(VecDeque::is_empty));
    }
}

proptest! {
    #[test]
    fn all_updates_arrive_in_order_despite_losses(seed: u64, steps in 1usize..400) {
        let mut world = World::new(seed);
        for _ in 0..steps {
            world.step();
        }
        world.settle();
    }
}
