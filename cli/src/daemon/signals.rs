//! The signals of a daemon: SIGINT and SIGTERM stop it, and SIGHUP reloads its files.

use mezzo_access::reload_files;
use mezzo_telemetry::chain;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::output::failure::Failure;

pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// Installs the handlers, and starts a task that serves SIGHUP.
    pub(crate) fn listen() -> Result<Self, Failure> {
        let install = |kind| {
            signal(kind).map_err(|error| Failure::from_error("could not handle signals", &error))
        };

        let mut hangup = install(SignalKind::hangup())?;
        tokio::spawn(async move {
            while hangup.recv().await.is_some() {
                tokio::task::spawn_blocking(reload).await.ok();
            }
        });

        Ok(Self {
            interrupt: install(SignalKind::interrupt())?,
            terminate: install(SignalKind::terminate())?,
        })
    }

    /// Waits for a request to stop. Cancel-safe.
    pub(crate) async fn stop_requested(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

fn reload() {
    let errors = reload_files();
    for error in &errors {
        tracing::error!(
            error = %chain(&**error),
            "could not reload a file; its previous content stays in effect"
        );
    }
    tracing::info!(failed = errors.len(), "reloaded the ACLs, credentials and certificates");
}
