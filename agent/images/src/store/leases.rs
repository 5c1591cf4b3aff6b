//! Persistent leases: records that protect a container's images from garbage collection, even across a restart of the
//! agent.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use mezzo_store::{Batch, Progress};

use super::index::Index;
use super::records::{LEASES, LeaseRecord, encode};
use super::{ImageStore, StoreError};
use crate::image::Image;

/// Maximum time to wait until the record that protects a holder's images (its lease) is written. The write can take
/// long if the disk is full or slow.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

impl ImageStore {
    pub(crate) fn hold(&self, holder: &str, images: &[Image]) -> Result<(), StoreError> {
        let record = |image: &Image| LeaseRecord {
            reference: image.reference.to_string(),
            digest: image.content.key.digest,
        };
        let mut batch =
            Batch::new().put(LEASES, holder, encode(&Vec::from_iter(images.iter().map(record))));
        let (sender, written) = sync_channel(1);
        let mut index = self.index.lock();
        index.touch(images, &mut batch);
        let progress = self.records.write_or_hold(batch, move |result| _ = sender.send(result))?;
        index.leases.insert(holder.to_owned(), images.to_vec());
        drop(index);
        if progress == Progress::Held {
            written.recv_timeout(WRITE_TIMEOUT).map_err(|_| {
                self.release(holder);
                let directory = self.paths.root.clone();
                StoreError::Stalled { directory, seconds: WRITE_TIMEOUT.as_secs() }
            })??;
        }
        Ok(())
    }

    pub(crate) fn release(&self, holder: &str) {
        let mut index = self.index.lock();
        let Some(images) = index.leases.remove(holder) else { return };
        let mut batch = Batch::new().delete(LEASES, holder);
        index.touch(&images, &mut batch);
        if let Err(error) = self.records.write_derived(batch) {
            let error: &dyn Error = &error;
            tracing::warn!(
                holder,
                error,
                "could not record that a container no longer uses its images"
            );
        }
    }

    /// Ends the leases of all holders (such as containers) that are not in `live`, so that their images can be garbage
    /// collected. Returns the images of each remaining holder.
    pub(crate) fn retain_leases(&self, live: &BTreeSet<String>) -> BTreeMap<String, Vec<Image>> {
        let mut leases = self.index.lock().leases.clone();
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
