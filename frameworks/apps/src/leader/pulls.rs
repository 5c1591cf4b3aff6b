//! Has agents download images, beside the leader's loop.

use std::sync::Arc;

use mezzo_apps_core::{Input, Pull};
use mezzo_scheduler_shell::Term;
use mezzo_sdk::{ImageError, Master};
use tokio::sync::mpsc;

/// Number of results that can wait for the next round.
const RESULTS_MAX: usize = 64;

pub(super) struct Puller {
    sender: mpsc::Sender<Input>,
    results: mpsc::Receiver<Input>,
}

impl Puller {
    pub(super) fn new() -> Puller {
        let (sender, results) = mpsc::channel(RESULTS_MAX);
        Puller { sender, results }
    }

    /// Begins a download, whose end starts a round.
    pub(super) fn start(&self, pull: Pull, term: &Term) {
        let sender = self.sender.clone();
        let master = term.master.clone();
        let wakeup = Arc::clone(&term.wakeup);
        tokio::spawn(async move {
            let result = download(&master, &pull).await;
            if sender.send(Input::Pulled(pull, result)).await.is_ok() {
                wakeup.notify_one();
            }
        });
    }

    /// Returns the result of a download that has ended.
    pub(super) fn take(&mut self) -> Option<Input> {
        self.results.try_recv().ok()
    }
}

async fn download(master: &Master, Pull { app, agent }: &Pull) -> Result<(), String> {
    for image in app.task_images().into_values() {
        match master.pull_image(&app.role, &image, agent).await {
            // An agent of Mezzo 0.2 downloads images only for a launch.
            Ok(()) | Err(ImageError::NoAnswer(_)) => {}
            Err(ImageError::Refused(_)) if app.may_fetch_login() => {}
            Err(error) => return Err(error.to_string()),
        }
    }
    Ok(())
}
