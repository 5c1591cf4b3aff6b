//! Connects the core to the masters.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use futures::TryStreamExt;
use mezzo_access::SchedulerLeader;
use mezzo_scheduler_shell::{
    Background, Clock, Framework, JournalFeed, ShellError, Term, get_from_leader,
};
use mezzo_sdk::state::{Entry, StateError};
use mezzo_sdk::v1::state::Name;
use mezzo_sdk::{Event, v1};
use mezzo_services_core::{Config, Effect, Input, LaunchCheck, Scheduler};
use mezzo_telemetry::chain;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::encryption::Encryption;
use crate::packages;
use crate::references::References;
use crate::server::Daemon;
use crate::storages::Storages;

/// The state that the leader's loop shares with request handlers.
pub(crate) struct State {
    pub(crate) daemon: Arc<Daemon>,
    pub(crate) core: Scheduler,
    pub(crate) clock: Clock,
    pub(crate) encryption: Encryption,
    pub(crate) references: References,
    pub(crate) storages: Storages,
    pub(crate) journal_feed: JournalFeed,
    background: Background<Input>,
    /// Signals the end of each round.
    pub(crate) rounds: watch::Sender<()>,
}

impl State {
    fn check_launch(&mut self, check: LaunchCheck, term: &Term) {
        let master = term.master.clone();
        let user = if check.runs_on_host { self.daemon.user.clone() } else { String::new() };
        let persistence_ids = vec![check.volume.clone()];
        let launch = v1::master::LaunchCheck {
            user,
            has_volumes: true,
            persistence_ids,
            ..Default::default()
        };

        self.background.start(term, async move {
            // Only a refusal delays a stop. The agent's condition shows its silence.
            let answer = master.check_launch(&check.role, launch, &check.agent).await;
            Some(Input::LaunchChecked(check, answer.unwrap_or_default()))
        });
    }
}

pub(crate) struct Services(pub(crate) Arc<Daemon>);

impl Framework for Services {
    type State = State;

    fn restore(
        &mut self,
        entries: Vec<Entry>,
        is_from_backup: bool,
        disk_shortage: Option<String>,
    ) -> Result<(State, v1::FrameworkInfo), ShellError> {
        let daemon = Arc::clone(&self.0);
        let clock = Clock::start();

        let principal = daemon.replica.principal.as_ref().map(ToString::to_string);
        let no_launches = daemon.replica.flags.no_launches || disk_shortage.is_some();
        let unreadable = entries.iter().filter(|entry| entry.unreadable.is_some());
        let undecryptable_keys = unreadable.map(|entry| entry.key.clone()).collect();
        let config = Config {
            principal,
            packages: packages::built_in(),
            no_launches,
            disk_shortage,
            undecryptable_keys,
        };

        let records = entries.into_iter().map(|entry| (entry.key, entry.value.into())).collect();
        let mut core = Scheduler::restore(config, clock.now(), &records)
            .map_err(|error| ShellError::Restore(error.into()))?;
        if is_from_backup {
            core.hold_after_restore();
        }
        for error in core.restore_errors() {
            tracing::error!(error = %chain(error), "leaving a service as it is");
        }

        // The core adds its roles afterwards, so that a denied role cannot prevent the
        // subscription.
        let framework = mezzo_sdk::Framework::new(&daemon.replica.name, &daemon.user)
            .capability(v1::framework_info::capability::Type::CompactUpdates)
            .capability(v1::framework_info::capability::Type::AgentConditions);
        let info = v1::FrameworkInfo {
            id: core.framework_id().map(Into::into),
            roles: Vec::new(),
            ..framework.into()
        };

        Ok((
            State {
                daemon,
                core,
                clock,
                encryption: Encryption::default(),
                references: References::default(),
                storages: Storages::default(),
                journal_feed: JournalFeed::default(),
                background: Background::default(),
                rounds: watch::Sender::new(()),
            },
            info,
        ))
    }

    fn handle(state: &mut State, event: Event) {
        let input = match event {
            Event::Subscribed { framework_id, master } => {
                state.encryption.subscribed();
                state.references = References::default();
                let ip: Option<IpAddr> = master.and_then(|master| master.address?.ip?.parse().ok());
                Input::Subscribed {
                    id: framework_id.into(),
                    is_local: ip.is_some_and(|ip| ip.is_loopback()),
                }
            }
            Event::Disconnected { reason } => {
                tracing::warn!(reason, "the service scheduler lost its connection to the master");
                state.encryption.disconnected();
                state.storages.invalidate();
                Input::Disconnected
            }
            Event::Offers(offers) => Input::Offers(offers),
            Event::InverseOffers(offers) => Input::InverseOffers(offers),
            Event::InverseRescinded(id) => Input::InverseRescinded(id.into()),
            Event::AgentConditions(conditions) => Input::AgentConditions(conditions),
            Event::OperationUpdate(status) => Input::OperationUpdate(status),
            Event::Update(status) => {
                if mezzo_types::is_terminal(status.state()) {
                    tracing::info!(task = status.task_id.value, state = ?status.state(), cause = status.message(), "a task ended");
                }
                Input::Update(status)
            }
            _ => return,
        };

        state.core.handle(state.clock.now(), input);
    }

    async fn finish_round(&mut self, state: &mut State, term: &mut Term) -> Result<(), StateError> {
        while let Some(input) = state.background.take() {
            state.core.handle(state.clock.now(), input);
        }
        state.core.handle_timeout(state.clock.now());
        state.encryption.check(&mut state.core, term).await?;
        if state.core.is_subscribed()
            && let Some(versions) =
                state.storages.poll(state.core.storage_roles(), &term.master).await
        {
            state.core.handle(state.clock.now(), Input::Storages(versions));
        }

        while let Some(effect) = state.core.poll_effect() {
            match effect {
                Effect::Persist(changes) => {
                    for (key, _) in &changes {
                        state.references.record_changed(&state.core, key);
                    }
                    term.write(state.encryption.batch(changes)).await?;
                }
                Effect::Call(call) => term.connection.push_call(call),
                Effect::Roles { roles, suppressed } => {
                    term.connection.push_roles(roles, suppressed);
                }
                Effect::CheckLaunch(check) => state.check_launch(check, term),
                Effect::KeepNames(service) => term.names.keep_below(&service),
                Effect::Name(name, ip) => term.names.set(
                    &name,
                    ip.map(|ip| Name { addresses: vec![ip.to_string()], ..Name::default() }),
                ),
            }
        }

        if state.core.is_subscribed() && state.encryption.accepts_secrets() && !term.is_read_only()
        {
            state.references.publish(&state.core, &term.master).await;
        } else {
            // A reset of the key makes the stored values unreadable.
            state.references = References::default();
        }
        state.journal_feed.announce(state.core.journal());
        state.rounds.send_replace(());
        Ok(())
    }

    fn deadline(state: &State) -> Option<Instant> {
        let of_core = state.core.poll_timeout().map(|deadline| state.clock.instant(deadline));
        [
            of_core,
            state.encryption.deadline(),
            state.references.deadline(),
            state.storages.deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    fn abdicates(state: &State) -> bool {
        state.encryption.must_reload()
    }

    /// Keeps a stream open, only to notice when the leader ends.
    async fn follow(
        &mut self,
        leader: &SchedulerLeader,
        synced: &(dyn Fn() + Sync),
    ) -> io::Result<Infallible> {
        let mut changes =
            get_from_leader(leader, &self.0.replica, "/v1/changes").await?.into_data_stream();
        synced();
        while changes.try_next().await.map_err(io::Error::other)?.is_some() {}
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}
