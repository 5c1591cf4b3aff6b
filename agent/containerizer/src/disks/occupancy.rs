//! The account of one file system: the data that cannot give way, and the commands that free it.

use std::cmp::Reverse;
use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mezzo_agent_disk::{FileSystem, Space};
use mezzo_agent_images::StoreUsage;
use mezzo_text::bytes;

use super::Disks;

/// Number of users of the disk that a message names.
const USERS_MAX: usize = 3;

/// A kind of data. All roles can read the agent's messages, so these name no volume, image or task.
/// The commands list those that their user may see.
#[derive(Clone, Copy, Debug)]
enum User {
    Volumes,
    BuiltImages,
    UnpackedImages,
    Tasks,
    Other,
}

/// The users of a file system at their latest measurements, largest first. Displays as advice.
pub(super) struct Occupancy {
    users: [(User, u64); 5],
    disk_bytes: u64,
    reserve_bytes: u64,
    mount_point: PathBuf,
}

impl Occupancy {
    /// `store` is the part of the image store that lies on `file_system`.
    pub(super) fn of(disks: &Disks, file_system: &FileSystem, store: StoreUsage) -> Occupancy {
        let device = file_system.device;
        let task_bytes = disks.accounts().iter().map(|account| account.bytes_on(device)).sum();

        let mut volume_bytes = 0;
        let mut cache_bytes = 0;
        for volume in disks.volumes.all().iter().filter(|volume| volume.is_on(device)) {
            let sum =
                if volume.is_build_cache_on(device) { &mut cache_bytes } else { &mut volume_bytes };
            *sum += volume.usage().used_bytes.unwrap_or(0);
        }

        let space = Space::of(&file_system.path).ok();
        let (disk_bytes, free_bytes) = space.map_or((0, 0), |it| (it.total.bytes, it.free.bytes));
        let reserve_bytes = space.map_or(0, |space| disks.options.reserve.amount(space).bytes);
        let StoreUsage { kept_bytes, unpacked_bytes } = store;
        let known = [free_bytes, cache_bytes, volume_bytes, kept_bytes, unpacked_bytes, task_bytes];

        let mut users = [
            (User::Volumes, volume_bytes),
            (User::BuiltImages, kept_bytes),
            (User::UnpackedImages, unpacked_bytes),
            (User::Tasks, task_bytes),
            (User::Other, known.into_iter().fold(disk_bytes, u64::saturating_sub)),
        ];
        users.sort_by_key(|(_, bytes)| Reverse(*bytes));
        Occupancy { users, disk_bytes, reserve_bytes, mount_point: mount_point(file_system) }
    }

    /// Returns the size of the data that only a user's command deletes.
    pub(super) fn lasting_bytes(&self) -> u64 {
        let lasting =
            self.users.iter().filter(|it| matches!(it.0, User::Volumes | User::BuiltImages));
        lasting.map(|(_, bytes)| bytes).sum()
    }

    fn name_and_remedy(&self, user: User) -> (&'static str, String) {
        let see = |list: &str, remove: &str| format!("see `mezzo {list}`, and `mezzo {remove}`");
        match user {
            User::Volumes => ("volumes", see("volumes", "app volumes rm")),
            User::BuiltImages => ("built images", see("images ls", "images rm")),
            User::UnpackedImages => ("the images of tasks", see("ps", "app rm")),
            User::Tasks => ("the files of tasks", see("ps", "kill")),
            User::Other => {
                ("other files", format!("run `du -xh -d 3 {}` there", self.mount_point.display()))
            }
        }
    }
}

fn mount_point(file_system: &FileSystem) -> PathBuf {
    let path = file_system.path.canonicalize().unwrap_or_else(|_| file_system.path.clone());
    let is_on_it = |path: &&Path| path.metadata().is_ok_and(|it| it.dev() == file_system.device);
    path.ancestors().take_while(is_on_it).last().unwrap_or(&path).to_owned()
}

impl fmt::Display for Occupancy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let disk = bytes(self.disk_bytes);
        let reserve = bytes(self.reserve_bytes);
        write!(formatter, "enlarge the disk of {disk}, of which {reserve} must stay free, ")?;
        write!(formatter, "or free space")?;

        let largest = self.users.iter().take(USERS_MAX).filter(|(_, size)| *size > 0);
        for (index, (user, size)) in largest.enumerate() {
            let separator = if index == 0 { ":" } else { "," };
            let (name, remedy) = self.name_and_remedy(*user);
            write!(formatter, "{separator} {name} take {} ({remedy})", bytes(*size))?;
        }
        Ok(())
    }
}
