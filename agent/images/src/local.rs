//! Images on the agent's file system: OCI layouts, their archives, and the output of `docker save`.
//! All functions block.

mod error;
mod files;

use std::io::Read;
use std::path::{Path, PathBuf};

use serde::Deserialize;

pub use error::LocalError;
pub(crate) use files::{LocalFile, LocalFiles};

use crate::config::ImagesConfig;
use crate::digest::Digest;
use crate::manifest::{
    DOCUMENT_BYTES_MAX, Descriptor, INDEX_DEPTH_MAX, Manifest, ManifestError, Platform, parse_json,
    quote,
};
use crate::reference::{DEFAULT_TAG, LocalFormat, Location, Reference};

const OCI_INDEX: &str = "index.json";
const OCI_TAG_ANNOTATION: &str = "org.opencontainers.image.ref.name";
const DOCKER_MANIFEST: &str = "manifest.json";

/// An image whose layers have not been read yet.
pub(crate) struct LocalImage {
    pub(crate) files: LocalFiles,
    pub(crate) digest: Digest,
    /// The configuration document.
    pub(crate) config: Vec<u8>,
    pub(crate) layers: Vec<LocalLayer>,
}

#[derive(Clone)]
pub(crate) struct LocalLayer {
    /// The layer's name in [`LocalImage::files`].
    pub(crate) name: PathBuf,
    pub(crate) size: u64,
    /// The digest of the file. Docker's archives have none.
    pub(crate) digest: Option<Digest>,
}

/// An image in the output of `docker save`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SavedImage {
    config: PathBuf,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<PathBuf>>,
}

impl LocalImage {
    /// Opens an image by its path, after checking that the operator allows the path.
    pub(crate) fn open(
        config: &ImagesConfig,
        format: LocalFormat,
        path: &Path,
        reference: &Reference,
    ) -> Result<LocalImage, LocalError> {
        let files = LocalFiles::open(path, &config.local_dirs, format == LocalFormat::OciLayout)?;
        let selector = Selector { tag: reference.tag.as_deref(), digest: reference.digest };
        match format {
            LocalFormat::OciLayout | LocalFormat::OciArchive => read_oci(files, selector, config),
            LocalFormat::DockerArchive => read_docker(files, selector),
        }
    }

    /// Opens an image from a saved archive, `NAME:TAG.tar` or `NAME.tar`. Used if
    /// [`ImagesConfig::default_registry`] is a directory instead of a registry host.
    pub(crate) fn open_saved(
        config: &ImagesConfig,
        repository: &str,
        reference: &Reference,
    ) -> Result<LocalImage, LocalError> {
        let directory = PathBuf::from(&config.default_registry);
        let tag = reference.tag.as_deref().unwrap_or(DEFAULT_TAG);
        let name = format!("{repository}:{tag}");
        let tagged = directory.join(format!("{name}.tar"));
        let untagged = directory.join(format!("{repository}.tar"));
        let Some(path) = [&tagged, &untagged].into_iter().find(|path| path.exists()) else {
            return Err(LocalError::NotSaved { name, path: tagged });
        };

        // Allow any path: the operator, not a task, placed these files and any links to them.
        let files = LocalFiles::open(path, &[PathBuf::from("/")], false)?;
        let is_docker = files.contains(Path::new(DOCKER_MANIFEST));

        // Choose what to look for inside the archive. A file named `NAME:TAG.tar` already matches
        // the requested tag, so the tags inside it are ignored. In `NAME.tar`, the image is
        // selected by its tag.
        let tag = (*path == untagged).then_some(if is_docker { &name } else { tag });
        let selector = Selector { tag, digest: reference.digest };
        if is_docker { read_docker(files, selector) } else { read_oci(files, selector, config) }
    }
}

/// The tag or digest that selects one image, because a layout or an archive may contain several
/// images.
#[derive(Clone, Copy)]
struct Selector<'a> {
    tag: Option<&'a str>,
    digest: Option<Digest>,
}

impl Selector<'_> {
    fn no_such_image_error(self, files: &LocalFiles, available: String) -> LocalError {
        let wanted = self.digest.map(String::from).or(self.tag.map(str::to_owned));
        let wanted = wanted.unwrap_or_else(|| DEFAULT_TAG.to_owned());
        LocalError::NoSuchImage { path: files.path().to_owned(), wanted, available }
    }
}

