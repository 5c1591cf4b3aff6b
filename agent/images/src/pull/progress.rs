//! The progress of a pull.

use tokio::sync::watch;

/// The state of a running pull. All numbers are zero until the manifest is known.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// Compressed bytes that are available, including the layers that were already stored.
    pub downloaded_bytes: u64,
    /// Compressed size of all layers.
    pub total_bytes: u64,
    /// Number of layers that are ready.
    pub unpacked_layers: usize,
    /// Number of layers in the image.
    pub total_layers: usize,
    /// The error message of the failed attempt, while the pull is retrying.
    pub retrying_because: Option<String>,
}

/// Publishes the progress of one pull.
#[derive(Clone, Default)]
pub(crate) struct Reporter(watch::Sender<Progress>);

/// Counts the downloaded bytes of one layer and adds them to the pull's progress.
pub(crate) struct Meter<'a> {
    reporter: &'a Reporter,
    counted: u64,
}

impl Reporter {
    pub(super) fn subscribe(&self) -> watch::Receiver<Progress> {
        self.0.subscribe()
    }

    pub(super) fn start(&self, total_bytes: u64, total_layers: usize) {
        self.0.send_replace(Progress { total_bytes, total_layers, ..Progress::default() });
    }

    pub(super) fn set_unpacked(&self, layers: usize) {
        self.0.send_modify(|progress| progress.unpacked_layers = layers);
    }

    pub(crate) fn set_retrying(&self, reason: Option<String>) {
        self.0.send_modify(|progress| progress.retrying_because = reason);
    }

    pub(crate) fn meter(&self) -> Meter<'_> {
        Meter { reporter: self, counted: 0 }
    }
}

impl Meter<'_> {
    /// Returns the highest byte offset that the layer's download has reached.
    pub(crate) fn position(&self) -> u64 {
        self.counted
    }

    /// Reports that the first `position` bytes of the layer are available. If the download starts
    /// again from the beginning, the repeated bytes are not counted twice.
    pub(crate) fn advance_to(&mut self, position: u64) {
        let Some(added @ 1..) = position.checked_sub(self.counted) else { return };
        self.counted = position;
        self.reporter.0.send_modify(|progress| {
            progress.downloaded_bytes = progress.downloaded_bytes.saturating_add(added);
            progress.retrying_because = None;
        });
    }
}
