//! Downloads the layers of an image in parallel, and unpacks them in order.

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::pin::pin;
use std::sync::Arc;

use futures::TryStreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::{Semaphore, oneshot};
use tokio_util::sync::CancellationToken;

use super::source::{LayerSource, PullPlan, Step};
use super::{Pull, PullError, Reporter};
use crate::appc::ROOTFS;
use crate::digest::Digest;
use crate::image_config::LayerIds;
use crate::kept::BlobId;
use crate::local::{LocalFile, LocalFiles, LocalLayer};
use crate::store::{Blob, ImageStore, Layer, Origin, SpaceGuard, StoreError};
use crate::sync::blocking;
use crate::unpack::{LayerExpectations, UnpackLimits, check_cancelled, read_layer, unpack_guarded};

/// Maximum number of parallel downloads per pull. More connections would delay the bottom layer,
/// which is needed first.
const DOWNLOADS_MAX: usize = 4;

pub(super) struct Pipeline<'a> {
    pull: &'a Pull,
    reporter: &'a Reporter,
    inputs: Vec<(&'a Step, Input)>,
}

/// The data from which a layer is made.
enum Input {
    Download {
        blob: Blob,
        origin: Origin,
    },
    Local {
        files: Arc<LocalFiles>,
        layer: LocalLayer,
    },
    Appc {
        archive: LocalFile,
    },
    /// The agent's own copy of a built image's layer, which has matched its digest.
    Kept {
        file: File,
        origin: Origin,
    },
    /// The layer is already stored, and the requester may read it.
    Stored {
        layer: Arc<Layer>,
    },
}

/// The work of unpacking one layer, which runs on a blocking thread.
struct UnpackJob {
    store: Arc<ImageStore>,
    ids: LayerIds,
    lower: Vec<Arc<Layer>>,
    /// The directory of the archive to unpack, or `None` for the whole archive.
    subdirectory: Option<&'static str>,
    limits: UnpackLimits,
    cancellation: CancellationToken,
}

impl<'a> Pipeline<'a> {
    /// Protects the download files of all layers from deletion right away. Otherwise another pull
    /// could delete a file that this pull is about to need.
    pub(super) fn new(pull: &'a Pull, plan: &'a PullPlan, reporter: &'a Reporter) -> Pipeline<'a> {
        let input = |step: &Step| match &step.source {
            &LayerSource::Registry { origin, .. } => {
                Input::Download { blob: pull.store.blob(origin), origin }
            }
            LayerSource::Appc { archive } => Input::Appc { archive: archive.clone() },
            LayerSource::Local { files, layer } => {
                Input::Local { files: files.clone(), layer: layer.clone() }
            }
        };
        let inputs = plan.steps.iter().map(|step| (step, input(step))).collect();
        Pipeline { pull, reporter, inputs }
    }

    /// Returns the layers, bottom first.
    pub(super) async fn run(mut self) -> Result<Vec<Arc<Layer>>, PullError> {
        let slots = Semaphore::new(DOWNLOADS_MAX);
        let downloads = FuturesUnordered::new();
        let mut fetched = Vec::new();
        for (step, input) in std::mem::take(&mut self.inputs) {
            let (sender, receiver) = oneshot::channel();
            let pipeline = &self;
            let slots = &slots;
            downloads.push(async move {
                let _slot = slots.acquire().await;
                let _ = sender.send(pipeline.fetch(step, input).await?);
                Ok::<_, PullError>(())
            });
            fetched.push((step, receiver));
        }

        let mut unpacking = pin!(self.unpack_all(fetched));
        tokio::select! {
            biased;
            Err(error) = downloads.try_collect::<()>() => {
                // A download failed. The unpacker stops when it reaches the missing layer. Wait for
                // that, because the unpacker's thread must finish before the pull's data is
                // removed.
                let _ = unpacking.await;
                Err(error)
            }
            layers = &mut unpacking => layers,
        }
    }

    /// Downloads the blob of a layer. Skips the download if the layer is already stored and the
    /// requester may read the blob, or if this agent keeps the blob.
    async fn fetch(&self, step: &Step, input: Input) -> Result<Input, PullError> {
        let (
            LayerSource::Registry { repository, blob: descriptor, .. },
            Input::Download { blob, origin },
        ) = (&step.source, &input)
        else {
            return Ok(input);
        };

        let mut meter = self.reporter.meter();
        let built = self.pull.reference.built();
        if let Some(layer) = self.pull.store.layer_from(step.ids.chain_id, *origin) {
            // The origin of a built image's layer includes the role, which has thus had the blob.
            if built.is_none() {
                repository.check_access(descriptor).await?;
            }
            meter.advance_to(descriptor.size);
            return Ok(Input::Stored { layer });
        }

        if let Some(image) = built {
            let kept = self.pull.store.kept.blobs().clone();
            let id = BlobId::new(image.role(), descriptor.digest);
            if let Some(file) = blocking(move || kept.open_verified(id)).await {
                meter.advance_to(descriptor.size);
                return Ok(Input::Kept { file, origin: *origin });
            }
        }

        repository.download(descriptor, &self.pull.store, blob, &mut meter).await?;
        tracing::debug!(digest = %descriptor.digest, "downloaded an image layer");
        Ok(input)
    }

    async fn unpack_all(
        &self,
        fetched: Vec<(&Step, oneshot::Receiver<Input>)>,
    ) -> Result<Vec<Arc<Layer>>, PullError> {
        let cancellation = CancellationToken::new();
        let _cancel_on_drop = cancellation.clone().drop_guard();
        let allow_devices = self.pull.config.allow_devices;

        let mut layers = Vec::new();
        for (step, input) in fetched {
            let job = UnpackJob {
                store: self.pull.store.clone(),
                ids: step.ids,
                lower: layers.clone(),
                subdirectory: matches!(step.source, LayerSource::Appc { .. }).then_some(ROOTFS),
                limits: UnpackLimits { allow_devices, ..UnpackLimits::default() },
                cancellation: cancellation.clone(),
            };
            layers.push(match input.await.map_err(|_| PullError::Interrupted)? {
                Input::Stored { layer } => layer,
                Input::Download { blob, origin } => job.unpack_download(blob, origin).await?,
                Input::Kept { file, origin } => {
                    blocking(move || job.unpack_kept(file, origin)).await?
                }
                Input::Appc { archive } => {
                    self.reporter.meter().advance_to(step.size());
                    blocking(move || job.run(archive, None)).await?
                }
                Input::Local { files, layer } => {
                    let layer = blocking(move || job.unpack_local(&files, &layer)).await?;
                    self.reporter.meter().advance_to(step.size());
                    layer
                }
            });
            self.reporter.set_unpacked(layers.len());
        }
        Ok(layers)
    }
}

impl UnpackJob {
    async fn unpack_download(self, blob: Blob, origin: Origin) -> Result<Arc<Layer>, PullError> {
        let blob = blob.lock_owned().await;
        blocking(move || {
            // Another pull may have unpacked the blob while this pull waited for the lock.
            let layer = match self.store.layer_from(self.ids.chain_id, origin) {
                Some(layer) => layer,
                None => {
                    let path = blob.path();
                    self.run(File::open(path).map_err(StoreError::io("read", path))?, None)?
                }
            };
            self.store.add_origin(&layer, origin);

            // The layer is unpacked, so delete the downloaded blob now. The kernel then usually
            // never has to write the blob to disk. Drop this reference first, because `discard`
            // keeps blobs that are in use.
            drop(blob);
            self.store.discard(&[origin], &[]);
            Ok(layer)
        })
        .await
    }

