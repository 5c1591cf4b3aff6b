//! A server outside the platform, to which services report their events.

use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::thread;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Machine, retry};
use parking_lot::Mutex;

/// Records lines of the form `SUBJECT EVENT`, until the test ends.
pub(super) struct Witness {
    address: SocketAddr,
    lines: Arc<Mutex<Vec<String>>>,
}

impl Witness {
    pub(super) fn start(machine: &Machine) -> Result<Self> {
        let listener = machine.host().run(|| TcpListener::bind((machine.ip(), 0)))?;
        let witness = Self { address: listener.local_addr()?, lines: Arc::default() };

        let lines = Arc::clone(&witness.lines);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                if let Some(Ok(line)) = BufReader::new(&client).lines().next() {
                    lines.lock().push(line);
                }
            }
        });
        Ok(witness)
    }

    /// Returns the source of the command `report SUBJECT EVENT`. The command ends after its event
    /// is recorded, so the order of the events is the order of their causes.
    pub(super) fn client_script(&self) -> String {
        format!("#!/bin/sh\necho \"$*\" | nc -w 5 {} {}", self.address.ip(), self.address.port())
    }

    /// Waits for at least `count` events of `subject`, and returns all its events.
    pub(super) fn wait_for(&self, subject: &str, count: usize) -> Result<Vec<String>> {
        let prefix = format!("{subject} ");
        retry(&format!("{count} events of {subject}"), || {
            let lines = self.lines.lock();
            let events = lines.iter().filter_map(|line| line.strip_prefix(&prefix));
            let events = Vec::from_iter(events.map(str::to_owned));
            ensure!(events.len() >= count, "the events are {events:?}");
            Ok(events)
        })
    }

    /// Waits for the `expected` events of `subject`. Fails if it has other or further events.
    pub(super) fn expect(&self, subject: &str, expected: &[&str]) -> Result<()> {
        let events = self.wait_for(subject, expected.len())?;
        ensure!(events == expected, "the events of {subject} are {events:?}, not {expected:?}");
        Ok(())
    }
}
