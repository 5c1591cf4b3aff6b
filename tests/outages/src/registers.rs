//! Clients ([`Registers`]) that continuously read and write role weights through any master, and
//! record a history. The linearizability check treats each role's weight as one register.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use mezzo_tests_linearizability::{Call, History, Operation};
use mezzo_tests_load::Random;
use serde_json::{Value, json};

use crate::request::{RequestError, Response, request};

/// Number of registers, which are the role weights that the clients read and write. The number is
/// small, so that clients often access the same register concurrently.
const REGISTERS: u64 = 5;
const CLIENTS: u64 = 4;
/// The default weight of a role.
const INITIAL: u64 = 1;

/// Request timeout. A master without a known leader waits one second for an election and then
/// returns an error. The timeout is slightly longer, so that the client receives that error.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1200);
/// Pause between the calls of a client. It keeps enough calls in flight without overloading the
/// machine.
const PAUSE: Duration = Duration::from_millis(15);
/// Maximum number of redirects, in case masters name each other as leader.
const MAX_HOPS: usize = 4;

/// State shared by all clients.
#[derive(Debug)]
struct Shared {
    masters: Vec<SocketAddr>,
    start_time: Instant,
    next_value: AtomicU64,
    /// Time at which the latest successful write was sent, in nanoseconds since `start_time`.
    last_served_write: AtomicU64,
    stopping: AtomicBool,
}

/// The running clients. They stop on drop.
#[derive(Debug)]
pub struct Registers {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<Result<Vec<RecordedOperation>>>>,
}

/// A recorded read or write, with the number of the register (the weight of one role) that it
/// accessed.
type RecordedOperation = (u64, Operation<u64>);

/// Operation counts of all clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OperationCounts {
    pub writes: usize,
    pub reads: usize,
    /// Number of writes with an unknown outcome.
    pub unknown: usize,
}

impl Registers {
    /// Starts the clients in the calling thread's network namespace.
    pub fn start(masters: Vec<SocketAddr>, seed: u64) -> Self {
        let shared = Arc::new(Shared {
            masters,
            start_time: Instant::now(),
            next_value: AtomicU64::new(INITIAL + 1),
            last_served_write: AtomicU64::new(0),
            stopping: AtomicBool::new(false),
        });

        let start = |number: u64| {
            let random = Random::new(seed, 1_000 + number);
            let client =
                Client { shared: Arc::clone(&shared), random, id: number, master_index: 0 };
            std::thread::spawn(move || client.run())
        };
        let clients = (0..CLIENTS).map(start).collect();
        Registers { shared, clients }
    }

    /// Returns the nanoseconds since the clients started. Pass the value to
    /// [`served_since`](Self::served_since).
    pub fn now(&self) -> u64 {
        self.shared.now()
    }

    /// Returns true if a write that started after `moment` has succeeded.
    pub fn served_since(&self, moment: u64) -> bool {
        self.shared.last_served_write.load(Ordering::Relaxed) > moment
    }

    /// # Errors
    /// Fails if a client has stopped because of an unexpected response.
    pub fn check(&mut self) -> Result<()> {
        match self.clients.iter().position(JoinHandle::is_finished) {
            None => Ok(()),
            Some(index) => {
                join(self.clients.remove(index))?;
                bail!("a client of the registry stopped unexpectedly")
            }
        }
    }

    /// Stops the clients and checks the reads and writes that they recorded.
    ///
    /// # Errors
    /// Fails if those operations are not linearizable.
    pub fn close(&mut self) -> Result<OperationCounts> {
        self.shared.stopping.store(true, Ordering::Relaxed);

        let mut counts = OperationCounts { writes: 0, reads: 0, unknown: 0 };
        let mut history = History::new(INITIAL);
        for client in self.clients.drain(..) {
            for (register, operation) in join(client)? {
                match operation.call {
                    Call::Write(_) => counts.writes += 1,
                    Call::Read(_) => counts.reads += 1,
                }
                counts.unknown += usize::from(operation.returned.is_none());
                history.push(register, operation);
            }
        }

        history.check().context("the history of the registry clients is not linearizable")?;
        Ok(counts)
    }
}

impl Drop for Registers {
    fn drop(&mut self) {
        self.shared.stopping.store(true, Ordering::Relaxed);
        for client in self.clients.drain(..) {
            // Ignore the client's result (its recorded operations or its error), because nothing
            // checks it any more.
            let _ = client.join();
        }
    }
}

fn join(client: JoinHandle<Result<Vec<RecordedOperation>>>) -> Result<Vec<RecordedOperation>> {
    client.join().map_err(|_| anyhow!("a client of the registry panicked"))?
}