    fn unpack_kept(self, file: File, origin: Origin) -> Result<Arc<Layer>, PullError> {
        let layer = self.run(file, None)?;
        self.store.add_origin(&layer, origin);
        Ok(layer)
    }

    fn unpack_local(self, files: &LocalFiles, layer: &LocalLayer) -> Result<Arc<Layer>, PullError> {
        let file = files.file(&layer.name)?;
        if file.len() != layer.size {
            return Err(files.invalid(&layer.name, "has the wrong size").into());
        }
        self.run(file, layer.digest)
    }

    fn run(&self, blob: impl Read + Send, digest: Option<Digest>) -> Result<Arc<Layer>, PullError> {
        let UnpackJob { store, ids, lower, subdirectory, limits, cancellation } = self;
        let expected = LayerExpectations {
            blob: digest,
            diff_id: Some(ids.diff_id),
            bytes_max: limits.bytes_max,
        };
        let layer_error =
            |error| PullError::Layer { number: lower.len() + 1, source: Arc::new(error) };

        if let Some(layer) = store.layer(ids.chain_id) {
            // The layer is already stored, but came from another registry or archive. Read the blob
            // anyway and verify its digests, to prove that this source really has the content.
            // Otherwise a requester could obtain another tenant's private layer just by knowing its
            // digest.
            read_layer(blob, &expected, cancellation, |_| Ok(())).map_err(layer_error)?;
            return Ok(layer);
        }

        let lower = store.layer_paths(lower);
        store.create_layer(ids.chain_id, |target| {
            let mut space = SpaceGuard::new(store);
            let mut reserve = |bytes: u64| -> io::Result<()> {
                check_cancelled(cancellation)?;
                space.take(bytes)
            };
            let unpack = |archive: &mut dyn BufRead| {
                unpack_guarded(archive, *subdirectory, target, &lower, *limits, &mut reserve)
            };
            let (size_bytes, _) =
                read_layer(blob, &expected, cancellation, unpack).map_err(layer_error)?;
            Ok(size_bytes)
        })
    }
}
