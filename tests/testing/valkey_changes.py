"""The changes between the reference server, Valkey 8.1, and Valkey 9.1. Kiwi follows 9.1.

Comparisons accept these differences. integration/commands/newer_commands_test.py records the replies of 9.1.
"""
import re

# Each row holds a pattern for an error of 9.1, and the wording of 8.1.
REWORDED_ERRORS = [
    (r"^ERR member .* does not exist", "ERR could not decode requested zset member"),
    (r"Command '[\w|]+' not allowed inside", "Command not allowed inside"),
    (r"This Valkey command is not allowed", "This Redis command is not allowed"),
    (r"^NOSCRIPT .* Please use EVAL\.", "NOSCRIPT No matching script."),  # This is the text of Redis, and not of 9.1.
]
# The flags that COMMAND INFO shows in addition.
ADDED_FLAGS = {
    "allow_busy": "client|caching client|capa client|getname client|getredir client|id client|no-evict client|no-touch "
                  "client|reply client|setinfo client|setname select",
    "no_multi": "client|reply",
    "stale": "script|exists script|flush script|show",
}


def added_flags(command):
    return {flag for flag, commands in ADDED_FLAGS.items() if command in commands.split()}


def with_cluster_databases(text):
    """Rewords the errors of 8.1 about databases in cluster mode. For 9.1, such a server has one database."""
    return re.sub("(SELECT|MOVE|Copying to another database) is not allowed in cluster mode",
                  "DB index is out of range", text)


def explains(args, error, reference):
    """Returns true if 9.1 answers `args` with `error` where 8.1 gives the reply `reference`."""
    if args[0].lower() == b"getex" and re.search("not an integer|invalid expire time", error):
        return reference is None or str(reference).startswith("WRONGTYPE")  # 9.1 checks the time before the key.
    if args[0].lower() in (b"sort", b"sort_ro") and "converted into double" in error and isinstance(reference, list):
        # 9.1 does not take an empty string for a number. These options may hide that string.
        return b"" in reference or not {b"BY", b"GET", b"LIMIT"}.isdisjoint(args)
    return any(re.sub(new, old, error, flags=re.DOTALL) == reference for new, old in REWORDED_ERRORS)