impl Shared {
    fn now(&self) -> u64 {
        u64::try_from(self.start_time.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

/// The outcome of a call.
enum Outcome {
    Done(String),
    /// The call had no effect and never will.
    NoEffect,
    Unknown,
}

struct Client {
    shared: Arc<Shared>,
    random: Random,
    /// The client's id in the history that is checked for linearizability. Each id stands for one
    /// sequential client. A write with an unknown outcome stays pending forever, so the client
    /// takes a new id after such a write.
    id: u64,
    /// Index of the master that the client calls.
    master_index: usize,
}

impl Client {
    fn run(mut self) -> Result<Vec<RecordedOperation>> {
        let mut recorded = Vec::new();
        while !self.shared.stopping.load(Ordering::Relaxed) {
            let invoked = self.shared.now();
            if self.random.percent(50) {
                self.write(invoked, &mut recorded)?;
            } else {
                self.read(invoked, &mut recorded)?;
            }
            std::thread::sleep(PAUSE);
        }
        Ok(recorded)
    }

    fn write(&mut self, invoked: u64, recorded: &mut Vec<RecordedOperation>) -> Result<()> {
        let register = self.random.between(0, REGISTERS);
        let value = self.shared.next_value.fetch_add(1, Ordering::Relaxed);
        let weight = json!({ "role": role(register), "weight": value });
        let update =
            json!({ "type": "UPDATE_WEIGHTS", "update_weights": { "weight_infos": [weight] } });

        let outcome = self.call_master(&update)?;
        let returned = match outcome {
            Outcome::NoEffect => return Ok(()),
            Outcome::Done(_) => {
                self.shared.last_served_write.fetch_max(invoked, Ordering::Relaxed);
                Some(self.shared.now())
            }
            Outcome::Unknown => None,
        };

        let call = Call::Write(value);
        recorded.push((register, Operation { client: self.id, call, invoked, returned }));
        if returned.is_none() {
            self.id += CLIENTS;
        }
        Ok(())
    }

    /// Reads all registers at once.
    fn read(&mut self, invoked: u64, recorded: &mut Vec<RecordedOperation>) -> Result<()> {
        let Outcome::Done(body) = self.call_master(&json!({ "type": "GET_WEIGHTS" }))? else {
            return Ok(());
        };
        let returned = Some(self.shared.now());

        let weights = parse_weights(&body)
            .with_context(|| format!("invalid GET_WEIGHTS response: {body}"))?;
        for register in 0..REGISTERS {
            let value = weights.get(&role(register)).copied().unwrap_or(INITIAL);
            let call = Call::Read(value);
            recorded.push((register, Operation { client: self.id, call, invoked, returned }));
        }
        Ok(())
    }

    /// Sends a call to a master and follows redirects.
    fn call_master(&mut self, call: &Value) -> Result<Outcome> {
        let masters = &self.shared.masters;
        let mut master = masters[self.master_index];
        for _ in 0..MAX_HOPS {
            let response =
                match request(master, "/api/v1", Some(&call.to_string()), REQUEST_TIMEOUT) {
                    Ok(response) => response,
                    Err(error) => {
                        self.switch_master();
                        return Ok(match error {
                            RequestError::NotConnected => Outcome::NoEffect,
                            RequestError::NoResponse => Outcome::Unknown,
                        });
                    }
                };

            match response {
                Response { code: 200, body, .. } => {
                    // Switch masters occasionally, so that redirects from followers are tested too.
                    if self.random.percent(10) {
                        self.switch_master();
                    }
                    return Ok(Outcome::Done(body));
                }
                Response { code: 307, leader: Some(leader), .. } => master = leader,
                Response { code: 503, body, .. } => {
                    self.switch_master();
                    // Only "No leader elected" guarantees that the write had no effect. Any other
                    // 503 may come from a leader that replicated the write before it stepped down.
                    let had_no_effect = body == "No leader elected\n";
                    return Ok(if had_no_effect { Outcome::NoEffect } else { Outcome::Unknown });
                }
                response => {
                    bail!("master {master} gave an unexpected response to {call}: {response:?}")
                }
            }
        }

        self.switch_master();
        Ok(Outcome::NoEffect)
    }

    fn switch_master(&mut self) {
        let count = self.shared.masters.len() as u64;
        self.master_index = self.random.between(0, count) as usize;
    }
}

fn role(register: u64) -> String {
    format!("register-{register}")
}

/// Parses the response to GET_WEIGHTS.
fn parse_weights(body: &str) -> Option<BTreeMap<String, u64>> {
    let response: Value = serde_json::from_str(body).ok()?;
    let response = response.get("get_weights")?;
    // The response omits `weight_infos` if no weight has been set.
    let infos = response.get("weight_infos").and_then(Value::as_array).cloned().unwrap_or_default();
    let weight = |info: &Value| {
        let role = info.get("role")?.as_str()?.to_owned();
        Some((role, info.get("weight")?.as_f64()? as u64))
    };
    infos.iter().map(weight).collect()
}
