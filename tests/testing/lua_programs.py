"""Random Lua programs from the grammar of tests/fuzz/script_fuzz.cc."""
import re
import subprocess

from testing import paths

PROLOGUE = b"local a, b, c, d = 'abc', 2, {1, 'x', {}}, {} "
# Shows the variables without addresses, and without the texts of errors, which name Lua's internal functions. Shows
# equal fields once, because a failing error handler runs until the C stack overflows, at a depth that differs.
EPILOGUE = rb"""
local function show(value, depth)
  local kind = type(value)
  if kind == 'number' then return value ~= value and 'nan' or string.format('%.10g', value) end
  if kind == 'string' then return value:find('user_script', 1, true) and 'error' or value:gsub(': 0x%x+', '') end
  if kind == 'boolean' then return tostring(value) end
  if kind ~= 'table' or depth == 0 then return kind end
  local seen, parts = {}, {}
  for key, member in next, value do seen[show(key, 0) .. '=' .. show(member, depth - 1)] = true end
  for part in next, seen do parts[#parts + 1] = part end
  table.sort(parts)
  return '{' .. table.concat(parts, ',') .. '}'
end
return {(show(a, 2)), (show(b, 2)), (show(c, 2)), (show(d, 2))}
"""
# The differences that docs/compatibility.md lists. Programs that match are not compared.
DIFFERS = re.compile(b"|".join([
    # Functions that Kiwi makes deterministic.
    rb"math\.random|\bos\b|gcinfo|collectgarbage|__gc|__mode|set_repl",
    # The globals and the library `redis` are those of Valkey 9.1, and cjson has an option of Redis 8.
    rb"_G\b|pairs\(get|getfenv|\bserver\b|_VERSION|\b(redis|cmsgpack)\b(?!\.[a-z])|with_array_mt",
    # Stricter errors, no bytecode, and the memory limit.
    rb"struct\.size|(?<!\.)\bpcall\b(?!\(function)|\bload\(|string\.dump|string\.rep\(.*2\^31",
    # A program that enumerates or serializes a table, and uses a library as a value.
    rb"(?s:\A(?=.*(cmsgpack\.pack|cjson\.encode\(|\bnext\(|table\.(insert|foreach)|(set|map) = ))"
    rb".*\b(math|string|table|coroutine|bit|cjson|struct|cjson\.new|getmetatable)\b(?!\.))",
]))


def random_programs(seed, count):
    fuzzer = paths.ROOT / "build" / "tests" / "fuzz" / "fuzz_replay"  # Not every build has its own.
    printed = subprocess.check_output([fuzzer, "script_fuzz", str(seed), str(count)], timeout=600)
    unsigned = printed.replace(b"(0/0)", b"tonumber('nan')")  # The sign of 0/0 depends on the processor.
    return [program for program in unsigned.split(b"\0")[:-1] if not DIFFERS.search(program)]
