//! The account of one file system: the data that cannot give way, and the commands that free it.

use std::cmp::Reverse;
use std::fmt;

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

impl User {
    fn name_and_remedy(self) -> (&'static str, &'static str) {
        match self {
            User::Volumes => ("volumes", "see `mezzo volumes`, and `mezzo app volumes rm`"),
            User::BuiltImages => ("built images", "see `mezzo images ls`, and `mezzo images rm`"),
            User::UnpackedImages => ("the images of tasks", "see `mezzo ps`, and `mezzo app rm`"),
            User::Tasks => ("the files of tasks", "see `mezzo ps`, and `mezzo kill`"),
            User::Other => ("other files of the machine", "find them there with `du -xh -d 3 /`"),
        }
    }
}

/// The users of a file system at their latest measurements, largest first. Displays as advice.
pub(super) struct Occupancy {
    users: [(User, u64); 5],
    disk_bytes: u64,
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

        let (disk_bytes, free_bytes) = Space::of(&file_system.path)
            .map_or((0, 0), |space| (space.total.bytes, space.free.bytes));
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
        Occupancy { users, disk_bytes }
    }
}

impl fmt::Display for Occupancy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "enlarge the disk of {}, or free space", bytes(self.disk_bytes))?;

        let largest = self.users.iter().take(USERS_MAX).filter(|(_, size)| *size > 0);
        for (index, (user, size)) in largest.enumerate() {
            let separator = if index == 0 { ":" } else { "," };
            let (name, remedy) = user.name_and_remedy();
            write!(formatter, "{separator} {name} take {} ({remedy})", bytes(*size))?;
        }
        Ok(())
    }
}
