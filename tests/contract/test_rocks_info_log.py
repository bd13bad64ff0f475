"""RocksDB's info log stays bounded in a store that is never reopened."""

from rocksdict import Rdict

from crdtkv.storage.rocks_options import OPEN_FILES_MIN, options_of


def test_the_info_log_does_not_grow_with_the_number_of_flushes(tmp_path):
    database = Rdict(str(tmp_path), options_of(1, 1, OPEN_FILES_MIN))
    for number in range(200):
        database[b"key"] = b"%d" % number
        database.flush()
    database.close()
    assert sum(file.stat().st_size for file in tmp_path.glob("LOG*")) < 300_000
