//! The reasons why a definition cannot have its mounts.

use mezzo_apps_model::{Invalid, PathId, VolumeKey};
use mezzo_apps_volumes::PROJECT_VOLUMES_MAX;

use super::mounts::PROJECT_MOUNTS_MAX;

#[derive(Debug, thiserror::Error)]
pub(crate) enum MountError {
    #[error("the name of the volume {0} is too long; shorten that name or the project's name")]
    LongName(String),
    #[error(
        "{0} would have more than {PROJECT_VOLUMES_MAX} volumes; run fewer replicas, or delete \
         unused volumes with `mezzo app volumes rm`"
    )]
    TooMany(PathId),
    #[error(
        "the instances of {0} would have more than {PROJECT_MOUNTS_MAX} mounts together; run fewer \
         replicas, or mount fewer volumes"
    )]
    TooManyMounts(PathId),
    #[error(
        "{app} cannot mount the volume {name}, which belongs to another role; use that role, or \
         another name"
    )]
    Role { app: PathId, name: String },
    #[error(
        "the external volume {key} does not exist; create it with `mezzo app volumes import {} {} \
         --new`, or start empty with a name that is neither `external` nor a path",
        .key.project, .key.name
    )]
    External { key: VolumeKey },
    #[error(
        "{app} would no longer see the data of the volume {name}; set perReplica to {stored}, or \
         start empty under another name"
    )]
    PerReplica { app: PathId, name: String, stored: bool },
    #[error(
        "{app} and {other} disagree about {subject} of the volume {name}; change both apps in one \
         file"
    )]
    Contradiction { app: PathId, other: PathId, name: String, subject: &'static str },
    #[error(
        "{app} and {other} cannot share the volume {name}, because a container that is privileged \
         or has no image sees other owners of the files; make both apps privileged or ordinary, or \
         give each app its own volume"
    )]
    Privileged { app: PathId, other: PathId, name: String },
    #[error(
        "the change needs the volumes {0} and {1} on one agent; mount a new name in the place of \
         either volume, and copy the data with `mezzo app volumes export` and `import`"
    )]
    Split(String, String),
    #[error(
        "instance {index} of {app} must run with its volumes on {host}, where the {cause}; allow \
         that agent, or first move the volumes with `mezzo app move {app} --to HOST`"
    )]
    Excluded { app: PathId, index: u32, host: String, cause: String },
    #[error(
        "the {count} replicas of {app} share a volume and thus an agent, but a constraint allows \
         only {max} per {field}; remove the constraint, or set perReplica"
    )]
    Crowded { app: PathId, count: u32, max: u32, field: String },
    #[error("{0} is still creating its volumes; try again when its instances have started")]
    Starting(PathId),
    #[error(
        "{app} cannot keep the data of its image's VOLUME {paths}: {cause}; if that data may be \
         lost, pass --temporary PATH, or list the path in a Compose file's x-mezzo.temporary"
    )]
    ImageVolume { app: PathId, paths: String, cause: Invalid },
    #[error(
        "{app} runs on every agent, so each task loses its files in {paths}; mount a path of the \
         agents there, pass --temporary PATH, or list the path in a Compose file's \
         x-mezzo.temporary"
    )]
    EveryAgent { app: PathId, paths: String },
    #[error(
        "{app} mounts a directory that ends with each task at its image's VOLUME {paths}; to keep \
         the files, remove that mount, or else pass --temporary PATH"
    )]
    Scratch { app: PathId, paths: String },
}

impl From<MountError> for crate::Error {
    fn from(error: MountError) -> crate::Error {
        Invalid::at("/mezzo/volumes", error).into()
    }
}
