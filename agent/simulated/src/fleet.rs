//! Starts and stops all simulated agents.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use mezzo_access::{Identity, IdentityError};
use mezzo_agent_core::{Config, RecoverError};
use mezzo_clock::Clock;
use mezzo_discovery::{Detector, LocatorError};
use mezzo_proto::v1;
use mezzo_types::{
    Attributes, IdSource, ParseAttributesError, ParseResourcesError, RESOURCES_SYNTAX_HINT,
    Resources,
};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::driver::ConnectionDriver;
use crate::flags::Flags;
use crate::machine::Machine;
use crate::route::Route;

/// The address that simulated agents advertise. They do not listen on it.
const PORT: i32 = 5051;
const IP: &str = "127.0.0.1";

/// Failure to start the fleet.
#[derive(Debug, thiserror::Error)]
pub enum FleetError {
    #[error(
        "invalid --master: use HOST:PORT[,HOST:PORT...], or file:///PATH of a file with that list"
    )]
    Master(#[source] LocatorError),
    #[error(transparent)]
    Identity(IdentityError),
    #[error("invalid --resources; {RESOURCES_SYNTAX_HINT}")]
    Resources(#[source] ParseResourcesError),
    #[error("invalid --attributes")]
    Attributes(#[source] ParseAttributesError),
    #[error("could not create a simulated agent")]
    Agent(#[source] RecoverError),
}

/// Counters shared by all agents.
#[derive(Debug)]
pub(crate) struct FleetCounters {
    registered: watch::Sender<u32>,
    left: AtomicU32,
    /// True if a connection failure has already been logged.
    failure_logged: AtomicBool,
}

impl FleetCounters {
    pub(crate) fn record_registration(&self, is_registered: bool) {
        self.registered.send_modify(|count| {
            if is_registered {
                *count += 1;
            } else {
                *count -= 1;
            }
        });
        self.failure_logged.store(false, Ordering::Relaxed);
    }

    pub(crate) fn record_left(&self, reason: Option<&str>) {
        let left = self.left.fetch_add(1, Ordering::Relaxed) + 1;
        tracing::warn!(left, reason, "a simulated agent left the cluster");
    }

    /// Logs a failure to reach the master. Further failures are not logged until an agent registers
    /// or unregisters.
    pub(crate) fn log_unreachable(&self, reason: &str) {
        if !self.failure_logged.swap(true, Ordering::Relaxed) {
            tracing::warn!(reason, "could not find the leading master yet; retrying");
        }
    }
}

/// A set of running simulated agents. Dropping this value stops them.
#[derive(Debug)]
pub struct Fleet {
    registered: watch::Receiver<u32>,
    agents: u32,
    _stop: watch::Sender<bool>,
    drivers: JoinSet<()>,
}

impl Fleet {
    /// Starts the agents on the caller's runtime.
    ///
    /// # Errors
    /// Fails if the flags are invalid. An unreachable master is not an error.
    pub fn start(flags: &Flags) -> Result<Fleet, FleetError> {
        let masters = Detector::parse(&flags.master).map_err(FleetError::Master)?;
        let identity = Identity::read(&flags.identity).map_err(FleetError::Identity)?;
        let resources =
            Resources::parse(&flags.resources, "*").map_err(FleetError::Resources)?.to_proto();
        let attributes = match &flags.attributes {
            Some(text) => Attributes::parse(text).map_err(FleetError::Attributes)?.to_proto(),
            None => Vec::new(),
        };

        let clock = Clock::start();
        let (registered, registered_receiver) = watch::channel(0);
        let counters = Arc::new(FleetCounters {
            registered,
            left: AtomicU32::new(0),
            failure_logged: AtomicBool::new(false),
        });
        let (stop, stop_receiver) = watch::channel(false);
        let mut seeds = IdSource::new([random_seed(), random_seed()]);

        let mut drivers = JoinSet::new();
        let mut first = 0;
        while first < flags.agents {
            let end = flags.agents.min(first.saturating_add(flags.agents_per_connection));
            let mut machines = Vec::new();
            for number in first..end {
                let info = v1::AgentInfo {
                    hostname: format!("{}{number}", flags.hostname),
                    port: Some(PORT),
                    resources: resources.clone(),
                    attributes: attributes.clone(),
                    ..v1::AgentInfo::default()
                };
                let config = Config::new(info, env!("CARGO_PKG_VERSION"), "simulated", IP);
                let seed = [seeds.next_u64(), seeds.next_u64()];
                machines.push(Machine::new(clock.now(), config, seed).map_err(FleetError::Agent)?);
            }

            let route = Route::new(&masters, &identity, Arc::clone(&counters));
            let jitter = IdSource::new([seeds.next_u64(), seeds.next_u64()]);
            let driver = ConnectionDriver::new(
                clock,
                Arc::clone(&counters),
                route,
                machines,
                jitter,
                !flags.no_heartbeats,
            );
            drivers.spawn(driver.run(stop_receiver.clone()));
            first = end;
        }

        Ok(Fleet { registered: registered_receiver, agents: flags.agents, _stop: stop, drivers })
    }

    /// Resolves when all agents are registered at the same time. Cancel-safe.
    pub async fn all_registered(&mut self) {
        let agents = self.agents;
        // The wait fails only if all connection tasks have ended. No agent can register then, so
        // wait forever.
        if self.registered.wait_for(|count| *count >= agents).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns the number of registered agents.
    pub fn registered(&self) -> u32 {
        *self.registered.borrow()
    }

    /// Stops all simulated agents and closes their connections. The master sees the agents as
    /// disconnected.
    pub async fn shutdown(mut self) {
        self.drivers.shutdown().await;
    }
}

/// Returns a random seed that differs from run to run. The standard library draws new keys for each
/// `RandomState`.
fn random_seed() -> u64 {
    RandomState::new().build_hasher().finish()
}
