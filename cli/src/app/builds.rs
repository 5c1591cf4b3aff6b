//! Builds images in the cluster, from local sources.
//!
//! [`Sources`] hashes the files of a build, and asks the app scheduler for the image of that
//! hash. Without such an image, a task gets the files on its standard input and leaves an image in
//! its sandbox. The scheduler then has agents keep that image.
//!
//! | module | purpose |
//! |---|---|
//! | `flags` | the flags of builds |
//! | `sources` | the search for the image of a hash |
//! | `build_input` | the settings and the files, as the task reads them |
//! | `context` | the walk through a directory |
//! | `archive` | the archive of the files, and its hash |
//! | `builder` | the task, from its launch until agents keep the image |
//! | `upload` | the session that carries the input |
//! | `names` | valid and abbreviated names of images |
//! | `commands` | `mezzo images build`, and `ls` and `rm` for built images |

mod archive;
mod build_input;
mod builder;
mod commands;
mod context;
mod flags;
mod names;
mod sources;
mod upload;

pub(super) use self::commands::complete_name;
pub(crate) use self::commands::{
    BuildArguments, BuiltImageRow, build_image, kept_image, list_built_images, remove_built_image,
};
pub(super) use self::flags::BuildFlags;
pub(crate) use self::names::abbreviate_images;
pub(super) use self::sources::Sources;
