//! The image and the volumes of `mezzo run`.

use mezzo_sdk::{Image, Secret, Task, Volume};

use crate::arguments::external_volume::ExternalVolumeFlag;
use crate::arguments::local_file::{FileFlagError, check_volume_source, read_file_flag};
use crate::output::failure::Failure;

/// Options of `docker run --volume`. Only `ro` and `nocopy` have an effect.
const VOLUME_OPTIONS: &[&str] =
    &["ro", "rw", "nocopy", "z", "Z", "cached", "delegated", "consistent", "rprivate", "rslave"];

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Image and volumes")]
pub(crate) struct ContainerArguments {
    /// Container image to run in, such as debian:12. As with `docker run`, the command follows the
    /// image's entrypoint, and may be left out.
    #[arg(long)]
    pub(crate) image: Option<String>,

    /// The addresses of the agents that keep the image, if the cluster has built it.
    #[arg(skip)]
    pub(super) holders: Vec<String>,

    /// Check the registry for a newer version even if the agent already has the image.
    #[arg(long, requires = "image")]
    always_pull: bool,

    /// Secret with registry credentials, as a Docker configuration file [default: the role's
    /// `mezzo secret login`]
    #[arg(long, value_name = "SECRET", requires = "image")]
    pub(super) pull_secret: Option<String>,

    /// Program to run instead of the image's entrypoint.
    #[arg(long, value_name = "PROGRAM", requires = "image")]
    entrypoint: Option<String>,

    /// Make the image's files read-only. The sandbox and the volumes stay writable.
    #[arg(long, requires = "image")]
    read_only: bool,

    /// Long option of `docker run`, such as shm-size=1g or tmpfs=/tmp; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", requires = "image", value_parser = parse_option)]
    docker_option: Vec<(String, String)>,

    /// Mount a volume; may be repeated.
    ///
    /// SOURCE is an absolute path on the agent, ./PATH in the sandbox, image://IMAGE, or the name
    /// of a volume that the agent keeps. A relative TARGET is in the sandbox; an absolute TARGET
    /// needs --image. Without SOURCE, the volume ends with the task. OPTIONS are ro and nocopy,
    /// separated by commas.
    /// With driver=DRIVER, a volume plugin provides the named volume, and opt=KEY=VALUE passes an
    /// option to it.
    #[arg(short, long, value_name = "[SOURCE:]TARGET[:OPTIONS]", value_parser = parse_volume)]
    volume: Vec<Volume>,

    /// Send a local text file to the task; may be repeated.
    ///
    /// A relative PATH is in the sandbox; an absolute PATH needs --image. OPTIONS are separated by
    /// commas: template replaces {{ NAME }} by the task's variable, which may be a secret;
    /// mode=0755 sets the permissions.
    #[arg(long, value_name = "LOCAL:PATH[:OPTIONS]", value_parser = read_file)]
    file: Vec<Volume>,
}

impl ContainerArguments {
    /// Adds the image and the volumes to a task.
    pub(crate) fn apply(&self, task: Task) -> Task {
        let task = self.volume.iter().chain(&self.file).cloned().fold(task, Task::volume);
        let Some(name) = &self.image else { return task };

        let mut image = Image::named(name).holders(self.holders.clone());
        if self.always_pull {
            image = image.always_pull();
        }
        if let Some(secret) = &self.pull_secret {
            image = image.credentials(Secret::named(secret));
        }
        if let Some(program) = &self.entrypoint {
            image = image.option("entrypoint", program);
        }
        if self.read_only {
            image = image.read_only();
        }
        for (name, value) in &self.docker_option {
            image = image.option(name, value);
        }
        task.image(image)
    }

    /// Refuses a local file as a volume.
    pub(crate) fn check_volumes(&self) -> Result<(), Failure> {
        for (source, target) in self.volume.iter().filter_map(Volume::paths) {
            check_volume_source(source, target)?;
        }
        Ok(())
    }

