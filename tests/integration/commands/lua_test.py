"""Programs from the grammar of tests/fuzz/script_fuzz.cc give the same results in Kiwi and in Valkey."""
import itertools
import re
import signal

import pytest

from testing.lua_programs import EPILOGUE, PROLOGUE, random_programs
from testing.resp import RespError, encode

CRASHED = object()


def run(client, call):
    """Reads the reply flat, because a cyclic table nests thousands of levels deep."""
    client.send(encode(*call))
    return client.read_flat()


def outcome(reply):
    """Leaves out the wording of errors, addresses, the sign of NaN, and a function of cjson that Valkey lacks."""
    if isinstance(reply[0], RespError):
        return "error"
    return re.sub("(?i): 0x[0-9a-f]+|-+(?=nan)|decode_array_with_array_mt=function,", "", repr(reply))


def run_on_valkey(reference, call):
    """Valkey keeps the options of cjson until a flush, and crashes at errors that are tables without a message."""
    try:
        with reference.client() as client:
            reply = run(client, call)
            if b"cjson" in call[1]:
                client.command("SCRIPT", "FLUSH", "SYNC")
            return reply
    except ConnectionError:
        reference.expect_exit(-signal.SIGSEGV)
        reference.start()
        return CRASHED


def compare(start_node, reference, programs, finished_min):
    compared, differences = 0, []
    with start_node({"storage.apply-work-limit": 200_000}).client() as kiwi:
        for program in programs:
            call = ("EVAL", PROLOGUE + program + EPILOGUE, 1, "key", 10)
            ours = run(kiwi, call)
            if re.search("exceeded the limit|not enough memory", str(ours)):  # Valkey has no such limits.
                continue
            if (theirs := run_on_valkey(reference, call)) is CRASHED:
                continue
            compared += not isinstance(ours[0], RespError)
            if outcome(ours) != outcome(theirs):
                differences.append(f"{program.decode('latin1')}\n  Kiwi:   {ours!r:.300}\n  Valkey: {theirs!r:.300}")
    assert not differences, f"{len(differences)} programs differ:\n" + "\n\n".join(sorted(differences, key=len)[:10])
    assert compared > finished_min, "too few programs run to their end"


def test_a_sample_of_programs_agrees_with_valkey(start_node, reference):
    compare(start_node, reference, random_programs(seed=1, count=2000), finished_min=100)


@pytest.mark.smoke
def test_integer_arguments_are_converted_as_in_valkey(start_node, reference):
    """Lua's libraries cut some arguments to 32 bits and others to 64, which random programs rarely notice."""
    calls = [b"cjson.encode_sparse_array(true, %s)", b"cjson.encode_sparse_array(true, 1, %s)",
             b"cjson.encode_max_depth(%s)", b"cjson.decode_max_depth(%s)", b"cjson.encode_number_precision(%s)",
             b"cmsgpack.unpack_one(a, %s)", b"cmsgpack.unpack_limit(a, %s)", b"cmsgpack.unpack_limit(a, 1, %s)",
             b"struct.unpack('b', a, %s)", b"a:gsub('.', 'x', %s)", b"a:find('.', %s)", b"a:match('.', %s)",
             b"a:sub(%s)", b"a:byte(%s)", b"select(%s, 1, 2)", b"unpack(c, 1, %s)", b"table.concat({1, 2}, '', %s)",
             b"tonumber('11', %s)", b"math.ldexp(1, %s)", b"bit.tohex(255, %s)"]
    numbers = [b"-1", b"0", b"0.5", b"2", b"2^31", b"-2^31", b"2^32", b"2^32 + 2", b"2^53", b"2^63", b"1/0", b"-1/0"]
    programs = [b"a, b, c = " + call % number for call in calls for number in numbers]
    compare(start_node, reference, programs, finished_min=100)


@pytest.mark.smoke
def test_special_replies_with_control_characters_agree_with_valkey(start_node, reference):
    scripts = [b"return {ok = ARGV[1]}", b"return {err = 'ERR ' .. ARGV[1]}", b"return {big_number = ARGV[1]}",
               b"return redis.status_reply(ARGV[1])", b"return redis.error_reply(ARGV[1])",
               b"error({err = 'ERR ' .. ARGV[1]})"]
    with start_node().client() as kiwi, reference.client() as valkey:
        for script, text in itertools.product(scripts, [b"a\0b", b"a\r\nb"]):
            call = ("EVAL", script, 0, text)
            assert run(kiwi, call) == run(valkey, call), call


@pytest.mark.suite("compatibility")
def test_many_programs_agree_with_valkey(start_node, reference, seed):
    compare(start_node, reference, random_programs(seed, count=30_000), finished_min=1500)


@pytest.mark.smoke
def test_tonumber_knows_no_binary_prefix_with_any_c_library(client):
    script = "return {tonumber('0b1', 2) or -1, tonumber('11', 2), tonumber('0b1', 16)}"
    assert client.command("EVAL", script, 0) == [-1, 3, 177]
