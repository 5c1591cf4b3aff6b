//! The views through which a task mounts the volumes of its project.

use mezzo_proto::v1;
use v1::volume::source::{Type, View, view};
use v1::volume::{Mode, Source};

use super::files::content;
use super::image;
use crate::{App, Delivery, FileMode, Launch, ProjectMount};

impl App {
    /// Returns the files with which the app's image fills a volume, each with its mount.
    pub fn seeds<'a>(
        &'a self,
        volume: &'a str,
    ) -> impl Iterator<Item = (&'a ProjectMount, view::Seed)> {
        let copying = self.mounts().iter().filter(move |mount| {
            mount.name == volume && !mount.no_copy && mount.path.starts_with('/')
        });
        copying.filter_map(|mount| {
            let seed = view::Seed {
                user: user(self)?,
                image: image(self, self.container.as_ref()?.docker.as_ref()?),
                path: mount.path.clone(),
                subpath: mount.subpath.clone(),
            };
            Some((mount, seed))
        })
    }
}

/// Each one-off job has a new id. As a new user, it would add files to a volume that has data.
fn user(app: &App) -> Option<String> {
    app.one_off().is_none().then(|| app.id.to_string())
}

pub(super) fn volume(app: &App, mount: &ProjectMount, launch: &Launch) -> v1::Volume {
    let is_first = app.mounts().iter().find(|other| other.name == mount.name) == Some(mount);
    let seeds = if is_first { launch.seeds.get(&mount.name) } else { None };
    let view = View {
        persistence_id: launch.volumes.get(&mount.name).cloned().unwrap_or_default(),
        subpath: mount.subpath.clone(),
        copy_image: Some(!mount.no_copy),
        delivery: mount.delivery.as_ref().map(delivery),
        overdraft: Some(mount.size.is_none()),
        user: user(app),
        seeds: seeds.cloned().unwrap_or_default(),
        ..View::default()
    };
    let source = Source { r#type: Some(Type::View as i32), view: Some(view), ..Source::default() };

    v1::Volume {
        mode: if mount.read_only { Mode::Ro } else { Mode::Rw } as i32,
        container_path: mount.path.clone(),
        source: Some(source),
        ..v1::Volume::default()
    }
}

fn delivery(Delivery { files, sent_at }: &Delivery) -> view::Delivery {
    let files = files.iter().map(|file| view::File {
        path: file.path.clone(),
        content: content(file),
        mode: file.mode.map(FileMode::bits),
    });
    view::Delivery {
        files: files.collect(),
        sent_at: sent_at.and_then(|time| time.unix_ms().try_into().ok()),
    }
}
