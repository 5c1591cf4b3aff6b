//! The views through which a task mounts the volumes of its project.

use mezzo_proto::v1;
use v1::volume::source::{Type, View, view};
use v1::volume::{Mode, Source};

use super::files::content;
use crate::{Delivery, FileMode, Launch, ProjectMount};

pub(super) fn volume(mount: &ProjectMount, launch: &Launch) -> v1::Volume {
    let view = View {
        persistence_id: launch.volumes.get(&mount.name).cloned().unwrap_or_default(),
        subpath: mount.subpath.clone(),
        copy_image: Some(!mount.no_copy),
        delivery: mount.delivery.as_ref().map(delivery),
        overdraft: Some(mount.size.is_none()),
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
