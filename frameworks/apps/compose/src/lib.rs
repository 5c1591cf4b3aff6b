//! Translates a Compose file into definitions of apps and jobs. The app scheduler knows nothing
//! about Compose.
//!
//! ```text
//!  text ──yaml_documents──▶ documents ──translate──▶ definitions, builds, secrets, messages
//! ```
//!
//! | Module | Purpose |
//! |---|---|
//! | `yaml` | Anchors and merge keys |
//! | `variables`, `env_file` | `${NAME}`, and the format of `.env` |
//! | `default_files` | The files that are read without `-f` |
//! | `loader`, `context` | `include` and `extends`, and the directory and variables of each file |
//! | `merge`, `document` | The rules of merging, and the tags `!reset` and `!override` |
//! | `node`, `report` | Typed access to the document. An error is recorded with its path, and reading continues |
//! | `project`, `network`, `volume`, `content` | The top-level keys |
//! | `service` | One definition for each service |
//! | `build`, `service_images` | The key `build`, and the choice between a build and a registry's image |
//! | `planned_image` | An image that must be built before the definitions are complete |
//! | `definition` | A definition together with the unchecked settings of `x-mezzo` |
//! | `origins` | The keys from which its fields come, for the scheduler's errors |
//! | `local` | Files and directories of the user's machine |
//! | `mount`, `path_name` | An item of `volumes`, and the name of its path |
//! | `data_paths`, `path_volume`, `host_path` | The paths that become volumes, and the files that are sent to them |
//! | `route_request`, `routing` | `--route`, the ports that the cluster can open, and those that stay private |
//! | `deployed` | The project's apps and volumes, because a path keeps its volume |
//! | `translation`, `stored` | The result, and its comparison with the apps that exist |
//!
//! A key that no module reads is reported as unknown, so no setting can be ignored by accident.
//! `docs/develop/decisions.md` explains why no existing crate reads the format.

mod build;
mod content;
mod context;
mod data_paths;
mod default_files;
mod definition;
mod deployed;
mod document;
mod env_file;
mod host_path;
mod label;
mod loader;
mod local;
mod merge;
mod mount;
mod network;
mod node;
mod origins;
mod path_name;
mod path_volume;
mod planned_image;
mod project;
mod report;
mod route_request;
mod routing;
mod service;
mod service_images;
mod stored;
#[cfg(test)]
mod tests;
mod translation;
mod variables;
mod volume;
mod yaml;

pub use default_files::DefaultFiles;
pub use definition::{ServiceDefinition, UNSTARTED_LABEL};
pub use loader::is_remote;
pub use path_volume::Import;
pub use planned_image::{ImageEntry, ImageSource, PlannedImage};
pub use project::{Options, is_compose, translate};
pub use report::{KeyMessage, Messages};
pub use route_request::{RouteRequest, RouteRequestError};
pub use routing::{Publication, Routing};
pub use service_images::RegistryImage;
pub use translation::Translation;
pub use yaml::{YamlError, yaml_documents};
