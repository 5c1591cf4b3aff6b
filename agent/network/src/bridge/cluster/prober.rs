//! The task that probes the peers and answers their probes. [`crate::peers`] makes the decisions.

use std::collections::BTreeMap;
use std::net::{self, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{io, iter};

use ipnet::Ipv4Net;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::echo::{EchoClient, PAYLOAD_BYTES_MAX, PEER_PORT};
use super::state::{self, FAULTS};
use super::{Cluster, replace_if_different, update_report};
use crate::blocking::unblock;
use crate::bridge::probe::Probe;
use crate::error::{failed_to, log_failure};
use crate::peers::{Path, Roster};
use crate::{ClusterReport, PathFault, PeerVerdicts, TunnelSettings};

/// Maximum number of answers that are read from one peer at a time.
const ANSWERS_MAX: usize = 256;

/// The inputs and outputs of the prober. They outlast it, because it ends with its subnet.
#[derive(Clone, Default)]
pub(super) struct ProberChannels {
    pub tunnel: watch::Sender<Option<TunnelSettings>>,
    pub used_backends: watch::Sender<Vec<Ipv4Addr>>,
    pub needs_used_backends: watch::Sender<bool>,
    pub verdicts: watch::Sender<PeerVerdicts>,
}

pub(super) struct Prober {
    probe: Arc<Probe>,
    channels: ProberChannels,
    report: watch::Sender<ClusterReport>,
    /// Path of the cluster network's files, without the extension.
    stem: PathBuf,
    start: Instant,
    roster: Roster,
    mtu: u32,
    targets: BTreeMap<Ipv4Net, Target>,
    /// The content of the file. Without it, a restart would bring failing peers back into service.
    faults: BTreeMap<Ipv4Net, PathFault>,
}

struct Target {
    client: EchoClient,
    path: Path,
}

impl Prober {
    /// Publishes the verdicts of the agent's previous run, and then probes until the result is
    /// dropped. Blocks.
    pub fn spawn(probe: Arc<Probe>, cluster: &Cluster) -> io::Result<AbortOnDropHandle<()>> {
        let bind = || net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PEER_PORT));
        let server = probe.namespace().enter(bind)?;
        server.set_nonblocking(true)?;
        let server = UdpSocket::from_std(server)?;

        let mut prober = Self {
            probe,
            channels: cluster.prober.clone(),
            report: cluster.report.clone(),
            stem: cluster.stem.clone(),
            start: Instant::now(),
            roster: Roster::default(),
            mtu: 0,
            targets: BTreeMap::new(),
            faults: log_failure(state::read(&cluster.stem, FAULTS)).flatten().unwrap_or_default(),
        };
        prober.adopt_settings();
        Ok(AbortOnDropHandle::new(tokio::spawn(prober.run(server))))
    }

    async fn run(mut self, server: UdpSocket) {
        let mut tunnel = self.channels.tunnel.subscribe();
        let mut used_backends = self.channels.used_backends.subscribe();
        tunnel.mark_changed();

        let mut payload = [0; PAYLOAD_BYTES_MAX];
        let mut next_round = None;
        loop {
            // All arms are cancel-safe.
            tokio::select! {
                received = server.recv_from(&mut payload) => {
                    if let Ok((bytes, SocketAddr::V4(sender))) = received {
                        server.try_send_to(&payload[..bytes], sender.into()).ok();
                        self.note_probe(*sender.ip());
                    }
                    continue;
                }
                _ = tunnel.changed() => {
                    self.adopt_settings();
                    self.select_targets().await;
                }
                _ = used_backends.changed() => self.select_targets().await,
                () = sleep_until(next_round.unwrap_or(self.start)), if next_round.is_some() => {}
            }

            next_round = self.exchange_probes();
            self.publish_faults().await;
        }
    }

    fn adopt_settings(&mut self) {
        if let Some(tunnel) = &*self.channels.tunnel.borrow() {
            self.roster = Roster::new(tunnel);
            self.mtu = tunnel.mtu();
        }
        replace_if_different(&self.channels.needs_used_backends, self.roster.has_distant_peers());
        self.publish_verdicts();
    }

    async fn select_targets(&mut self) {
        // A fault does not end because the clients have given up.
        let failing = self.faults.keys().map(Ipv4Net::network);
        let used = self.channels.used_backends.borrow().clone();
        let mut selected = self.roster.select(used.into_iter().chain(failing));
        self.targets.retain(|subnet, _| selected.remove(subnet));

        for subnet in selected {
            let probe = Arc::clone(&self.probe);
            let opened =
                unblock(move || probe.namespace().enter(|| EchoClient::open(subnet))).await;
            if let Some(client) = log_failure(opened.map_err(failed_to("probe another machine"))) {
                let path = Path::new(self.now_ms(), self.faults.get(&subnet).copied());
                self.targets.insert(subnet, Target { client, path });
            }
        }
    }

    fn note_probe(&mut self, sender: Ipv4Addr) {
        let now_ms = self.now_ms();
        // Tasks can send from their machine's gateway, like `mezzo doctor`.
        if let Some(peer) = self.roster.owner(sender)
            && sender == peer.subnet.network()
            && let Some(target) = self.targets.get_mut(&peer.subnet)
        {
            target.path.handle_probe(now_ms);
        }
    }

    /// Sends the probes that are due, and returns the time of the next probe. Answers matter only
    /// at these times, so they wait in their sockets instead of waking the task.
    fn exchange_probes(&mut self) -> Option<Instant> {
        let now_ms = self.now_ms();
        for Target { client, path } in self.targets.values_mut() {
            for answer in iter::from_fn(|| client.receive()).take(ANSWERS_MAX) {
                path.handle_answer(answer);
            }
            while let Some(size) = path.poll_probe(now_ms) {
                if let Some(answer) = client.send(size, self.mtu) {
                    path.handle_answer(answer);
                }
            }
        }

        let next_ms = self.targets.values().map(|target| target.path.poll_timeout()).min()?;
        Some(self.start + Duration::from_millis(next_ms))
    }

    async fn publish_faults(&mut self) {
        let lasting = self.judge(Path::lasting_fault);
        if self.report.borrow().failing_peers != lasting {
            update_report(&self.report, |report| report.failing_peers = lasting);
        }

        let faults = self.judge(Path::fault);
        if faults != self.faults {
            self.log_changes(&faults);
            self.faults.clone_from(&faults);
            self.publish_verdicts();
            let stem = self.stem.clone();
            unblock(move || state::write(&stem, FAULTS, &faults)).await;
        }
    }

    fn judge(&self, fault: fn(&Path, u64) -> Option<PathFault>) -> BTreeMap<Ipv4Net, PathFault> {
        let now_ms = self.now_ms();
        let targets = self.targets.iter();
        targets
            .filter_map(|(subnet, target)| Some((*subnet, fault(&target.path, now_ms)?)))
            .collect()
    }

    fn log_changes(&self, faults: &BTreeMap<Ipv4Net, PathFault>) {
        for peer in self.targets.keys().filter_map(|subnet| self.roster.owner(subnet.network())) {
            let machine = peer.hostname.as_str();
            match (self.faults.get(&peer.subnet), faults.get(&peer.subnet)) {
                (None, Some(fault)) => {
                    tracing::warn!(machine, ?fault, "avoiding a machine that fails its probes");
                }
                (Some(_), None) => tracing::info!(machine, "a machine passes its probes again"),
                _ => {}
            }
        }
    }

    fn publish_verdicts(&self) {
        let mut verdicts = PeerVerdicts::default();
        for (subnet, fault) in &self.faults {
            if let Some(peer) = self.roster.owner(subnet.network()) {
                verdicts.insert(peer, *fault);
            }
        }
        replace_if_different(&self.channels.verdicts, verdicts);
    }

    fn now_ms(&self) -> u64 {
        self.start.elapsed().as_millis() as u64
    }
}
