//! RocksDB's options: little memory, few threads, no wake-ups that the store does not need.

use rocksdb::{BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, LogLevel, Options};

/// Size of the block cache that all column families share. Daemons keep their state in memory and
/// rarely read after startup.
const BLOCK_CACHE_BYTES: usize = 8 << 20;

/// Size of a memtable, and the maximum number of memtables per column family.
const WRITE_BUFFER_BYTES: usize = 4 << 20;
const WRITE_BUFFERS: i32 = 2;

/// Maximum total size of all memtables.
const ALL_WRITE_BUFFERS_BYTES: usize = 24 << 20;

/// Total size of the write-ahead log at which RocksDB flushes the column families that still have
/// data in the oldest log file, so that the file can be deleted. This bounds disk usage and restart
/// time.
const WAL_BYTES: u64 = 32 << 20;

/// Number of level-0 files of a column family at which RocksDB stops writes until a compaction has
/// ended. This is RocksDB's default.
const LEVEL_ZERO_FILES: i32 = 36;

/// Maximum number of SST files that RocksDB keeps open. Bounds its file descriptors and its table
/// cache.
const OPEN_FILES: i32 = 64;

/// Number of RocksDB's background jobs: one flush and one compaction at a time.
const BACKGROUND_JOBS: i32 = 2;

/// Size at which the manifest is rotated.
const MANIFEST_BYTES: usize = 4 << 20;

/// Size and number of RocksDB's info log files.
const INFO_LOG_BYTES: usize = 1 << 20;
const INFO_LOGS: usize = 2;

pub(crate) fn database() -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);

    // After a power loss, the end of the write-ahead log may be partly written or zeroed.
    // `PointInTime` recovers all records before the first damaged record, and therefore all synced
    // writes. RocksDB's reuse of old log files (`recycle_log_file_num`) stays off, because a reused
    // file has stale records after its end.
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    options.set_paranoid_checks(true);
    // Flush all column families atomically. To recover from a full disk, RocksDB flushes all column
    // families and starts a new write-ahead log. Without atomic flushes, a crash at that moment
    // could leave some column families with newer data than the old, truncated log. RocksDB refuses
    // to open such a store.
    options.set_atomic_flush(true);

    options.set_db_write_buffer_size(ALL_WRITE_BUFFERS_BYTES);
    options.set_max_total_wal_size(WAL_BYTES);
    options.set_max_open_files(OPEN_FILES);
    // By default, opening a store starts 15 threads for each column family, even an empty family.
    options.set_max_file_opening_threads(1);
    options.set_max_background_jobs(BACKGROUND_JOBS);
    options.set_max_manifest_file_size(MANIFEST_BYTES);

    options.set_log_level(LogLevel::Warn);
    options.set_max_log_file_size(INFO_LOG_BYTES);
    options.set_keep_log_file_num(INFO_LOGS);
    // Disable the timers that dump and persist statistics, so that an idle store causes no
    // wake-ups.
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options
}

/// Returns the options of one column family. All families share `cache`.
pub(crate) fn family(cache: &Cache) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    // Keep index and filter blocks in the block cache, so that its size limits their memory too.
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    blocks.set_bloom_filter(10.0, false);

    let mut options = Options::default();
    options.set_write_buffer_size(WRITE_BUFFER_BYTES);
    options.set_max_write_buffer_number(WRITE_BUFFERS);
    options.set_block_based_table_factory(&blocks);
    // Stop writes without throttling them first. The throttle charges a write each time it refuses
    // it, so a large batch that the store retries would never pass.
    options.set_level_zero_slowdown_writes_trigger(LEVEL_ZERO_FILES);
    options.set_level_zero_stop_writes_trigger(LEVEL_ZERO_FILES);
    // Disable compression. RocksDB defaults to Snappy if it was built with Snappy. Packaged builds
    // lack Snappy, but must be able to read stores that development builds wrote.
    options.set_compression_type(DBCompressionType::None);
    options
}

pub(crate) fn cache() -> Cache {
    Cache::new_lru_cache(BLOCK_CACHE_BYTES)
}
