kiwi_dependency(lmdb liblmdb-dev MODULE lmdb)
kiwi_storage_example(lmdb deps::lmdb)
