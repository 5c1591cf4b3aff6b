//! Corrects the directories that a pulled layer has only as the parents of its files.
//!
//! Buildah gives them to root, with the mode 0755, and would thus hide a `/tmp` for all users. In
//! BuildKit, such a directory stays as it is in the layers below.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::files::{Ownership, Root, is_opaque};
use crate::layer::{Layer, Origin};
use crate::tar_split;

/// Corrects `layers`, the lowest first. This can be repeated.
pub fn correct(layers: &[Layer]) -> io::Result<()> {
    for (position, layer) in layers.iter().enumerate().skip(1) {
        let Origin::Pulled { index } = &layer.origin else { continue };
        let listed = BTreeSet::from_iter(tar_split::paths(index)?);
        let parents = listed.iter().flat_map(|path| path.ancestors().skip(1));
        let implied = parents.filter(|path| path.parent().is_some() && !listed.contains(*path));

        for path in BTreeSet::from_iter(implied) {
            let below = find_below_top(&layers[..=position], path);
            if let (Some((own, current)), Some((_, original))) = (find(layer, path), below)
                && current.is_dir()
                && original.is_dir()
            {
                let mode = original.mode() & 0o7777;
                Ownership { uid: original.uid(), gid: original.gid(), mode }.apply(&own)?;
            }
        }
    }
    Ok(())
}

/// Finds `path` in the lower `layers`, unless a layer above them has deleted one of its parents.
fn find_below_top(layers: &[Layer], path: &Path) -> Option<(PathBuf, Metadata)> {
    let hides = |layer: &Layer| {
        let mut parents = path.ancestors().skip(1).filter_map(|parent| find(layer, parent));
        parents.any(|(found, metadata)| !metadata.is_dir() || is_opaque(&found))
    };

    let pairs = layers.windows(2).rev();
    pairs.take_while(|pair| !hides(&pair[1])).find_map(|pair| find(&pair[0], path))
}

fn find(layer: &Layer, path: &Path) -> Option<(PathBuf, Metadata)> {
    let found = Root::new(layer.files.clone()).resolve_parent(path).ok()?;
    let metadata = found.symlink_metadata().ok()?;
    Some((found, metadata))
}
