//! Container images and volumes of a [`Task`](crate::Task).

use crate::secret::Secret;
use crate::v1;
use crate::v1::container_info::DockerInfo;
use crate::v1::volume::source::{DockerVolume, SandboxPath, View, sandbox_path};

/// The image that a task runs in, with the options of `docker run`.
///
/// ```
/// use mezzo_sdk::{Image, Task, Volume};
///
/// let image = Image::named("nginx:1.27").read_only().option("tmpfs", "/tmp");
/// let task = Task::command("web.0", "web").image(image).volume(Volume::named("pages", "/srv"));
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct Image(DockerInfo);

impl Image {
    /// Names an image in a registry, such as `nginx:1.27`, or on the agent, such as
    /// `oci:/srv/images/app:v1`.
    pub fn named(name: impl Into<String>) -> Self {
        Image(DockerInfo { image: name.into(), ..DockerInfo::default() })
    }

    /// Asks the registry for the current version even if the agent has an image of this name.
    pub fn always_pull(mut self) -> Self {
        self.0.force_pull_image = Some(true);
        self
    }

    /// Sets the credentials for the registry. The secret is a Docker configuration file.
    pub fn credentials(mut self, config: Secret) -> Self {
        self.0.config = Some(config.message());
        self
    }

    /// Names the agents that keep a built image (`mezzo://…`), as `HOST:PORT`.
    pub fn holders(mut self, holders: Vec<String>) -> Self {
        self.0.holders = holders;
        self
    }

    /// Makes the image's files read-only. The sandbox and the volumes stay writable.
    pub fn read_only(self) -> Self {
        self.option("read-only", "true")
    }

    /// Adds a long option of `docker run`, without its dashes, such as `("shm-size", "1g")`. The
    /// master refuses a task with an unsupported option.
    pub fn option(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.0.parameters.push(v1::Parameter { key: name.into(), value: value.into() });
        self
    }

    pub(crate) fn message(&self) -> DockerInfo {
        self.0.clone()
    }
}

/// A file or directory to mount in a task. It is writable unless [`read_only`](Self::read_only) is
/// called.
///
/// A relative `target` is in the task's sandbox. An absolute `target` needs an [`Image`].
#[derive(Debug, Clone, PartialEq)]
pub struct Volume(v1::Volume);

impl Volume {
    /// Mounts the file or directory `source` at `target`. An absolute `source` is a path on the
    /// agent's host, and the agent's `--allowed-host-paths` must allow it. A relative `source` is a
    /// path in the task's sandbox, such as a fetched file or a persistent volume.
    pub fn path(source: impl Into<String>, target: impl Into<String>) -> Self {
        Volume(v1::Volume { host_path: Some(source.into()), ..writable(target) })
    }