    /// Returns the names of the named volumes.
    pub(crate) fn volume_names(&self) -> Vec<&str> {
        self.volume.iter().filter_map(Volume::name).collect()
    }

    /// Returns the last part of the image's name, without tag, labels and digest.
    pub(crate) fn short_name(&self) -> Option<&str> {
        self.image.as_deref()?.rsplit('/').next()?.split([':', '@', ',']).next()
    }
}

pub(crate) fn parse_option(text: &str) -> Result<(String, String), String> {
    let text = text.trim_start_matches('-');
    match text.split_once('=').unwrap_or((text, "")) {
        ("", _) => Err("the name before the = is missing".to_owned()),
        (name, value) => Ok((name.to_owned(), value.to_owned())),
    }
}

fn read_file(text: &str) -> Result<Volume, FileFlagError> {
    let file = read_file_flag(text)?;
    if file.container.is_some() {
        return Err(FileFlagError::NoPod);
    }

    let content = Secret::value(file.content);
    let mut volume = if file.template {
        Volume::template(content, file.path)
    } else {
        Volume::file(content, file.path)
    };
    if let Some(mode) = file.mode {
        volume = volume.file_mode(mode.bits());
    }
    Ok(volume)
}

fn parse_volume(text: &str) -> Result<Volume, String> {
    if let Some(flag) = ExternalVolumeFlag::parse(text).map_err(|error| error.to_string())? {
        let mut volume = Volume::external(flag.driver, flag.name, flag.target);
        for (key, value) in flag.options {
            volume = volume.driver_option(key, value);
        }
        return Ok(if flag.read_only { volume.read_only() } else { volume });
    }
    if text.starts_with('/') && !text.contains(':') {
        return Ok(Volume::anonymous(text));
    }

    let are_options = |list: &str| list.split(',').all(|option| VOLUME_OPTIONS.contains(&option));
    let (paths, options) =
        text.rsplit_once(':').filter(|(_, list)| are_options(list)).unwrap_or((text, ""));
    let has = |wanted| options.split(',').any(|option| option == wanted);
    // The source `image://IMAGE` may itself contain colons.
    let (source, target) = paths
        .rsplit_once(':')
        .filter(|(source, target)| !source.is_empty() && !target.is_empty())
        .ok_or("use SOURCE:TARGET, for example /srv/data:/data")?;

    let volume = match source.strip_prefix("image://") {
        Some(image) => Volume::image(image, target),
        None if source.contains(":/") => {
            return Err(format!("unknown option in '{target}'; use ro, rw or nocopy"));
        }
        None if source.starts_with(['/', '.']) => Volume::path(source, target),
        None => Volume::named(source, target),
    };
    let volume = if has("nocopy") { volume.no_copy() } else { volume };
    Ok(if has("ro") { volume.read_only() } else { volume })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn docker_option_may_start_with_dashes() {
        let option = |name: &str, value: &str| Ok((name.to_owned(), value.to_owned()));
        assert_eq!(parse_option("--shm-size=1g"), option("shm-size", "1g"));
        assert_eq!(parse_option("--init"), option("init", ""));
        assert_eq!(parse_option("init"), option("init", ""));
        parse_option("--=1g").expect_err("an option needs a name");
    }

    #[test]
    fn the_source_decides_the_kind_of_volume() {
        assert_eq!(parse_volume("/a:/b:ro"), Ok(Volume::path("/a", "/b").read_only()));
        assert_eq!(parse_volume("./a:b:rw"), Ok(Volume::path("./a", "b")));
        assert_eq!(parse_volume("data:/b"), Ok(Volume::named("data", "/b")));
        assert_eq!(
            parse_volume("image://host:5000/a:1:/b"),
            Ok(Volume::image("host:5000/a:1", "/b"))
        );
        assert_eq!(parse_volume("/a"), Ok(Volume::anonymous("/a")));
        for text in ["a", "/a:/b:rshared", "/a:ro", ":/b", "/a:"] {
            parse_volume(text).expect_err(text);
        }
    }
}
