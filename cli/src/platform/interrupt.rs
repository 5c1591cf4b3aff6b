//! Handling of SIGINT, SIGTERM and SIGHUP, and of their counterparts on Windows.

use parking_lot::Mutex;
#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows;
use tokio::task::AbortHandle;

use crate::output::failure::Failure;

/// The task that stands in for the default action of the signals, because Tokio never removes a
/// handler.
static DEFAULT_ACTION: Mutex<Option<AbortHandle>> = Mutex::new(None);

/// Listens for the signals that ask a program to stop: SIGINT, SIGTERM and SIGHUP.
#[cfg(unix)]
#[derive(Debug)]
pub(crate) struct Interrupts {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
}

/// Listens for the events that ask a program to stop: Ctrl-C, Ctrl-Break and the closing of the
/// console.
#[cfg(windows)]
#[derive(Debug)]
pub(crate) struct Interrupts {
    interrupt: windows::CtrlC,
    terminate: windows::CtrlBreak,
    hangup: windows::CtrlClose,
}

impl Interrupts {
    /// Installs the handlers. The signals then no longer terminate the process.
    #[cfg(unix)]
    pub(crate) fn listen() -> Result<Self, Failure> {
        suspend_default_action();

        let install = |kind| {
            signal(kind).map_err(|error| Failure::from_error("could not handle signals", &error))
        };
        Ok(Interrupts {
            interrupt: install(SignalKind::interrupt())?,
            terminate: install(SignalKind::terminate())?,
            hangup: install(SignalKind::hangup())?,
        })
    }

    /// Installs the handlers. The keys then no longer terminate the process.
    #[cfg(windows)]
    pub(crate) fn listen() -> Result<Self, Failure> {
        suspend_default_action();

        let failure = |error| Failure::from_error("could not handle console events", &error);
        Ok(Interrupts {
            interrupt: windows::ctrl_c().map_err(failure)?,
            terminate: windows::ctrl_break().map_err(failure)?,
            hangup: windows::ctrl_close().map_err(failure)?,
        })
    }

    /// Lets the signals terminate the process again, until the next [`listen`](Self::listen).
    pub(crate) fn restore_default(mut self) {
        let exit = async move {
            let signal = self.next().await;
            std::process::exit(i32::from(128 + signal));
        };
        *DEFAULT_ACTION.lock() = Some(tokio::spawn(exit).abort_handle());
    }

    /// Waits for the next signal and returns its number. Cancel-safe.
    pub(crate) async fn next(&mut self) -> u8 {
        tokio::select! {
            _ = self.interrupt.recv() => 2,
            _ = self.terminate.recv() => 15,
            _ = self.hangup.recv() => 1,
        }
    }
}

fn suspend_default_action() {
    if let Some(task) = DEFAULT_ACTION.lock().take() {
        task.abort();
    }
}
