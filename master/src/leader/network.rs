//! Connects the cluster network (`mezzo-master-network`) to the leader loop.
//!
//! The loop puts each committed change into the `feeds` once. The stream of each agent reads them
//! in its own task, with a `reader`.

mod feeds;
mod reader;

use std::sync::Arc;

use mezzo_http_server::Charge;
use mezzo_master_network::{NetworkError, Watcher};
use mezzo_proto::internal::v1::WatchRequest;
use mezzo_proto::v1::master::{
    GetNetworkRequest, GetNetworkResponse, NetworkSettings, UpdateNetworkRequest,
};
use tokio::sync::oneshot;

pub(crate) use self::feeds::{Feeds, RoleFeeds};
pub(crate) use self::reader::Reader;
use super::framework_state::FrameworkState;
use super::{Leader, Log};

type Answer<T> = oneshot::Sender<Result<T, NetworkError>>;

/// A call on the cluster network, and its reservation in the budget for requests.
#[derive(Debug)]
pub(crate) struct NetworkMessage {
    pub(crate) call: Box<NetworkCall>,
    pub(crate) charge: Option<Arc<Charge>>,
}

/// The answers to `Get` and `Update` may show uncommitted changes.
#[derive(Debug)]
pub(crate) enum NetworkCall {
    Get(GetNetworkRequest, oneshot::Sender<GetNetworkResponse>),
    Update(UpdateNetworkRequest, Answer<NetworkSettings>),
    /// The first request on an agent's stream.
    Watch(Watcher, WatchRequest, Answer<Reader>),
    /// A later request on that stream.
    Report(Watcher, WatchRequest, Answer<RoleFeeds>),
}

impl<L: Log> Leader<L> {
    /// Executes a call, even if its caller has disconnected.
    pub(super) fn call_network(&mut self, call: NetworkCall) {
        let Self { frameworks, network_feeds: feeds, core, log, .. } = self;
        let FrameworkState { state, network, .. } = frameworks;
        match call {
            NetworkCall::Get(request, answer) => {
                self.refresh_network();
                answer.send(self.frameworks.network.describe(&self.core, &request)).ok();
            }
            NetworkCall::Update(request, answer) => {
                state.set_shortage(log.shortage());
                answer.send(network.update(state, core, &request)).ok();
            }
            NetworkCall::Watch(watcher, request, answer) => {
                let accepted = network.report(core, &watcher, &request);
                answer.send(accepted.map(|()| feeds.open(watcher.agent, request.roles))).ok();
            }
            NetworkCall::Report(watcher, request, answer) => {
                let accepted = network.report(core, &watcher, &request);
                answer.send(accepted.map(|()| feeds.follow(request.roles))).ok();
            }
        }
    }

    /// Brings the network up to date with the core. This can give the core new effects.
    pub(super) fn refresh_network(&mut self) {
        let FrameworkState { state, network, .. } = &mut self.frameworks;
        self.network_feeds.add(network.refresh(state, &self.core));
        self.meters.broken_paths.set(network.broken_path_count() as f64);
        self.apply_state_effects();
    }
}
