//! Persistent leases: records that protect a container's images and cached directory from garbage
//! collection, even across a restart of the agent.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use mezzo_store::{Batch, Progress};
use parking_lot::MutexGuard;

use super::index::Index;
use super::records::{LEASES, LeaseRecord, encode};
use super::{ImageStore, StoreError};
use crate::image::Image;

/// Maximum time to wait until the record that protects a holder's images (its lease) is written.
/// The write can take long if the disk is full or slow.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

impl ImageStore {
    pub(crate) fn hold(&self, holder: &str, images: &[Image]) -> Result<(), StoreError> {
        let record = |image: &Image| LeaseRecord {
            reference: image.reference.to_string(),
            digest: image.content.key.digest,
        };
        let mut batch =
            Batch::new().put(LEASES, holder, encode(&Vec::from_iter(images.iter().map(record))));
        let mut index = self.index.lock();
        index.touch(images, &mut batch);
        index.leases.insert(holder.to_owned(), images.to_vec());
        self.write_lease(holder, index, batch)
    }

    /// Stores a lease that is in the `index`, and waits without the lock. A failure ends the
    /// holder's leases.
    pub(super) fn write_lease(
        &self,
        holder: &str,
        index: MutexGuard<'_, Index>,
        batch: Batch,
    ) -> Result<(), StoreError> {
        let (sender, written) = sync_channel(1);
        let progress = self.records.write_or_hold(batch, move |result| _ = sender.send(result));
        drop(index);

        let outcome = match progress {
            Ok(Progress::Held) => match written.recv_timeout(WRITE_TIMEOUT) {
                Ok(result) => result.map_err(StoreError::from),
                Err(_) => {
                    let directory = self.paths.root.clone();
                    Err(StoreError::Stalled { directory, seconds: WRITE_TIMEOUT.as_secs() })
                }
            },
            progress => progress.map(drop).map_err(StoreError::from),
        };
        if outcome.is_err() {
            self.release(holder);
        }
        outcome
    }

    pub(crate) fn release(&self, holder: &str) {
        let mut index = self.index.lock();
        let mut batch = match index.directory_leases.remove(holder) {
            Some((key, directory)) => index.use_file(key, &directory),
            None => Batch::new(),
        };
        if let Some(images) = index.leases.remove(holder) {
            batch.add_delete(LEASES, holder);
            index.touch(&images, &mut batch);
        }
        if batch.is_empty() {
            return;
        }

        if let Err(error) = self.records.write_derived(batch) {
            let error: &dyn Error = &error;
            tracing::warn!(
                holder,
                error,
                "could not record that a container no longer uses its images"
            );
        }
    }

    /// Ends the leases of all holders (such as containers) that are not in `live`, so that their
    /// images can be garbage collected. Returns the images of each remaining holder.
    pub(crate) fn retain_leases(&self, live: &BTreeSet<String>) -> BTreeMap<String, Vec<Image>> {
        let mut leases = self.index.lock().leases.clone();
        for holder in self.index.lock().directory_leases.keys() {
            leases.entry(holder.clone()).or_default();
        }
        for (holder, _) in leases.extract_if(.., |holder, _| !live.contains(holder)) {
            self.release(&holder);
        }
        leases
    }
}

impl Index {
    fn touch(&mut self, images: &[Image], batch: &mut Batch) {
        for image in images {
            if let Some(entry) = self.images.get_mut(&image.content.key) {
                entry.mark_used();
                entry.record_use(batch);
            }
        }
    }
}
