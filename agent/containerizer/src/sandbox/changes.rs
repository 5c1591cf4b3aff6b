//! Notifies readers that follow a file, like `tail -f`, of writes. All readers share one inotify
//! instance, because the number of instances per user is limited.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::Arc;

use nix::errno::Errno;
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify, InotifyEvent, WatchDescriptor};
use parking_lot::Mutex;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;
use tokio::task::AbortHandle;

/// An inotify instance that the runtime waits on.
pub(crate) struct AsyncInotify {
    inotify: Inotify,
    /// A duplicate of the inotify descriptor, registered with tokio to wait until events can be
    /// read.
    ready: AsyncFd<OwnedFd>,
}

impl AsyncInotify {
    #[expect(
        deprecated,
        reason = "the replacement of this function is unsafe; the call is sound because the \
             descriptor is owned"
    )]
    pub(crate) fn open() -> io::Result<AsyncInotify> {
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
        let duplicate = inotify.as_fd().try_clone_to_owned()?;
        let ready = AsyncFd::with_interest(duplicate, Interest::READABLE)?;
        Ok(AsyncInotify { inotify, ready })
    }

    pub(crate) fn add(&self, file: &File, flags: AddWatchFlags) -> io::Result<WatchDescriptor> {
        // inotify needs a path. Use the `/proc` path of the open descriptor, because the task may
        // have put another file at the original path.
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        Ok(self.inotify.add_watch(path.as_str(), flags)?)
    }

    pub(super) fn remove(&self, watch: WatchDescriptor) {
        // The watch is already gone if the file was deleted or a one-shot watch fired.
        let _ = self.inotify.rm_watch(watch);
    }

    /// Waits for events and returns them.
    pub(crate) async fn next(&self) -> io::Result<Vec<InotifyEvent>> {
        // A task that never stops writing keeps the descriptor ready, and must not occupy this
        // thread.
        tokio::task::yield_now().await;
        let mut ready = self.ready.readable().await?;
        let events = self.read_pending()?;
        // One read takes only 4 KiB of events, and the remaining events would not make the
        // descriptor ready again.
        if events.is_empty() {
            ready.clear_ready();
        }
        Ok(events)
    }

    /// Returns the pending events without waiting.
    pub(crate) fn read_pending(&self) -> io::Result<Vec<InotifyEvent>> {
        match self.inotify.read_events() {
            Ok(events) => Ok(events),
            Err(Errno::EAGAIN) => Ok(Vec::new()),
            Err(errno) => Err(errno.into()),
        }
    }
}

/// The files that are watched for new data, for clients that follow them like `tail -f`. Cheap to
/// clone.
#[derive(Clone)]
pub struct Changes(Arc<Shared>);

struct Shared {
    broadcaster: Arc<Broadcaster>,
    reader_task: AbortHandle,
}

struct Broadcaster {
    inotify: AsyncInotify,
    /// Maps the inotify watch of each followed file to the channel that wakes the file's readers.
    followed: Mutex<BTreeMap<WatchDescriptor, watch::Sender<()>>>,
}

/// One reader's subscription to one file; ends on drop.
pub struct FileSubscription {
    broadcaster: Arc<Broadcaster>,
    watch: WatchDescriptor,
    /// Always `Some`, until `drop` takes the receiver.
    changed: Option<watch::Receiver<()>>,
}

impl std::fmt::Debug for FileSubscription {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FileSubscription")
    }
}

impl std::fmt::Debug for Changes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Changes")
    }
}

impl Changes {
    /// Creates the inotify instance. Must be called within a tokio runtime.
    pub fn start() -> io::Result<Changes> {
        let broadcaster =
            Arc::new(Broadcaster { inotify: AsyncInotify::open()?, followed: Mutex::default() });
        let notifier = Arc::clone(&broadcaster);
        let reader_task = tokio::spawn(async move {
            while let Ok(events) = notifier.inotify.next().await {
                notifier.notify(&events);
            }
        });
        Ok(Changes(Arc::new(Shared { broadcaster, reader_task: reader_task.abort_handle() })))
    }

    /// Subscribes to all future writes to a file.
    pub fn follow(&self, file: &File) -> io::Result<FileSubscription> {
        let broadcaster = Arc::clone(&self.0.broadcaster);
        let mut followed = broadcaster.followed.lock();
        let watch = broadcaster.inotify.add(file, AddWatchFlags::IN_MODIFY)?;
        let changed = followed.entry(watch).or_insert_with(|| watch::Sender::new(())).subscribe();
        drop(followed);
        Ok(FileSubscription { broadcaster, watch, changed: Some(changed) })
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.reader_task.abort();
    }
}

impl Broadcaster {
    fn notify(&self, events: &[InotifyEvent]) {
        let followed = self.followed.lock();
        for event in events {
            if event.mask.contains(AddWatchFlags::IN_Q_OVERFLOW) {
                // Events were lost, so wake all followers.
                for sender in followed.values() {
                    sender.send_replace(());
                }
            } else if let Some(sender) = followed.get(&event.wd) {
                sender.send_replace(());
            }
        }
    }
}

impl FileSubscription {
    /// Waits until the file has been written to since the previous call. Cancel-safe.
    pub async fn changed(&mut self) {
        let notified = match &mut self.changed {
            Some(changed) => changed.changed().await.is_ok(),
            None => false,
        };
        if !notified {
            // The channel is closed, so no notification can arrive: wait forever. This should not
            // happen, because the sender outlives this subscription.
            std::future::pending::<()>().await;
        }
    }
}

impl Drop for FileSubscription {
    fn drop(&mut self) {
        let mut followed = self.broadcaster.followed.lock();
        self.changed = None;
        if followed.get(&self.watch).is_some_and(|sender| sender.receiver_count() == 0) {
            followed.remove(&self.watch);
            self.broadcaster.inotify.remove(self.watch);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[tokio::test]
    async fn notifies_quiet_file_after_burst_of_other_files() {
        let changes = Changes::start().expect("inotify");
        let mut files = [(); 3].map(|()| tempfile::tempfile().expect("a file"));
        let mut followers = files.each_ref().map(|file| changes.follow(file).expect("follows"));
        // The kernel does not merge the events of alternating files.
        for index in [0, 1].repeat(300).into_iter().chain([2]) {
            files[index].write_all(b"x").expect("writes");
        }
        followers[2].changed().await;
    }

    #[tokio::test]
    async fn notifies_all_followers_and_removes_unused_watch() {
        let changes = Changes::start().expect("inotify");
        let mut file = tempfile::tempfile().expect("a file");
        let mut first = changes.follow(&file).expect("follows");
        let mut second = changes.follow(&file).expect("follows");

        file.write_all(b"x").expect("writes");
        first.changed().await;
        second.changed().await;

        drop(first);
        file.write_all(b"y").expect("writes");
        second.changed().await;

        drop(second);
        assert!(changes.0.broadcaster.followed.lock().is_empty());
    }
}