    /// Mounts the relative path `source` of the [pod](crate::Pod)'s sandbox, which all its tasks
    /// can share. It is the path of a persistent volume of the pod, or a directory that is created
    /// at its first use.
    pub fn pod(source: impl Into<String>, target: impl Into<String>) -> Self {
        let path =
            SandboxPath { r#type: Some(sandbox_path::Type::Parent as i32), path: source.into() };
        let source = v1::volume::Source {
            r#type: Some(v1::volume::source::Type::SandboxPath as i32),
            sandbox_path: Some(path),
            ..Default::default()
        };
        Volume(v1::Volume { source: Some(source), ..writable(target) })
    }

    /// Mounts a persistent volume that the framework's principal has created in the task's role.
    /// The task does not hold the volume, so several tasks can mount it, and it can grow meanwhile.
    /// Launch the task on the volume's agent.
    pub fn view(view: View, target: impl Into<String>) -> Self {
        let source = v1::volume::Source {
            r#type: Some(v1::volume::source::Type::View as i32),
            view: Some(view),
            ..Default::default()
        };
        Volume(v1::Volume { source: Some(source), ..writable(target) })
    }

    /// Mounts a directory that the agent keeps under `name` for the task's role. It is created at
    /// its first use.
    pub fn named(name: impl Into<String>, target: impl Into<String>) -> Self {
        Volume::of_driver(DockerVolume { name: name.into(), ..Default::default() }, target.into())
    }

    /// Mounts the role's volume `name` of a Docker volume plugin. The agent's `--volume-drivers`
    /// must grant the driver. The framework must ensure that the volume has no more writers than it
    /// tolerates.
    pub fn external(
        driver: impl Into<String>,
        name: impl Into<String>,
        target: impl Into<String>,
    ) -> Self {
        let volume =
            DockerVolume { driver: Some(driver.into()), name: name.into(), driver_options: None };
        Volume::of_driver(volume, target.into())
    }

    fn of_driver(volume: DockerVolume, target: String) -> Self {
        let source = v1::volume::Source {
            r#type: Some(v1::volume::source::Type::DockerVolume as i32),
            docker_volume: Some(volume),
            ..Default::default()
        };
        Volume(v1::Volume { source: Some(source), ..writable(target) })
    }

    /// Mounts a directory that starts with the image's files at `target`, and ends with the task.
    pub fn anonymous(target: impl Into<String>) -> Self {
        Volume(writable(target))
    }

    /// Mounts the files of an image. Changes are private to the task.
    pub fn image(name: impl Into<String>, target: impl Into<String>) -> Self {
        let image = v1::Image {
            r#type: v1::image::Type::Docker as i32,
            docker: Some(v1::image::Docker { name: name.into(), ..Default::default() }),
            ..Default::default()
        };
        Volume(v1::Volume { image: Some(image), ..writable(target) })
    }

    /// Provides `content` as a read-only file that exists only in the task's memory. By default
    /// every user of an image can read the file; without an image, only the task's user can.
    pub fn file(content: Secret, target: impl Into<String>) -> Self {
        Volume::in_memory(v1::volume::source::Type::Secret, content, target.into())
    }

    /// Like [`file`](Self::file), but the agent replaces each `{{ NAME }}` by the task's
    /// environment variable. [`Transport::HttpJson`](crate::Transport::HttpJson) cannot send it.
    pub fn template(content: Secret, target: impl Into<String>) -> Self {
        Volume::in_memory(v1::volume::source::Type::Template, content, target.into())
    }

    fn in_memory(kind: v1::volume::source::Type, content: Secret, target: String) -> Self {
        let source = v1::volume::Source {
            r#type: Some(kind as i32),
            secret: Some(content.message()),
            ..Default::default()
        };
        Volume(v1::Volume { source: Some(source), ..writable(target) }).read_only()
    }

    /// Sets the permissions of a [file](Self::file) or [template](Self::template), such as `0o755`.
    pub fn file_mode(mut self, mode: u32) -> Self {
        if let Some(source) = &mut self.0.source {
            source.file_mode = Some(mode);
        }
        self
    }

    /// Returns the source and the target of a volume from [`path`](Self::path).
    pub fn paths(&self) -> Option<(&str, &str)> {
        Some((self.0.host_path.as_deref()?, &self.0.container_path))
    }

    /// Stops the agent from copying the image's files into an empty [named](Self::named) volume.
    pub fn no_copy(self) -> Self {
        self.driver_option("nocopy", "true")
    }

    /// Adds an option for creating an [external](Self::external) volume.
    pub fn driver_option(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        if let Some(volume) =
            self.0.source.as_mut().and_then(|source| source.docker_volume.as_mut())
        {
            let option = v1::Parameter { key: name.into(), value: value.into() };
            volume.driver_options.get_or_insert_default().parameter.push(option);
        }
        self
    }

    /// Returns the name of a [named](Self::named) volume.
    pub fn name(&self) -> Option<&str> {
        let volume = self.0.source.as_ref()?.docker_volume.as_ref()?;
        volume.driver.is_none().then_some(volume.name.as_str())
    }

    /// Forbids writing.
    pub fn read_only(mut self) -> Self {
        self.0.mode = v1::volume::Mode::Ro as i32;
        self
    }

    pub(crate) fn message(self) -> v1::Volume {
        self.0
    }
}

fn writable(target: impl Into<String>) -> v1::Volume {
    v1::Volume {
        mode: v1::volume::Mode::Rw as i32,
        container_path: target.into(),
        ..Default::default()
    }
}
