//! Simulated connections. Each connection delivers messages in order, with its own latency, until
//! it is closed or breaks. A broken connection drops messages in flight, and both ends notice only
//! after a delay.

use std::collections::BTreeMap;

use crate::apps::SchedulerId;
use crate::rng::Rng;

/// A connection id, unique within a run. The state machines of master and agent also use it as
/// their id for the connection: the link id for an agent's connection, and the stream id for a
/// framework's subscription.
pub(crate) type ConnId = u64;

/// One end of a connection. The client is the agent or framework that connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Client,
    Master,
}

impl End {
    pub(crate) fn other(self) -> End {
        match self {
            End::Client => End::Master,
            End::Master => End::Client,
        }
    }
}

/// The client of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Client {
    Agent(usize),
    Framework(usize),
    Scheduler(SchedulerId),
}

#[derive(Debug)]
pub(crate) struct Conn {
    pub(crate) client: Client,
    /// The index of the master process at the other end. Each start of a master gets a new index.
    pub(crate) master: usize,
    /// True for each end that is still open. Index 0 is the client (agent or framework), and index
    /// 1 is the master.
    open: [bool; 2],
    /// True for each direction that drops messages. Index 0 is towards the client (agent or
    /// framework), and index 1 is towards the master.
    cut: [bool; 2],
    /// Arrival time of the last message in each direction.
    last_arrival_ns: [u64; 2],
    /// The minimum delay of a message on this connection.
    latency_ns: u64,
}

/// All connections of a run.
#[derive(Debug)]
pub(crate) struct Network {
    conns: BTreeMap<ConnId, Conn>,
    next_id: ConnId,
    rng: Rng,
    /// Upper bound for the latency that is randomly chosen for each new connection.
    latency_max_ns: u64,
}

fn index(end: End) -> usize {
    match end {
        End::Client => 0,
        End::Master => 1,
    }
}

impl Network {
    pub(crate) fn new(mut rng: Rng) -> Self {
        let latency_max_ns = rng.skewed(100_000, 200_000_000);
        Network { conns: BTreeMap::new(), next_id: 1, rng, latency_max_ns }
    }

    pub(crate) fn open(&mut self, client: Client, master: usize) -> ConnId {
        let id = self.next_id;
        self.next_id += 1;
        let latency_ns = self.rng.skewed(50_000, self.latency_max_ns);
        let conn = Conn {
            client,
            master,
            open: [true; 2],
            cut: [false; 2],
            last_arrival_ns: [0; 2],
            latency_ns,
        };
        self.conns.insert(id, conn);
        id
    }

    pub(crate) fn get(&self, id: ConnId) -> Option<&Conn> {
        self.conns.get(&id)
    }

    /// Returns the arrival time of a message sent to `to` now, or `None` if the sender's end is
    /// closed.
    pub(crate) fn send(&mut self, now: u64, id: ConnId, to: End) -> Option<u64> {
        let conn = self.conns.get_mut(&id)?;
        if !conn.open[index(to.other())] {
            return None;
        }
        let delay = conn.latency_ns + self.rng.skewed(1_000, conn.latency_ns.max(2_000));
        let at = conn.last_arrival_ns[index(to)].max(now + delay);
        conn.last_arrival_ns[index(to)] = at;
        Some(at)
    }

    /// Returns true if a message to `to` can be delivered.
    pub(crate) fn can_deliver(&self, id: ConnId, to: End) -> bool {
        let conn = self.conns.get(&id);
        conn.is_some_and(|conn| conn.open[index(to)] && !conn.cut[index(to)])
    }

    pub(crate) fn is_open(&self, id: ConnId, end: End) -> bool {
        self.conns.get(&id).is_some_and(|conn| conn.open[index(end)])
    }

    /// Closes one end. Returns the time at which the peer notices, unless the peer is closed or cut
    /// off.
    pub(crate) fn close(&mut self, now: u64, id: ConnId, end: End) -> Option<u64> {
        let at = self.send(now, id, end.other());
        let conn = self.conns.get_mut(&id)?;
        conn.open[index(end)] = false;
        let open = conn.open[index(end.other())];
        let cut = conn.cut[index(end.other())];
        if conn.open == [false; 2] {
            self.conns.remove(&id);
        }

        if open && !cut { at } else { None }
    }

    /// Drops all messages to `to` from now on.
    pub(crate) fn cut(&mut self, id: ConnId, to: End) {
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.cut[index(to)] = true;
        }
    }

    pub(crate) fn conns_of_master(&self, master: usize) -> Vec<ConnId> {
        self.matching(|conn| conn.master == master)
    }

    pub(crate) fn conns_of_client(&self, client: Client) -> Vec<ConnId> {
        self.matching(|conn| conn.client == client)
    }

    fn matching(&self, wanted: impl Fn(&Conn) -> bool) -> Vec<ConnId> {
        self.conns.iter().filter(|(_, conn)| wanted(conn)).map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delivers_in_order_and_drops_after_cut() {
        let mut network = Network::new(Rng::new(5, 5));
        let id = network.open(Client::Agent(0), 0);
        let arrivals = Vec::from_iter((0..50).map(|now| network.send(now, id, End::Master)));
        assert!(arrivals.is_sorted() && arrivals.iter().all(Option::is_some));

        network.cut(id, End::Master);
        assert!(!network.can_deliver(id, End::Master) && network.can_deliver(id, End::Client));
        assert_eq!(
            network.close(60, id, End::Client),
            None,
            "the master should not notice the close on a cut link"
        );
        assert!(network.is_open(id, End::Master));

        assert_eq!(network.close(70, id, End::Master), None);
        assert!(network.get(id).is_none());
    }

    #[test]
    fn delivers_sent_messages_before_close() {
        let mut network = Network::new(Rng::new(6, 6));
        let id = network.open(Client::Framework(0), 0);
        let sent = network.send(0, id, End::Client);
        let closed = network.close(0, id, End::Master);
        assert!(closed >= sent && sent.is_some());
        assert_eq!(network.send(1, id, End::Client), None);
    }
}
