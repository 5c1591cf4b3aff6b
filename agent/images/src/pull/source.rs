//! Reads the manifest and the configuration of an image from its source.

use std::path::Path;
use std::sync::Arc;

use mezzo_builds::BuiltImage;

use super::{Pull, PullError, Reporter};
use crate::appc::AppcImage;
use crate::builtin::Recipe;
use crate::config::ImagesConfig;
use crate::digest::Digest;
use crate::image_config::{ImageConfig, LayerIds};
use crate::kept::Documents;
use crate::local::{LocalFile, LocalFiles, LocalImage, LocalLayer};
use crate::manifest::{Descriptor, INDEX_DEPTH_MAX, Manifest, ManifestError, Platform};
use crate::reference::{DEFAULT_TAG, Location};
use crate::registry::Repository;
use crate::store::{ImageStore, Origin};
use crate::sync::blocking;

/// The registry or the local files from which an image is pulled. The image's manifest has already
/// been looked up.
pub(super) enum Source {
    Registry {
        repository: Arc<Repository>,
        manifest: Vec<u8>,
    },
    Local(LocalImage),
    Appc(AppcImage),
    Builtin(Recipe),
    /// The name has the digest, so the manifest is read only for the plan.
    Built {
        image: BuiltImage,
        store: Arc<ImageStore>,
        holders: Arc<Repository>,
    },
}

/// The configuration and the list of layers of an image that is not stored yet.
pub(super) struct PullPlan {
    pub(super) config: ImageConfig,
    /// One step per layer, bottom first.
    pub(super) steps: Vec<Step>,
}

#[derive(Clone)]
pub(super) struct Step {
    pub(super) ids: LayerIds,
    pub(super) source: LayerSource,
}

#[derive(Clone)]
pub(super) enum LayerSource {
    Registry { repository: Arc<Repository>, blob: Descriptor, origin: Origin },
    Local { files: Arc<LocalFiles>, layer: LocalLayer },
    Appc { archive: LocalFile },
}

impl Source {
    pub(super) async fn open(pull: &Pull, reporter: &Reporter) -> Result<Source, PullError> {
        let config = pull.config.clone();
        let reference = pull.reference.clone();
        let credentials = pull.credentials.clone();
        let reporter = reporter.clone();

        match pull.reference.location.clone() {
            Location::Registry { host, repository } => {
                let open =
                    move || Repository::open(config, host, &repository, credentials, reporter);
                let repository = Arc::new(blocking(open).await?);
                let manifest = match reference.digest {
                    Some(digest) => repository.manifest(digest).await?,
                    None => {
                        let tag = reference.tag.as_deref().unwrap_or(DEFAULT_TAG);
                        repository.tagged_manifest(tag).await?
                    }
                };
                Ok(Source::Registry { repository, manifest })
            }
            Location::DefaultRegistry { repository } => {
                let open = move || LocalImage::open_saved(&config, &repository, &reference);
                Ok(Source::Local(blocking(open).await?))
            }
            Location::Appc(name) => Ok(Source::Appc(AppcImage::open(pull, &name).await?)),
            Location::Builtin(image) => Ok(Source::Builtin(image.open(&config).await?)),
            Location::Built(image) => {
                let holders = Repository::of_holders(config, image.role(), &pull.holders, reporter);
                Ok(Source::Built { holders: Arc::new(holders?), store: pull.store.clone(), image })
            }
            Location::Local { format, path } => {
                let open = move || LocalImage::open(&config, format, Path::new(&path), &reference);
                Ok(Source::Local(blocking(open).await?))
            }
        }
    }

    pub(super) fn digest(&self) -> Digest {
        match self {
            Source::Registry { manifest, .. } => Digest::of(manifest),
            Source::Local(image) => image.digest,
            Source::Appc(image) => image.ids.diff_id,
            Source::Builtin(recipe) => recipe.digest,
            Source::Built { image, .. } => image.into(),
        }
    }

