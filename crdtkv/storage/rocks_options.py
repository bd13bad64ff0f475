"""The options with which a store opens RocksDB."""

from pathlib import Path

from rocksdict import BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, Options

from crdtkv.storage import blob_policy
from crdtkv.storage.files import SYNC_EVERY_BYTES

#: Bounds on how many tables and blob files may be open at a time; by default RocksDB opens all of them at startup.
OPEN_FILES_MIN = 256
OPEN_FILES_MAX = 32_768
#: Further files: the log, the manifest, locks, and tables that are being written.
OTHER_FILES = 32
#: New writes wait from this backlog on: memtables to flush, tables in level 0, bytes to compact.
STALL_MEMTABLES = 2
STALL_TABLES = 32
STALL_BYTES = 64 << 30

_MIB = 1024 * 1024
_BASE_OPTIONS = Path(__file__).with_name("base_options")


def options_of(block_cache_mib: int, write_buffer_mib: int, open_files: int) -> Options:
    """Return the options for these sizes."""
    options, _ = Options.load_latest(str(_BASE_OPTIONS))
    # rocksdict is built without `sync_file_range`, so this has an effect only with `strict_bytes_per_sync`.
    options.set_bytes_per_sync(SYNC_EVERY_BYTES)
    options.create_if_missing(True)
    options.set_wal_recovery_mode(DBRecoveryMode.tolerate_corrupted_tail_records())
    options.set_write_buffer_size(write_buffer_mib * _MIB)
    options.set_max_write_buffer_number(4 * STALL_MEMTABLES)
    options.set_level_zero_slowdown_writes_trigger(2 * STALL_TABLES)
    options.set_level_zero_stop_writes_trigger(3 * STALL_TABLES)
    options.set_soft_pending_compaction_bytes_limit(4 * STALL_BYTES)
    options.set_hard_pending_compaction_bytes_limit(8 * STALL_BYTES)
    # One flush and up to three compactions. A compaction that copies blob files can take hours, and another one must
    # merge the tables of level 0 meanwhile. RocksDB runs more than one only when it is behind.
    options.set_max_background_jobs(4)
    # Otherwise the last iterator over replaced files deletes them all, with the GIL.
    options.set_avoid_unnecessary_blocking_io(True)
    options.set_compression_type(DBCompressionType.lz4())
    # Every put of a new key first looks for it, and searching a memtable costs as much as inserting into it.
    options.set_memtable_whole_key_filtering(True)
    options.set_memtable_prefix_bloom_ratio(0.02)
    options.set_keep_log_file_num(3)
    # By default the info log is rotated only by a restart, and the manifest only at 1 GiB. Both grow with every flush.
    options.set_max_log_file_size(write_buffer_mib * _MIB // 16)
    options.set_max_manifest_file_size(64 * _MIB)
    options.set_max_open_files(open_files)
    # A scan reads each blob file in order, a value at a time. By default, RocksDB turns the kernel's read-ahead off.
    options.set_advise_random_on_open(False)
    options.set_enable_blob_files(True)
    options.set_min_blob_size(blob_policy.BLOB_BYTES_MIN)
    options.set_blob_file_size(write_buffer_mib * _MIB)  # of one size, because collection picks a share by count
    options.set_blob_compression_type(DBCompressionType.lz4())
    options.set_blob_gc_age_cutoff(blob_policy.COLLECTED_SHARE)
    options.set_blob_gc_force_threshold(blob_policy.STOP_AT)
    # Tables without the large values are small, and every merge of level 0 rewrites the whole base level.
    options.set_max_bytes_for_level_base(2 * write_buffer_mib * _MIB)
    options.set_target_file_size_base(write_buffer_mib * _MIB)
    options.set_max_compaction_bytes(blob_policy.COMPACTION_BYTES_MAX)
    blocks = BlockBasedOptions()
    # Indexes and filters count against the cache, in pieces small enough to load on a miss.
    blocks.set_cache_index_and_filter_blocks(True)
    blocks.set_index_type(BlockBasedIndexType.two_level_index_search())
    blocks.set_partition_filters(True)
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(True)
    blocks.set_bloom_filter(10, False)
    blocks.set_block_cache(Cache(block_cache_mib * _MIB))
    options.set_block_based_table_factory(blocks)
    return options
