"""Kiwi loads the RDB files that Valkey 9.2 compresses as a whole. No such server has written the files of this test."""
import ctypes
import random
import struct

import pytest

from testing.ctl import ctl, refusal, succeeded
from testing.server import Server

# The values fill several blocks, and matches reach into earlier ones.
VALUES = {b"key%d" % i: random.Random(i % 40).randbytes(1000) for i in range(300)}
KEYS = b"".join(b"\0" + bytes([len(key)]) + key + struct.pack(">H", 0x4000 | len(value)) + value
                for key, value in VALUES.items())


def rdb(records=KEYS):
    return b"VALKEY081\xfe\0" + records + b"\xff" + bytes(8)


def compress(function, content, arguments):
    room = ctypes.create_string_buffer(len(content) + 100_000)
    function.restype = ctypes.c_ssize_t
    size = function(*arguments(room, ctypes.c_size_t(len(room)), content, ctypes.c_size_t(len(content))))
    assert size > 0
    return room.raw[:size]


def lz4(content):
    # LZ4F_preferences_t with linked blocks of 64 KB, and checksums of the content and of each block.
    preferences = struct.pack("iiiiQIi", 4, 0, 1, 0, 0, 0, 1) + bytes(24)
    frame = compress(ctypes.CDLL("liblz4.so.1").LZ4F_compressFrame, content, lambda *buffers: (*buffers, preferences))
    return b"VCS\1\1\0\1" + frame


def zstd(content):
    library, checksum_flag = ctypes.CDLL("libzstd.so.1"), 201
    library.ZSTD_createCCtx.restype = ctypes.c_void_p
    context = ctypes.c_void_p(library.ZSTD_createCCtx())
    library.ZSTD_CCtx_setParameter(context, checksum_flag, 1)
    frame = compress(library.ZSTD_compress2, content, lambda *buffers: (context, *buffers))
    library.ZSTD_freeCCtx(context)
    return b"VCS\1\2\0\1" + frame


def flipped(content, at):
    return content[:at] + bytes([content[at] ^ 0x40]) + content[at:][1:]


@pytest.mark.parametrize("codec", [lz4, zstd])
def test_only_an_intact_dump_is_loaded(node, codec):
    whole, adopter = codec(rdb()), Server({"rdbcompression": codec.__name__})
    adopter.folder.mkdir(exist_ok=True)
    file = adopter.folder / "dump.rdb"
    for content, error in ((whole[:5], "ends too early"), (whole[:len(whole) // 2], "ends too early"),
                           (whole[:-1], "ends too early"), (flipped(whole, 5000), "cannot decompress"),
                           (flipped(whole, -1), "cannot decompress"), (flipped(whole, 3), "unknown version 65"),
                           (flipped(whole, 4), "unknown codec"), (flipped(whole, 6), "unknown kind of content 65"),
                           (codec(rdb()[:-9]), "ends too early"), (codec(rdb() + b"x"), "continue after the end"),
                           (codec(rdb(KEYS + b"\xe0\xff")), "unknown type or opcode 224")):
        file.write_bytes(content)
        assert error in adopter.refused_start()
        assert error in refusal(ctl("import", file, node=node)) and node.command("DBSIZE") == 0

    file.write_bytes(whole)
    succeeded(ctl("import", file, node=node))
    for server in (node, adopter.start()):
        assert server.command("MGET", *VALUES) == list(VALUES.values()) and server.command("DBSIZE") == len(VALUES)