fn read_oci(
    files: LocalFiles,
    selector: Selector<'_>,
    config: &ImagesConfig,
) -> Result<LocalImage, LocalError> {
    let Manifest::Index(entries) = Manifest::parse(&read(&files, Path::new(OCI_INDEX))?)? else {
        return Err(ManifestError::Invalid("its index.json is not an OCI image index").into());
    };

    let tag = |entry: &Descriptor| entry.annotations.as_ref()?.get(OCI_TAG_ANNOTATION).cloned();
    let is_selected = |entry: &&Descriptor| match selector {
        Selector { digest: Some(digest), .. } => entry.digest == digest,
        Selector { tag: None, .. } if entries.len() == 1 => true,
        _ => tag(entry).as_deref() == selector.tag.or(Some(DEFAULT_TAG)),
    };
    let selected = Vec::from_iter(entries.iter().filter(is_selected).cloned());
    if selected.is_empty() {
        return Err(selector.no_such_image_error(&files, quote(entries.iter().filter_map(tag))));
    }

    let platform = Platform::linux(&config.architecture);
    let mut descriptor = platform.select(selected)?;
    let digest = descriptor.digest;
    for _ in 0..=INDEX_DEPTH_MAX {
        match Manifest::parse(&read_blob(&files, &descriptor)?)? {
            Manifest::Index(entries) => descriptor = platform.select(entries)?,
            Manifest::Image { config, layers } => {
                let layers = layers.iter().map(|layer| LocalLayer {
                    name: blob_name(layer),
                    size: layer.size,
                    digest: Some(layer.digest),
                });
                let config = read_blob(&files, &config)?;
                return Ok(LocalImage { files, digest, config, layers: layers.collect() });
            }
        }
    }
    Err(ManifestError::NESTED_TOO_DEEPLY.into())
}

fn read_docker(files: LocalFiles, selector: Selector<'_>) -> Result<LocalImage, LocalError> {
    let manifest = read(&files, Path::new(DOCKER_MANIFEST))?;
    let images: Vec<SavedImage> = parse_json(DOCKER_MANIFEST, &manifest)?;

    let wanted = selector.tag.and_then(canonical_name);
    let is_selected = |image: &&SavedImage| match selector {
        // In Docker's archives, the file name of an image's configuration is the digest of that
        // configuration.
        Selector { digest: Some(digest), .. } => {
            images.len() == 1 || image.config.to_string_lossy().contains(&digest.hex())
        }
        Selector { tag: None, .. } => images.len() == 1,
        _ => wanted.is_some() && image.tags().any(|tag| canonical_name(tag) == wanted),
    };
    let missing =
        || selector.no_such_image_error(&files, quote(images.iter().flat_map(SavedImage::tags)));
    let image = images.iter().find(is_selected).ok_or_else(missing)?;

    let config = read(&files, &image.config)?;
    let digest = Digest::of(&config);
    if selector.digest.is_some_and(|wanted| wanted != digest) {
        return Err(missing());
    }

    let layer = |name: &PathBuf| {
        Ok(LocalLayer { name: name.clone(), size: files.file(name)?.len(), digest: None })
    };
    let layers = image.layers.iter().flatten().map(layer).collect::<Result<_, LocalError>>()?;
    Ok(LocalImage { files, digest, config, layers })
}

impl SavedImage {
    fn tags(&self) -> impl Iterator<Item = &str> {
        self.repo_tags.iter().flatten().map(String::as_str)
    }
}

/// Returns the repository and tag of a name, without the host. Tools add different hosts to a short
/// name when they save an image, so the host cannot be compared.
fn canonical_name(name: &str) -> Option<(String, Option<String>)> {
    let Reference { location, tag, .. } = name.parse().ok()?;
    let (Location::Registry { repository, .. } | Location::DefaultRegistry { repository }) =
        location
    else {
        return None;
    };
    Some((repository.strip_prefix("library/").unwrap_or(&repository).to_owned(), tag))
}

fn blob_name(blob: &Descriptor) -> PathBuf {
    Path::new("blobs/sha256").join(blob.digest.hex())
}

fn read_blob(files: &LocalFiles, blob: &Descriptor) -> Result<Vec<u8>, LocalError> {
    let name = blob_name(blob);
    let bytes = read(files, &name)?;
    if !blob.matches_content(&bytes) {
        return Err(files.invalid(&name, "does not match its digest or size"));
    }
    Ok(bytes)
}

fn read(files: &LocalFiles, name: &Path) -> Result<Vec<u8>, LocalError> {
    let mut file = files.file(name)?;
    if file.len() > DOCUMENT_BYTES_MAX {
        return Err(files.invalid(name, "is larger than 4 MiB"));
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).map_err(LocalError::read(files.path()))?;
    Ok(bytes)
}
