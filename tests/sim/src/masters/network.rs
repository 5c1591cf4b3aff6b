//! The simulated network between masters: messages, snapshot transfers and partitions.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_replicated_log::simulation::{Recipient, Spool, describe, send_state};

use super::process::catch_crash;
use super::world::{SimEvent, World};
use crate::rng::Rng;
use crate::world::MS;

/// A snapshot transfer in progress.
pub(crate) struct Transfer {
    recipient: Recipient,
    /// The number of process starts of the sender and of the receiver when the transfer began. The
    /// transfer fails if either process has died or restarted since.
    incarnations: [u64; 2],
    frames: std::vec::IntoIter<Vec<u8>>,
    spool: Option<Spool>,
}

/// The state and quality of the network.
pub(crate) struct Network {
    rng: Rng,
    /// The `(from, to)` directions that are cut.
    cuts: BTreeSet<(u64, u64)>,
    transfers: BTreeMap<u64, Transfer>,
    next_transfer: u64,
    /// Percentage of messages that are lost.
    pub(crate) lost_percent: u64,
    pub(crate) duplicated_percent: u64,
    /// Maximum message delay.
    pub(crate) delay_max_ns: u64,
}

impl Network {
    pub(crate) fn new(mut rng: Rng) -> Self {
        let mut percent = || [0, 0, 2, 10][rng.below(4) as usize];
        Self {
            lost_percent: percent(),
            duplicated_percent: percent(),
            delay_max_ns: rng.skewed(MS, 500 * MS),
            rng,
            cuts: BTreeSet::new(),
            transfers: BTreeMap::new(),
            next_transfer: 0,
        }
    }

    fn delay(&mut self) -> u64 {
        self.rng.skewed(MS / 10, self.delay_max_ns)
    }

    pub(crate) fn cut(&mut self, cuts: &[(u64, u64)]) {
        self.cuts.extend(cuts);
    }

    pub(crate) fn heal(&mut self, cuts: &[(u64, u64)]) {
        self.cuts.retain(|cut| !cuts.contains(cut));
    }

    /// Ends all network faults.
    pub(crate) fn heal_all(&mut self) {
        self.cuts.clear();
        self.lost_percent = 0;
        self.duplicated_percent = 0;
        self.delay_max_ns = 5 * MS;
    }
}

impl World {
    pub(crate) fn send(&mut self, from: u64, to: u64, message: Vec<u8>) {
        let network = &mut self.network;
        if network.rng.chance(network.lost_percent) {
            return;
        }
        if network.rng.chance(network.duplicated_percent) {
            let at = self.now_ns + network.delay();
            self.queue.push(at, SimEvent::Message { from, to, message: message.clone() });
        }
        let at = self.now_ns + network.delay();
        self.queue.push(at, SimEvent::Message { from, to, message });
    }

    pub(crate) fn deliver_message(&mut self, from: u64, to: u64, message: &[u8]) {
        if self.network.cuts.contains(&(from, to)) {
            return;
        }
        if self.members.get(&to).is_none_or(|member| member.process.is_none()) {
            let at = self.now_ns + self.network.delay();
            self.queue.push(at, SimEvent::Unreachable { member: from, peer: to });
            return;
        }

        self.note(format_args!("{from} -> {to}: {}", describe(message)));
        self.act(to, |node, emit| {
            // Ignore the error. It only means that the node rejected this message, for example
            // because the sender was removed from the group.
            let _ = node.step(Some(from), message, emit);
            Ok(())
        });
    }

    fn incarnation(&self, id: u64) -> Option<u64> {
        self.members
            .get(&id)
            .filter(|member| member.process.is_some())
            .map(|member| member.incarnation)
    }

    pub(crate) fn send_state(&mut self, recipient: Recipient) {
        let Recipient { to, from, .. } = recipient;
        let is_busy = self.network.transfers.values().any(|other| other.recipient.to == to);
        let incarnations = self.incarnation(from).zip(self.incarnation(to));

        let sender = self
            .members
            .get(&from)
            .and_then(|member| member.process.as_ref().zip(member.config.state.as_ref()));
        let mut frames = Vec::new();
        let is_read = sender.is_some_and(|(process, state)| {
            let mut sink = |frame| {
                frames.push(frame);
                Ok(())
            };
            send_state(process.store(), state, recipient, &mut sink).is_ok()
        });

        let at = self.now_ns + self.network.delay();
        let (sender_incarnation, receiver_incarnation) = match incarnations {
            Some(incarnations) if is_read && !is_busy => incarnations,
            _ => {
                self.queue.push(at, SimEvent::SnapshotSent { recipient, is_complete: false });
                return;
            }
        };

        self.note(format_args!("member {from} sends a snapshot to member {to}"));
        let transfer = Transfer {
            recipient,
            incarnations: [sender_incarnation, receiver_incarnation],
            frames: frames.into_iter(),
            spool: None,
        };
        let number = self.network.next_transfer;
        self.network.next_transfer += 1;
        self.network.transfers.insert(number, transfer);
        self.queue.push(at, SimEvent::Frame { transfer: number });
    }

    /// Delivers the next chunk (frame) of the snapshot transfer `number` to its receiver.
    pub(crate) fn deliver_frame(&mut self, number: u64) {
        let Some(mut transfer) = self.network.transfers.remove(&number) else { return };
        let recipient @ Recipient { to, from, .. } = transfer.recipient;
        let both_alive =
            [self.incarnation(from), self.incarnation(to)] == transfer.incarnations.map(Some);
        let is_cut = self.network.cuts.contains(&(from, to));
        let receiver = self.members.get(&to).and_then(|member| member.process.as_ref());
        let at = self.now_ns + self.network.delay();

        // The first frame opens the spool. `None` means that the transfer has failed.
        let is_last_frame = catch_crash(|| {
            Ok(match (receiver, transfer.frames.next(), &mut transfer.spool) {
                (Some(_), Some(frame), Some(spool)) if both_alive && !is_cut => {
                    spool.add(&frame).ok()
                }
                (Some(process), Some(frame), slot) if both_alive && !is_cut => {
                    let node = &process.node;
                    *slot = Spool::begin(process.store(), node.config(), node.group(), &frame).ok();
                    slot.as_ref().map(|_| false)
                }
                _ => None,
            })
        });
        let is_last_frame = match is_last_frame {
            Ok(added) => added,
            Err(exit) => {
                self.queue.push(at, SimEvent::SnapshotSent { recipient, is_complete: false });
                self.handle_exit(to, Err(exit));
                return;
            }
        };

        if is_last_frame == Some(false) {
            self.network.transfers.insert(number, transfer);
            self.queue.push(at, SimEvent::Frame { transfer: number });
            return;
        }

        let is_complete = is_last_frame == Some(true);
        self.note(format_args!(
            "the snapshot transfer from member {from} to member {to} ended, complete: {is_complete}"
        ));
        self.queue.push(at, SimEvent::SnapshotSent { recipient, is_complete });
        if is_complete && let Some(spool) = transfer.spool {
            self.act(to, |node, emit| node.restore(spool, emit));
        }
    }
}