    pub(super) async fn plan(self, config: &ImagesConfig) -> Result<PullPlan, PullError> {
        let mut platform = Platform::linux(&config.architecture);
        let (document, sources) = match self {
            Source::Registry { repository, manifest } => {
                let (config, layers) = select_manifest(&repository, manifest, &platform).await?;
                (repository.document(&config).await?, LayerSource::downloads(&repository, &layers))
            }
            Source::Built { image, store, holders } => {
                let documents = Documents::fetch(&image, store.kept.blobs(), &holders).await?;
                platform = documents.platform().clone();
                (documents.config().to_vec(), LayerSource::downloads(&holders, documents.layers()))
            }
            Source::Appc(image) => return Ok(PullPlan::of_archive(image)),
            Source::Builtin(recipe) => {
                return Ok(PullPlan::of_archive(blocking(move || recipe.assemble()).await?));
            }
            Source::Local(LocalImage { files, config, layers, .. }) => {
                let files = Arc::new(files);
                let source = |layer| LayerSource::Local { files: files.clone(), layer };
                (config, Vec::from_iter(layers.into_iter().map(source)))
            }
        };

        let (config, ids) = ImageConfig::parse(&document, &platform, sources.len())?;
        let steps = ids.into_iter().zip(sources).map(|(ids, source)| Step { ids, source });
        Ok(PullPlan { config, steps: steps.collect() })
    }
}

/// Follows image indexes to the manifest for the agent's platform. Returns that manifest's
/// configuration and layers.
async fn select_manifest(
    repository: &Repository,
    mut manifest: Vec<u8>,
    platform: &Platform,
) -> Result<(Descriptor, Vec<Descriptor>), PullError> {
    for _ in 0..=INDEX_DEPTH_MAX {
        match Manifest::parse(&manifest)? {
            Manifest::Image { config, layers } => return Ok((config, layers)),
            Manifest::Index(entries) => {
                manifest = repository.manifest(platform.select(entries)?.digest).await?;
            }
        }
    }
    Err(ManifestError::NESTED_TOO_DEEPLY.into())
}

impl LayerSource {
    fn downloads(repository: &Arc<Repository>, layers: &[Descriptor]) -> Vec<LayerSource> {
        let source = |blob: &Descriptor| LayerSource::Registry {
            origin: Origin::new(repository.host(), blob),
            repository: repository.clone(),
            blob: blob.clone(),
        };
        layers.iter().map(source).collect()
    }
}

impl PullPlan {
    fn of_archive(AppcImage { archive, ids, config }: AppcImage) -> PullPlan {
        PullPlan { config, steps: vec![Step { ids, source: LayerSource::Appc { archive } }] }
    }

    pub(super) fn chain_ids(&self) -> Vec<Digest> {
        self.steps.iter().map(|step| step.ids.chain_id).collect()
    }

    pub(super) fn origins(&self) -> Vec<Origin> {
        self.steps.iter().filter_map(Step::origin).collect()
    }

    pub(super) fn total_bytes(&self) -> u64 {
        self.steps.iter().map(Step::size).fold(0, u64::saturating_add)
    }

    /// Returns the total compressed size of the layers that the store does not have yet. When
    /// pulling from a registry, a stored layer also counts as missing unless it was verified
    /// against the same blob from the same host.
    pub(super) fn missing_bytes(&self, store: &ImageStore) -> u64 {
        let is_missing = |step: &&Step| match step.origin() {
            Some(origin) => store.layer_from(step.ids.chain_id, origin).is_none(),
            None => store.layer(step.ids.chain_id).is_none(),
        };
        self.steps.iter().filter(is_missing).map(Step::size).fold(0, u64::saturating_add)
    }
}

impl Step {
    pub(super) fn size(&self) -> u64 {
        match &self.source {
            LayerSource::Registry { blob, .. } => blob.size,
            LayerSource::Local { layer, .. } => layer.size,
            LayerSource::Appc { archive } => archive.len(),
        }
    }

    pub(super) fn origin(&self) -> Option<Origin> {
        match self.source {
            LayerSource::Registry { origin, .. } => Some(origin),
            LayerSource::Local { .. } | LayerSource::Appc { .. } => None,
        }
    }
}
