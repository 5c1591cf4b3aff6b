//! The stored records of images, and the limits of each role.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::built::{BuildTaskId, ImageUsage};
use mezzo_apps_model::{PathId, Timestamp};
use mezzo_builds::BuiltImage;
use mezzo_limits::Budget;
use mezzo_types::{AgentId, top_level_role};
use serde::{Deserialize, Serialize};

use super::{ImageError, StoredImage};
use crate::encoding::{encode, hashed_name};
use crate::store::{Snapshot, Store, Table};
use crate::{index, tenant};

/// Number of images of a top-level role. It allows 100 apps with 50 versions each. At the limit,
/// the images of old releases give way, and then the build fails.
const IMAGES_MAX: usize = 5000;
/// Number of source hashes that lead to one image. Sources differ without changing the image if the
/// Dockerfile does not copy them. Beyond the limit, the oldest sources are built again.
const SOURCES_MAX: usize = 8;
/// Size with which a blob counts at most, so that no answer of an agent makes the sums overflow.
const BLOB_BYTES_MAX: u64 = 1 << 40;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct ImageRecord {
    pub image: BuiltImage,
    pub architecture: String,
    /// The digest of each blob, with its size in bytes.
    blobs: Vec<(String, u64)>,
    pub built_at: Timestamp,
    /// The latest build, unless the image was taken over from an agent's list.
    pub task: Option<BuildTaskId>,
    /// The hashes of the sources that have given this image, oldest first.
    sources: Vec<String>,
    /// The agents with a copy, oldest first.
    holders: Vec<CopyHolder>,
    pub pinned: bool,
    /// The end of the time for which the image waits for its first app.
    pub expires_at: Option<Timestamp>,
}

/// An agent with a copy. A new leader can launch tasks before it has the list of agents.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct CopyHolder {
    pub agent_id: String,
    pub name: String,
    pub addresses: Vec<String>,
}

impl CopyHolder {
    pub fn agent(&self) -> AgentId {
        AgentId::from(self.agent_id.as_str())
    }
}

impl ImageRecord {
    /// Returns a record without holders.
    pub fn new(stored: StoredImage, built_at: Timestamp) -> ImageRecord {
        ImageRecord {
            image: stored.image,
            architecture: stored.architecture,
            blobs: stored.blobs.into_iter().collect(),
            built_at,
            task: None,
            sources: Vec::new(),
            holders: Vec::new(),
            pinned: false,
            expires_at: None,
        }
    }

    pub fn bytes(&self) -> u64 {
        self.blobs.iter().fold(0, |sum, (_, bytes)| sum.saturating_add(*bytes))
    }

    pub fn has_source(&self, hash: &str) -> bool {
        self.sources.iter().any(|source| source == hash)
    }

    pub fn holders(&self) -> &[CopyHolder] {
        &self.holders
    }

    pub fn agents(&self) -> impl Iterator<Item = AgentId> {
        self.holders.iter().map(CopyHolder::agent)
    }

    pub fn has_holder(&self, agent: &AgentId) -> bool {
        self.holders.iter().any(|holder| holder.agent_id == agent.as_str())
    }

    /// Adds a holder, or replaces its name and addresses.
    pub fn set_holder(&mut self, holder: CopyHolder) {
        match self.holders.iter_mut().find(|known| known.agent_id == holder.agent_id) {
            Some(known) => *known = holder,
            None => self.holders.push(holder),
        }
    }

    pub fn remove_holder(&mut self, agent: &AgentId) {
        self.holders.retain(|holder| holder.agent_id != agent.as_str());
    }

    fn team(&self) -> String {
        top_level_role(self.image.role()).to_owned()
    }

    /// Returns the keys of the blobs that count for the role, each with its size. An image without
    /// a copy takes no space.
    fn charged_blobs(&self) -> impl Iterator<Item = (BlobKey, usize)> {
        let count = if self.holders.is_empty() { 0 } else { self.blobs.len() };
        self.keyed_blobs().take(count)
    }

