//! An image that the cluster must build before a project's definitions are complete.

use std::path::PathBuf;

use mezzo_apps_model::PathId;
use mezzo_builds::Build;

/// Maximum length of the name of an image. Listings must stay readable.
const NAME_CHARS_MAX: usize = 63;

/// The definitions name such an image as [unbuilt](mezzo_apps_model::unbuilt_image), until
/// [`Translation::use_image`](crate::Translation::use_image) inserts the result of its build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedImage {
    pub source: ImageSource,
    pub(crate) uses: Vec<ImageUse>,
}

/// The local files from which an image is made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageSource {
    /// The key `build` of one or more services.
    Build(Box<Build>),
    /// A file or directory at `path` that is too large for a definition.
    Configuration { name: String, path: PathBuf, entries: Vec<ImageEntry> },
}

/// A file or directory of an image with configuration. A directory precedes its entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageEntry {
    /// The relative path in the image, with `/` between its names.
    pub path: String,
    /// The local file, which may be a link to a regular file; `None` for a directory.
    pub source: Option<PathBuf>,
    /// Permission bits.
    pub mode: u32,
}

/// A place in a definition that names an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ImageUse {
    pub service: PathId,
    /// The path of a volume in the container; `None` for the root file system.
    pub volume: Option<String>,
}

impl PlannedImage {
    /// Returns the last segment of the image's name.
    pub fn name(&self) -> &str {
        match &self.source {
            ImageSource::Build(build) => &build.name,
            ImageSource::Configuration { name, .. } => name,
        }
    }

    /// Returns the ids of the services that run or mount the image.
    pub fn services(&self) -> impl Iterator<Item = &PathId> {
        self.uses.iter().map(|used| &used.service)
    }
}

impl ImageSource {
    /// Returns whether both sources give the same image, whatever their names are.
    pub(crate) fn has_content_of(&self, other: &ImageSource) -> bool {
        match (self, other) {
            (ImageSource::Build(own), ImageSource::Build(other)) => {
                Build { name: other.name.clone(), ..Build::clone(own) } == **other
            }
            (
                ImageSource::Configuration { entries: own, .. },
                ImageSource::Configuration { entries: other, .. },
            ) => own == other,
            _ => false,
        }
    }
}

/// Returns a valid name for the image of a project's service or path, such as `shop-web`.
pub(crate) fn image_name(project: &str, part: &str) -> String {
    let text = format!("{project}-{part}");
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());

    let mut name = Vec::from_iter(words).join("-");
    name.truncate(NAME_CHARS_MAX);
    name
}
