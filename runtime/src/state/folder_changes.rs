//! Tells followers of a log when a file in the folder of the container changes, so that they need not look again and again.

use std::collections::HashMap;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::OnceLock;

use parking_lot::Mutex;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use tokio::sync::watch;

/// Bytes of events that are read at once. One event has at most 272 bytes.
const BUFFER: usize = 16 << 10;

/// The folders that somebody watches, by their numbers in inotify. A process may have only 128 inotify descriptors, so all folders
/// share one.
struct Watcher {
    inotify: OwnedFd,
    folders: Mutex<HashMap<i32, watch::Sender<()>>>,
}

/// Reports the changes in one folder until it is dropped.
#[derive(Debug)]
pub(crate) struct FolderChanges {
    number: i32,
    /// Absent only while this value is dropped.
    changed: Option<watch::Receiver<()>>,
}

impl FolderChanges {
    /// Watches the files directly in a folder. `None` if the kernel permits no more watches.
    pub(crate) fn of(folder: &Path) -> Option<Self> {
        let watcher = Watcher::get()?;
        let flags = WatchFlags::MODIFY
            | WatchFlags::CREATE
            | WatchFlags::MOVED_TO
            | WatchFlags::DELETE
            | WatchFlags::DELETE_SELF
            | WatchFlags::ONLYDIR;
        // The thread needs the lock for each event, so it misses none of this watch.
        let mut folders = watcher.folders.lock();
        let number = inotify::add_watch(&watcher.inotify, folder, flags).ok()?;
        let changed = folders
            .entry(number)
            .or_insert_with(|| watch::Sender::new(()))
            .subscribe();
        Some(Self {
            number,
            changed: Some(changed),
        })
    }

    /// Waits for the next change. Several changes since the last call count as one.
    pub(crate) async fn next(&mut self) {
        let is_told = match &mut self.changed {
            Some(changed) => changed.changed().await.is_ok(),
            None => false,
        };
        if !is_told {
            // The folder was deleted. The caller was told about this change, and there are no more.
            std::future::pending().await
        }
    }
}

impl Drop for FolderChanges {
    fn drop(&mut self) {
        let Some(watcher) = Watcher::get() else {
            return;
        };
        // Under the lock, because two followers may leave at the same time.
        let mut folders = watcher.folders.lock();
        self.changed = None;
        if (folders.get(&self.number)).is_some_and(|folder| folder.receiver_count() == 0) {
            folders.remove(&self.number);
            let _ = inotify::remove_watch(&watcher.inotify, self.number);
        }
    }
}

impl Watcher {
    fn get() -> Option<&'static Self> {
        static WATCHER: OnceLock<Option<Watcher>> = OnceLock::new();
        let start = || {
            let inotify = inotify::init(CreateFlags::CLOEXEC).ok()?;
            let thread = std::thread::Builder::new().name("folder-changes".into());
            // The thread first waits until this function has returned the watcher.
            thread.spawn(|| Self::get().map(Self::run)).ok()?;
            Some(Self {
                inotify,
                folders: Mutex::default(),
            })
        };
        WATCHER.get_or_init(start).as_ref()
    }

    /// Passes on all events. Runs as long as the process.
    fn run(&self) {
        let mut buffer = [MaybeUninit::uninit(); BUFFER];
        let mut events = inotify::Reader::new(&self.inotify, &mut buffer);
        loop {
            let (number, kind) = match events.next() {
                Ok(event) => (event.wd(), event.events()),
                Err(rustix::io::Errno::INTR) => continue,
                Err(_) => return,
            };
            let mut folders = self.folders.lock();
            if kind.contains(ReadFlags::QUEUE_OVERFLOW) {
                folders.values().for_each(|folder| folder.send_replace(()));
            } else if kind.contains(ReadFlags::IGNORED) {
                // The kernel has removed this watch, because the folder was deleted.
                folders.remove(&number);
            } else if let Some(folder) = folders.get(&number) {
                folder.send_replace(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;

    /// Whether a change is reported after a step.
    async fn is_reported(changes: &mut FolderChanges, step: impl FnOnce()) -> bool {
        step();
        let next = tokio::time::timeout(Duration::from_secs(10), changes.next());
        next.await.is_ok()
    }

    #[tokio::test]
    async fn every_follower_of_a_folder_is_told() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("log");
        let mut first = FolderChanges::of(folder.path()).expect("a watch");
        let mut second = FolderChanges::of(folder.path()).expect("a watch");
        assert!(is_reported(&mut first, || fs::write(&file, "a").expect("written")).await);
        assert!(is_reported(&mut second, || ()).await, "the second follower");
        // The others still need the watch.
        drop(first);
        let replace = || fs::rename(&file, folder.path().join("log.1")).expect("renamed");
        assert!(
            is_reported(&mut second, replace).await,
            "after the first has left"
        );
        drop(second);
        let mut third = FolderChanges::of(folder.path()).expect("a watch");
        let remove = || fs::remove_dir_all(folder.path()).expect("removed");
        assert!(is_reported(&mut third, remove).await, "the folder is deleted");
    }
}
