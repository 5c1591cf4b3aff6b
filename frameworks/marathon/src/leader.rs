//! The leader's loop around the core.
//!
//! A round passes a batch of inputs and requests to the core, and stores the resulting changes. The state stays locked
//! until then, and responses, events and calls to the master are held back, so an unstored change is never visible.

mod connection;
mod handle;
mod names;
mod state;
mod subscribers;

use std::sync::Arc;

use futures::FutureExt;
use mezzo_access::SchedulerLeader;
use mezzo_marathon_core::{Effect, InstanceId};
use mezzo_marathon_model::PathId;
use mezzo_sdk::state::{Batch, Lease};
use mezzo_sdk::v1::scheduler::Call;
use mezzo_sdk::{Event, Master};
use tokio::sync::{RwLock, mpsc};
use tokio::time::{Instant, sleep_until};

use self::connection::Connection;
pub(crate) use self::handle::Handle;
use self::handle::Job;
use self::names::Names;
pub(crate) use self::state::State;
pub(crate) use self::subscribers::{KEEP_ALIVE, Topic};
use crate::endpoints::{self, Update};
use crate::routes::Routes;
use crate::server::Node;
use crate::{MarathonError, view};

/// Maximum number of the master's events in one round. A large round shares a write, but delays its first input.
const EVENTS_PER_ROUND: usize = 1024;

/// Capacity of the queue of requests, and their maximum number in one round.
const JOBS_PER_ROUND: usize = 64;

pub(crate) struct Leader<'a> {
    state: Arc<RwLock<State>>,
    jobs: mpsc::Receiver<Job>,
    lease: Lease,
    connection: Connection,
    names: Names,
    routes: &'a mut Routes,
}

impl<'a> Leader<'a> {
    /// Loads the state, subscribes to the master and runs the first round.
    pub(crate) async fn start(
        node: &Arc<Node>,
        master: Master,
        lease: Lease,
        routes: &'a mut Routes,
    ) -> Result<(Self, Handle), MarathonError> {
        let peer = SchedulerLeader::new(node.address(), uuid::Uuid::new_v4().to_string());
        lease
            .write(Batch::new().put(SchedulerLeader::KEY, serde_json::json!(peer).to_string()))
            .await?;
        let state = State::restore(Arc::clone(node), lease.list("").await?)?;
        let connection = Connection::open(node, &lease, state.core.framework_id()).await?;
        let names = Names::load(node, &lease, connection.framework_id()).await?;
        routes.retain(|id| state.core.catalog().app(id).is_some());

        let state = Arc::new(RwLock::new(state));
        let (sender, jobs) = mpsc::channel(JOBS_PER_ROUND);
        let handle = Handle::new(peer, master, Arc::clone(&state), sender);
        let mut leader = Leader { state, jobs, lease, connection, names, routes };
        let subscribed = leader.connection.events.next().await?;
        leader.round(Some(subscribed), None).await?;
        Ok((leader, handle))
    }

    /// Runs until a caller asks this leader to abdicate.
    pub(crate) async fn run(mut self) -> Result<(), MarathonError> {
        loop {
            let deadline = match &*self.state.read().await {
                state if state.abdicates => return Ok(()),
                state => state.deadline(),
            };
            // All arms are cancel-safe.
            let (event, job) = tokio::select! {
                event = self.connection.events.next() => (Some(event?), None),
                Some(job) = self.jobs.recv() => (None, Some(job)),
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => (None, None),
            };
            self.round(event, job).await?;
        }
    }

    async fn round(&mut self, event: Option<Event>, job: Option<Job>) -> Result<(), MarathonError> {
        let mut state = Arc::clone(&self.state).write_owned().await;
        state.is_stored = false;
        // The next call of `next` repeats an error.
        let more_events = std::iter::from_fn(|| self.connection.events.next().now_or_never()?.ok());
        event
            .into_iter()
            .chain(more_events)
            .take(EVENTS_PER_ROUND)
            .for_each(|event| state.handle(event));
        let jobs = job.into_iter().chain(std::iter::from_fn(|| self.jobs.try_recv().ok()));
        let replies =
            Vec::from_iter(jobs.take(JOBS_PER_ROUND).filter_map(|job| job.run(&mut state)));
        let now = state.now();
        state.core.handle_timeout(now);

        while let Some(effect) = state.core.poll_effect() {
            self.carry_out(&mut state, effect).await?;
        }
        state.is_stored = true;
        state.finish_round();
        drop(state);

        for (sender, reply) in replies {
            // The client may have disconnected.
            let _ = sender.send(reply);
        }
        // An instance leaves DNS before it is killed.
        self.names.flush(&self.lease).await;
        self.connection.flush().await;
        Ok(())
    }

    /// The core returns all writes of a round before its other effects.
    async fn carry_out(&mut self, state: &mut State, effect: Effect) -> Result<(), MarathonError> {
        match effect {
            Effect::Persist(changes) => {
                let batch =
                    changes.into_iter().fold(Batch::new(), |batch, (key, value)| match value {
                        Some(value) => batch.put(key, value),
                        None => batch.delete(key),
                    });
                let _timing = state.node.metrics.writes.start();
                self.lease.write(batch).await?;
            }
            Effect::Call(call) => self.push_call(state, call),
            Effect::Roles { roles, suppressed, offer_filters } => {
                self.connection.set_offer_filters(offer_filters);
                self.connection.push_roles(roles, suppressed);
            }
            Effect::EndpointsChanged(id) => self.publish_endpoints(state, &id),
            Effect::Event(event) => {
                state.node.metrics.count(&event);
                if state.subscribers.want_events() {
                    state.events.extend(view::events(&event));
                }
            }
        }
        Ok(())
    }

    /// Queues a call. A kill first waits for the requests that the router has sent to the instance.
    fn push_call(&mut self, state: &State, call: Call) {
        let requests = call.kill.as_ref().and_then(|kill| {
            let instance = state.core.instance(&InstanceId::parse(&kill.task_id.value)?)?;
            self.routes.requests_to(endpoints::addresses(instance).into_iter().flatten())
        });
        match requests {
            Some(requests) => self.connection.kill_after(requests, call),
            None => self.connection.push_call(call),
        }
    }

    fn publish_endpoints(&mut self, state: &mut State, id: &PathId) {
        self.routes.set(id, &endpoints::backends(&state.core, id));
        self.names.update(&state.core, id);
        state.subscribers.send_endpoints(id, || Update::of(&state.core, id));
    }
}
