//! Tar archives, which `ADD` recognizes by their content.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::path::Path;

use nix::sys::stat;
use nix::sys::time::TimeSpec;
use nix::unistd::mkfifo;
use rustix::fs::{XattrFlags, lsetxattr};
use tar::{Archive, Entry, EntryType};

use super::writer::make_room;
use super::{Ownership, Root, Writer};
use crate::plan::absolute;

pub(super) fn is_archive(path: &Path) -> io::Result<bool> {
    Ok(open(path)?.entries()?.next().is_some_and(|first| first.is_ok()))
}

/// Unpacks an archive into `root`. Without an `owner`, its files keep their owners.
///
/// A build cannot create devices. It skips those in `hidden_dir`, the image's `/dev`, which each
/// container covers with its own devices.
pub(super) fn unpack(
    path: &Path,
    root: &Root,
    owner: Option<(u32, u32)>,
    hidden_dir: &Path,
) -> io::Result<()> {
    let mut archive = open(path)?;
    let mut directories = Vec::new();

    for entry in archive.entries()? {
        let mut entry = entry?;
        let name = entry.path()?.into_owned();
        let kind = entry.header().entry_type();
        let is_top = absolute("/", &name.to_string_lossy()) == "/";
        if is_top || kind.is_pax_global_extensions() {
            continue;
        }
        if kind.is_block_special() || kind.is_character_special() {
            if root.resolve_parent(&name)?.starts_with(hidden_dir) {
                continue;
            }
            let name = name.display();
            let reason = format!("the device {name} is not supported; remove it from the archive");
            return Err(io::Error::new(ErrorKind::Unsupported, reason));
        }

        Writer::new(root).create_directory(name.parent().unwrap_or(&name))?;
        let path = root.resolve_parent(&name)?;
        make_room(&path, kind.is_dir(), true)?;
        create(&mut entry, &path, root)?;

        let header = entry.header();
        // npm leaves the ids blank.
        let id = |field: io::Result<u64>| field.unwrap_or(0).min(i32::MAX as u64) as u32;
        let (uid, gid) = owner.unwrap_or((id(header.uid()), id(header.gid())));
        let ownership = Ownership { uid, gid, mode: header.mode()? };
        let time = TimeSpec::new(header.mtime()?.cast_signed(), 0);
        ownership.apply_with_time(&path, time)?;
        set_attributes(&mut entry, &path)?;
        if kind.is_dir() {
            directories.push((name, ownership, time));
        }
    }

    // Each new file has changed the time of its directory, and a link may have replaced a parent.
    for (name, ownership, time) in directories {
        let path = root.resolve_parent(&name)?;
        if path.is_dir() {
            ownership.apply_with_time(&path, time)?;
        }
    }
    Ok(())
}

fn create(entry: &mut Entry<'_, impl Read>, path: &Path, root: &Root) -> io::Result<()> {
    match entry.header().entry_type() {
        EntryType::Link => {
            fs::hard_link(root.resolve_parent(&entry.link_name()?.unwrap_or_default())?, path)
        }
        EntryType::Fifo => Ok(mkfifo(path, stat::Mode::empty())?),
        _ => entry.unpack(path).map(drop),
    }
}

/// Sets the extended attributes of an entry, such as its capabilities, as far as they are allowed.
fn set_attributes(entry: &mut Entry<'_, impl Read>, path: &Path) -> io::Result<()> {
    for extension in entry.pax_extensions()?.into_iter().flatten().flatten() {
        if let Some(name) = extension.key_bytes().strip_prefix(b"SCHILY.xattr.") {
            let _ = lsetxattr(path, name, extension.value_bytes(), XattrFlags::empty());
        }
    }
    Ok(())
}

fn open(path: &Path) -> io::Result<Archive<Box<dyn Read>>> {
    let mut file = BufReader::new(File::open(path)?);

    let content: Box<dyn Read> = match file.fill_buf()? {
        [0x1f, 0x8b, ..] => Box::new(flate2::bufread::MultiGzDecoder::new(file)),
        [b'B', b'Z', b'h', ..] => Box::new(bzip2::bufread::MultiBzDecoder::new(file)),
        [0xfd, b'7', b'z', b'X', b'Z', ..] => {
            Box::new(liblzma::bufread::XzDecoder::new_multi_decoder(file))
        }
        [0x28, 0xb5, 0x2f, 0xfd, ..] => Box::new(zstd::Decoder::with_buffer(file)?),
        _ => Box::new(file),
    };
    Ok(Archive::new(content))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_only_the_devices_that_no_container_would_see() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root::new(directory.path().to_owned());
        let add_device = |name: &str| {
            let path = directory.path().join("archive.tar");
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(EntryType::Char);
            header.set_size(0);
            let mut archive = tar::Builder::new(File::create(&path).unwrap());
            archive.append_data(&mut header, name, io::empty()).unwrap();
            archive.finish().unwrap();
            unpack(&path, &root, None, &directory.path().join("dev"))
        };

        add_device("dev/null").unwrap();
        let error = add_device("jail/dev/null").unwrap_err();

        assert!(error.to_string().contains("jail/dev/null is not supported"), "{error}");
    }
}
