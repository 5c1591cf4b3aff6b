//! The parts in which schedulers differ.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use mezzo_access::{Caller, SchedulerLeader};
use mezzo_sdk::state::{Entry, StateError};
use mezzo_sdk::v1::master::NetworkSettings;
use mezzo_sdk::{Event, v1};
use mezzo_telemetry::{Families, Labels, Metrics};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::{Handle, ShellError, Term};

/// Connects a core to the masters. The value outlives terms of leadership.
pub trait Framework: Send {
    /// The state of one term, which request handlers share.
    type State: Send + Sync + 'static;

    /// Builds the state from the stored entries. Also returns the framework's description, with its
    /// stored id. An encrypted entry may be `unreadable`, and then has an empty value.
    ///
    /// `is_from_backup` is true if the masters were restored from a backup since a leader last
    /// finished its first round. The entries may then lack running tasks, and the first round must
    /// store that fact.
    ///
    /// With a `disk_shortage`, the term is read-only: its writes, launches and kills are discarded,
    /// so the core must only follow its tasks.
    fn restore(
        &mut self,
        entries: Vec<Entry>,
        is_from_backup: bool,
        disk_shortage: Option<String>,
    ) -> Result<(Self::State, v1::FrameworkInfo), ShellError>;

    /// Starts tasks that run beside the loop. The end of the term cancels them.
    fn spawn_companions(&self, _tasks: &mut JoinSet<()>, _leader: &Arc<Handle<Self::State>>) {}

    /// Passes an event of the master to the core.
    fn handle(state: &mut Self::State, event: Event);

    /// Reports new settings of the cluster network, before the events of a round. A term starts
    /// with `None`: off.
    fn set_cluster_network(_state: &mut Self::State, _settings: Option<NetworkSettings>) {}

    /// Fires the core's timers, and carries out its effects.
    fn finish_round(
        &mut self,
        state: &mut Self::State,
        term: &mut Term,
    ) -> impl Future<Output = Result<(), StateError>> + Send;

    /// Reports, between two rounds, that the masters still regard this copy as the leader.
    fn lease_renewed(&mut self, _state: &Self::State) {}

    /// Returns the time of the core's next timer.
    fn deadline(state: &Self::State) -> Option<Instant>;

    /// Returns whether the term should end.
    fn abdicates(_state: &Self::State) -> bool {
        false
    }

    /// Does a standby's work until the connection to `leader` fails. Calls `synced` once requests
    /// may be forwarded.
    fn follow(
        &mut self,
        leader: &SchedulerLeader,
        synced: &(dyn Fn() + Sync),
    ) -> impl Future<Output = io::Result<Infallible>> + Send;
}

/// Answers authenticated requests.
pub trait Api: Send + Sync + 'static {
    type State: Send + Sync + 'static;

    /// Answers a request on the leader. `ip` is the client's address, unless a master has relayed
    /// the request.
    fn answer(
        &self,
        leader: &Handle<Self::State>,
        caller: Caller,
        ip: Option<IpAddr>,
        request: Request,
    ) -> impl Future<Output = Response> + Send;

    fn metrics(&self) -> &Metrics;

    /// Returns the body of `/metrics`.
    fn metrics_json(&self) -> String {
        self.metrics().render_snapshot()
    }

    /// Updates the gauges before a scrape, and returns the series of single apps or services. Only
    /// the leader has a state.
    fn observe(&self, state: Option<&Self::State>) -> Families;

    /// Returns whether `caller` may see a series of [`observe`](Self::observe).
    fn may_view_series(caller: &Caller, labels: &Labels) -> bool;
}
