//! Shows the progress of RocksDB's compilation, during which Cargo prints nothing for minutes.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, SystemTime};

/// Approximate number of RocksDB's source files.
const SOURCE_COUNT: usize = 343;
const REPORT_INTERVAL: Duration = Duration::from_secs(20);

/// Calls `build`, and meanwhile reports how many of RocksDB's files it has compiled below the
/// directory `target`.
pub fn with_progress<T>(target: &Path, build: impl FnOnce() -> T) -> T {
    let start = SystemTime::now();
    std::thread::scope(|scope| {
        // Dropping the sender ends the thread.
        let (_building, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            let mut reported = 0;
            while ended.recv_timeout(REPORT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let count = count_objects(target, start);
                if count > reported {
                    report(count);
                    reported = count;
                }
            }
        });
        build()
    })
}

fn report(count: usize) {
    // On a terminal, Cargo's progress bar occupies the current line.
    let clear_line = if std::io::stderr().is_terminal() { "\r\x1b[K" } else { "" };
    eprintln!("{clear_line}   Compiling RocksDB: {count} of about {SOURCE_COUNT} files");
}

/// Counts the object files of RocksDB that any profile has written since `start`.
fn count_objects(target: &Path, start: SystemTime) -> usize {
    let is_new_object = |file: &PathBuf| {
        let modified = file.metadata().and_then(|metadata| metadata.modified());
        file.extension() == Some("o".as_ref()) && modified.is_ok_and(|time| time >= start)
    };
    let outputs = entries(target).flat_map(|profile| output_directories(&profile));
    outputs.flat_map(|output| entries(&output)).filter(is_new_object).count()
}

/// Returns the output directories of RocksDB's build script in a profile's directory, such as
/// `target/debug`.
pub fn output_directories(profile: &Path) -> Vec<PathBuf> {
    entries(&profile.join("build/librocksdb-sys")).map(|unit| unit.join("out")).collect()
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::*;

    #[test]
    fn counts_only_new_objects_of_rocksdb() {
        let target = tempfile::tempdir().unwrap();
        let start = SystemTime::now();
        let later = start + REPORT_INTERVAL;
        for (path, modified) in [
            ("debug/build/librocksdb-sys/1/out/new.o", later),
            ("debug/build/librocksdb-sys/1/out/bindings.rs", later),
            ("debug/build/ring/1/out/new.o", later),
            ("release/build/librocksdb-sys/2/out/old.o", SystemTime::UNIX_EPOCH),
        ] {
            let path = target.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            File::create(path).unwrap().set_modified(modified).unwrap();
        }

        assert_eq!(count_objects(target.path(), start), 1);
    }
}
