"""Scripts that hide work inside single instructions or library calls take no longer than their budget allows.

Each script runs until its budget is spent. The measure is a script that spends the budget on an empty loop.
"""
import pathlib

from testing.server import NO_DISK

WORK = 3_000_000
SLOWDOWN_MAX = 20  # The slowest script reaches 4.
OPTIONS = {**NO_DISK, "storage.apply-work-limit": WORK,
           "runtime.storage-threads-min": 2, "runtime.storage-threads-max": 2,
           "runtime.network-threads-min": 1, "runtime.network-threads-max": 1}
WRITE = "redis.call('DEL', 'logged') "
# Lua adds the two halves of a number's bits, and all these sums are equal.
NUMBERS = [2**52 + i * (2**32 - 1) for i in range(1000)]
COLLIDING = "local t = {} for i = 1, 1000 do t[2^52 + i * 4294967295] = i end "
LOCALS = ", ".join(f"a{i}" for i in range(190))


def colliding_strings():
    """Returns 1,024 short strings with equal hashes. Lua hashes from the end, and each round prepends either of two
    blocks that lead to the same state."""
    def advance(state, block):
        for byte in reversed(block):
            state ^= ((state << 5) + (state >> 2) + byte) & 0xFFFFFFFF
        return state

    def colliding_blocks(state):
        seen = {}
        for number in range(64**3):
            block = bytes(48 + (number >> shift) % 64 for shift in (0, 6, 12)).replace(b"\\", b"~")
            other = seen.setdefault(advance(state, block), block)
            if other != block:
                return other, block
        raise AssertionError("no two blocks collide")

    strings, state = [b""], 30
    for _ in range(10):
        blocks = colliding_blocks(state)
        state = advance(state, blocks[0])
        strings = [block + string for block in blocks for string in strings]
    return [string.decode() for string in strings]


STRINGS = colliding_strings()
JSON = "{" + ",".join(f'"{string}":1' for string in STRINGS) + "}"
# Each row has the setup, the statement that is repeated, and the script's arguments.
SCRIPTS = {
    "lookup": (COLLIDING, "local x = t[2^52]"),
    "assignment": (COLLIDING, "t[2^52 + 500 * 4294967295] = 1"),
    "next": (COLLIDING, "next(t, 2^52 + 500 * 4294967295)"),
    "string key": ("local t, k = {}, ARGV[1] for i = 2, #ARGV do t[ARGV[i]] = i end",
                   "local x = t[k] or t[k] or t[k]", *STRINGS),
    "interning": ("local a, b = ARGV[1]:sub(1, 9), ARGV[1]:sub(10)", "local x = a .. b", *STRINGS),
    "cjson keys": ("", "cjson.decode(ARGV[1])", JSON),
    "cmsgpack keys": (COLLIDING + "local s = cmsgpack.pack(t)", "cmsgpack.unpack(s)"),
    "constants": ("", "loadstring(ARGV[1])", "return {" + ",".join(map(str, NUMBERS)) + "}"),
    "keys that collide after a rehash": ("local t = {}", "t[2^52 + i * (2^16 - 1)] = 1"),
    "rehash of a full table": ("local t = {} for i = 1, 4095 do t[-i] = 1 end", "t[i + 0.5] = 1 t[i + 0.5] = nil"),
    "length in the hash part": ("local t = {} for k = 29, 0, -1 do t[2^k] = 1 end", "local x " + "x = #t " * 20),
    "wide instruction": (f"local function f(...) while true do local {LOCALS} = ... end end", "f()"),
    "variable name in an error": ("local f = loadstring('local a, b = ... if a then else ' .. ('b = 1 '):rep(3e4) "
                                  ".. 'end return a.x.y')", "pcall(f, {})"),
    "failing error handler": ("", "xpcall(error, error)"),
    "nested cjson": ("local s = ('['):rep(999)", "pcall(cjson.decode, s)"),
    "nested cmsgpack": ("local s = ('\\145'):rep(999)", "pcall(cmsgpack.unpack, s)"),
    "extreme exponent": ("local s = '1e-320'", "local x = s + s + s + s"),
}


def processor_seconds(node, script, *args):
    def used():
        threads = pathlib.Path(f"/proc/{node.process.pid}/task").glob("*/schedstat")
        return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9

    before = used()
    assert "exceeded the limit" in node.command("EVAL", WRITE + script, 0, *args)
    return used() - before


def test_no_script_escapes_its_budget(start_node):
    node = start_node(OPTIONS)
    loop = min(processor_seconds(node, "while true do end") for _ in range(3))
    for name, (setup, statement, *args) in SCRIPTS.items():
        script = f"{setup} for i = 1, 1e9 do {statement} end"
        # Interruptions only add time, so one quick run suffices.
        assert any(processor_seconds(node, script, *args) <= SLOWDOWN_MAX * loop for _ in range(3)), name