    fn keyed_blobs(&self) -> impl Iterator<Item = (BlobKey, usize)> {
        self.blobs.iter().map(|(digest, bytes)| {
            let bytes = (*bytes).min(BLOB_BYTES_MAX) as usize;
            ((self.image.role().to_owned(), digest.clone()), bytes)
        })
    }
}

/// A role and the digest of a blob. Agents share blobs only within a role.
type BlobKey = (String, String);

struct SharedBlob {
    bytes: usize,
    images: usize,
}

pub(super) struct ImageRecords {
    by_image: BTreeMap<BuiltImage, ImageRecord>,
    /// The images by their role and name.
    by_name: BTreeMap<(String, String), BTreeSet<BuiltImage>>,
    by_agent: BTreeMap<AgentId, BTreeSet<BuiltImage>>,
    blobs: BTreeMap<BlobKey, SharedBlob>,
    /// The size of the blobs by top-level role, because a team can invent sub-roles.
    bytes: Budget<String>,
    counts: Budget<String>,
}

impl ImageRecords {
    pub fn new() -> ImageRecords {
        ImageRecords {
            by_image: BTreeMap::new(),
            by_name: BTreeMap::new(),
            by_agent: BTreeMap::new(),
            blobs: BTreeMap::new(),
            bytes: Budget::per_holder(usize::MAX),
            counts: Budget::per_holder(IMAGES_MAX),
        }
    }

    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes.max_per_holder = bytes_max;
    }

    pub fn restore(&mut self, snapshot: &mut Snapshot, store: &mut Store) {
        for record in snapshot.read::<ImageRecord>(Table::Images) {
            store.assign(Table::Images, hashed_name(&record.image), tenant_of(&record));
            self.insert(record);
        }
    }

    pub fn get(&self, image: &BuiltImage) -> Option<&ImageRecord> {
        self.by_image.get(image)
    }

    pub fn require(&self, image: &BuiltImage) -> Result<&ImageRecord, ImageError> {
        self.get(image).ok_or_else(|| ImageError::Unknown(image.clone()))
    }

    pub fn iter(&self) -> impl Iterator<Item = &ImageRecord> {
        self.by_image.values()
    }

    pub fn of_name(&self, role: &str, name: &str) -> impl Iterator<Item = &ImageRecord> + use<'_> {
        let images = self.by_name.get(&(role.to_owned(), name.to_owned()));
        images.into_iter().flatten().filter_map(|image| self.get(image))
    }

    pub fn of_role(&self, role: &str) -> impl Iterator<Item = &ImageRecord> {
        let names = self.by_name.range((role.to_owned(), String::new())..);
        let images = names.take_while(move |((own, _), _)| own == role).flat_map(|(_, set)| set);
        images.filter_map(|image| self.get(image))
    }

    pub fn on_agent(&self, agent: &AgentId) -> impl Iterator<Item = &BuiltImage> + use<'_> {
        self.by_agent.get(agent).into_iter().flatten()
    }

    /// Returns the usage of the top-level role of `role`, as if no image could give way.
    pub fn usage(&self, role: &str) -> ImageUsage {
        let role = top_level_role(role).to_owned();
        let bytes = self.bytes.usage(&role) as u64;
        let bytes_max = self.bytes.max_per_holder as u64;
        ImageUsage { role, bytes, bytes_max, expendable_bytes: 0 }
    }

    pub fn teams(&self) -> BTreeSet<&str> {
        self.by_name.keys().map(|(role, _)| top_level_role(role)).collect()
    }

    /// Returns the size of the blobs that only these images have, and that `new` does not need.
    pub fn own_bytes(&self, records: &[&ImageRecord], new: Option<&ImageRecord>) -> u64 {
        let mut counts: BTreeMap<BlobKey, usize> = BTreeMap::new();
        for (key, _) in records.iter().flat_map(|record| record.charged_blobs()) {
            *counts.entry(key).or_default() += 1;
        }
        for (key, _) in new.into_iter().flat_map(ImageRecord::keyed_blobs) {
            counts.remove(&key);
        }

        let blobs = counts.iter().filter_map(|(key, count)| Some((self.blobs.get(key)?, *count)));
        blobs.filter(|(blob, count)| blob.images == *count).map(|(blob, _)| blob.bytes as u64).sum()
    }

    /// Checks that the role has room for the blobs of a record that it does not have yet.
    pub fn check_bytes(&self, record: &ImageRecord) -> Result<(), ImageError> {
        let added = record.keyed_blobs().filter(|(key, _)| !self.blobs.contains_key(key));
        let added_bytes: usize = added.map(|(_, bytes)| bytes).sum();
        if added_bytes == 0 || self.bytes.fits(&record.team(), added_bytes) {
            return Ok(());
        }

        let ImageUsage { role, bytes: used_bytes, bytes_max, .. } = self.usage(record.image.role());
        Err(ImageError::OverLimit { role, added_bytes: added_bytes as u64, used_bytes, bytes_max })
    }

    /// Checks that the role has room for the record itself.
    pub fn check_count(&self, record: &ImageRecord, store: &Store) -> Result<(), ImageError> {
        if self.by_image.contains_key(&record.image) {
            return Ok(());
        }
        if !self.counts.fits(&record.team(), 1) {
            return Err(ImageError::TooManyImages { role: record.team(), count_max: IMAGES_MAX });
        }
        let room = store.shares().check(&tenant_of(record), encode(record).len());
        room.map_err(ImageError::StoreFull)
    }

    pub fn put(&mut self, record: ImageRecord, store: &mut Store) {
        let name = hashed_name(&record.image);
        store.put(Table::Images, &name, &record);
        store.assign(Table::Images, &name, tenant_of(&record));

        self.take(&record.image);
        self.insert(record);
    }

    /// Changes a record if it exists, and stores it if it then differs.
    pub fn edit(
        &mut self,
        image: &BuiltImage,
        store: &mut Store,
        edit: impl FnOnce(&mut ImageRecord),
    ) {
        let Some(known) = self.get(image) else { return };
        let mut record = known.clone();
        edit(&mut record);
        if record != *known {
            self.put(record, store);
        }
    }

    /// Lets a source hash lead to `image`. Earlier images of the same sources keep the hash,
    /// because their apps must not restart.
    pub fn add_source(&mut self, image: &BuiltImage, hash: String, store: &mut Store) {
        self.edit(image, store, |record| {
            record.sources.retain(|source| *source != hash);
            record.sources.push(hash);
            record.sources.drain(..record.sources.len().saturating_sub(SOURCES_MAX));
        });
    }

    pub fn remove(&mut self, image: &BuiltImage, store: &mut Store) -> Option<ImageRecord> {
        let record = self.take(image)?;
        store.delete(Table::Images, hashed_name(image));
        Some(record)
    }

    fn insert(&mut self, record: ImageRecord) {
        let image = &record.image;
        self.by_name.entry(name_of(image)).or_default().insert(image.clone());
        for agent in record.agents() {
            self.by_agent.entry(agent).or_default().insert(image.clone());
        }

        let team = record.team();
        self.counts.take(&team, 1);
        for (key, bytes) in record.charged_blobs() {
            let blob = self.blobs.entry(key).or_insert(SharedBlob { bytes, images: 0 });
            blob.images += 1;
            if blob.images == 1 {
                self.bytes.take(&team, bytes);
            }
        }

        self.by_image.insert(image.clone(), record);
    }

    fn take(&mut self, image: &BuiltImage) -> Option<ImageRecord> {
        let record = self.by_image.remove(image)?;
        index::remove(&mut self.by_name, &name_of(image), image);
        for agent in record.agents() {
            index::remove(&mut self.by_agent, &agent, image);
        }

        let team = record.team();
        self.counts.release(&team, 1);
        for (key, _) in record.charged_blobs() {
            let Some(blob) = self.blobs.get_mut(&key) else { continue };
            blob.images -= 1;
            if blob.images == 0 {
                self.bytes.release(&team, blob.bytes);
                self.blobs.remove(&key);
            }
        }
        Some(record)
    }
}

fn name_of(image: &BuiltImage) -> (String, String) {
    (image.role().to_owned(), image.name().to_owned())
}

fn tenant_of(record: &ImageRecord) -> PathId {
    tenant::of_role(record.image.role())
}
