"""The intended differences between Kiwi and Valkey 8.1. The matrix test fails on every other difference."""
import re
import typing


class Difference(typing.NamedTuple):
    """Applies to the `aspects` of the cells that match `cells`, as in "lpop/multi/acl/small write fast".

    If there is a pattern `erased`, its matches are removed from both sides and the rest must be equal. Otherwise the
    aspect may differ whenever `seen` matches "what Kiwi showed <> what was expected".
    """

    reason: str
    cells: str
    aspects: str
    seen: str = ""
    erased: str = ""


IN_SCRIPT = "/(script|function|script_in_multi)/"

DIFFERENCES = [
    # Replies
    Difference("These replies describe the server, its clients or its memory.",
               r"^(\w+\|help|(acl|client|cluster|command|commandlog|latency|memory|slowlog)\|.*"
               r"|module\|list|function\|(dump|list|stats)|hello|info|lastsave|lolwut|role|time|wait)/", "reply"),
    Difference("Kiwi loads no modules and has no script debugger, and its cluster changes by RAFT commands.",
               r"^(module\||script\|debug|(cluster\||replicaof|slaveof|failover).*/cluster_mode/)", "error", "^.ERR"),
    Difference("A REPLICAOF that will be refused is not queued, so that a Sentinel's CLIENT KILL does not run.",
               "^(replicaof|slaveof)/multi/", "error", "ERR Invalid master port"),
    Difference("A read-only node has no primary to which it could redirect a client.",
               r"^client\|capa/pipelined/read_only/", "error", "READONLY .* <> .REDIRECT"),
    Difference("Valkey 9.1 allows CLUSTER REPLICATE more arguments. Only Valkey replicates CLUSTER SETSLOT.",
               r"^cluster\|(replicate|setslot)/", "error", "(?i)<> .ERR (wrong number of arg|write commands)"),
    Difference("A client that waits in BLMOVE is served although memory is full, since it only moves an element.",
               "^(blmove|brpoplpush)/woken/full/", "error", "<> .OOM"),
    Difference("SPOP chooses at random. Kiwi's replica must still lose the same members.", "^spop/", "reply data"),
    Difference("Whatever is in the log runs on all nodes, so it can neither ask one node nor wait for other servers.",
               f"{IN_SCRIPT}|^(migrate|failover)/multi/", "error", "differs between nodes|inside a transaction"),
    Difference("A script cannot ask the other nodes when they last read a key, and one node's answer would be wrong.",
               rf"^object\|(idletime|freq){IN_SCRIPT}", "error", "^.ERR A script cannot ask the other nodes"),
    Difference("A transaction holds locks, so it can neither wait for a change of users nor for the config file.",
               r"^(acl\|deluser|config\|rewrite)/multi/", "error", "inside a transaction.* <> "),
    Difference("Valkey 9.1 also refuses CLIENT REPLY in a transaction, where it would corrupt the reply of EXEC.",
               r"^client\|reply/multi/", "error", "inside a transaction.* <> "),
    Difference("Scripts are replicated, so loading and flushing them are writes.",
               r"^script\|(load|flush)/", "error waited", "^.(READONLY|NOREPLICAS|EXECABORT)|^True"),
    Difference("SORT and GEORADIUS without STORE are reads, and so is PFCOUNT, which does not store its result.",
               "^(sort|georadius|georadiusbymember|pfcount)/", "error waited tracked invalidations",
               r"<> .(OOM|READONLY|NOREPLICAS|MOVED|EXECABORT|ERR Write)|^(False|\d)|(?s:<>.*c[01]\n)"),
    Difference("A read-only node is no replica, so it can wait for other nodes.", "^wait(aof)?/.*/read_only/", "error"),
    Difference("A follower has its own log, so it answers WAITAOF, which a replica of Valkey refuses.",
               "^waitaof/follower/cluster_mode/", "error", "<> .ERR WAITAOF cannot be used with replica"),
    Difference("Kiwi's nodes have their logs on disk. The reference runs without an append-only file.", "^waitaof/",
               "reply", r"\[[01], [012]\].* <> .*\[0, 0\]"),
    Difference("These commands check an index before they log their change, which a transaction or script cannot do.",
               r"^ft\.(alias\w+|alter)/", "error", "^.ERR this command is not allowed in a transaction or script"),
    Difference("A transaction or script cannot check the keys of an index in advance, so its user needs all keys.",
               r"^ft\.(create|dropindex|alias\w+|alter)/.*/acl/", "error",
               "^.NOPERM Changing an index in a transaction"),
    Difference("Admission refuses a string that is far above maxmemory before the command checks its length.",
               "^setrange/.*/evicting/", "error", "^.OOM.* <> .ERR string exceeds"),
    Difference("Admission refuses a whole transaction that would make a string far larger than maxmemory.",
               r"^setrange/multi/evicting/\d+_argument_bytes", "error", "^.EXECABORT.*OOM"),
    # Events and tracking
    Difference("A command that finds an expired key leaves its removal to the background, unless it creates it anew.",
               "/expired/", "events", erased=r"^(.*) expired\n(?!(.*\n)*\1 new$)"),
    Difference("An expired key is invalidated when it is removed.", "/expired/", "invalidations"),
    Difference("Kiwi reports all expired targets of a command first. Valkey reports some as deleted, or not at all.",
               "^(.*store.*|sort|bitop|georadius.*|mset.*)/.*/expired/", "events", erased=r"^.* (del|expired)\n"),
    Difference("Only valid reads raise keymiss. Whatever is in the log also runs on nodes where nobody missed a key.",
               f" write|{IN_SCRIPT}|^(eval|fcall|sort_ro|xread|zdiff|zinter|zunion)", "events",
               erased=r"^.* keymiss\n"),
    Difference("MSET raises one event for a key that it sets several times in a row.", "^mset", "events",
               erased=r"^(.*)\n(?=\1$)"),
    Difference("Kiwi reports every change. Valkey omits SWAPDB, groups, PFDEBUG and a BITFIELD that only pads.",
               r"^(swapdb|xack|xautoclaim|xclaim|xgroup\|\w+|xreadgroup|xsetid|pfdebug|bitfield)/",
               "invalidations tracked"),
    Difference("Valkey 8.1 reports an LTRIM that removes nothing. Valkey 9.1 does not.", "^ltrim/",
               "invalidations tracked"),
    Difference("Valkey also raises no event for a BITFIELD that only pads its string.", "^bitfield/", "events",
               erased=r"^.* setbit\n"),
    # Logs
    Difference("Valkey 8.1 forgets to escape most quotes and backslashes. Valkey 9.1 escapes them.", "", "monitor",
               erased=r"\\"),
    Difference("Valkey 8.1 omits the command that had to wait for the end of a pause. Valkey 9.1 shows it.",
               "/paused/", "monitor"),
    Difference("Kiwi hides the value of an unknown option, because the name may be a mistyped secret's.",
               r"^config\|set/", "monitor slowlog", r"(?s)\(redacted\).* <> "),
    Difference("Kiwi tracks XREAD BLOCK when it is served.", "^xread.*/woken/", "tracked monitor"),
    Difference("An XREAD BLOCK that times out is never served, and so not tracked.", "^xread/.*/expired/", "tracked"),
    Difference("Cluster mode is a setting of one node, so its errors come before the log and not from the command.",
               "^(move|swapdb|copy|select|sort|sort_ro)/.*/cluster_mode/", "error monitor slowlog tracked",
               "(?i)in cluster mode|move|swapdb|copy|select|sort|^0"),
    Difference("Admission checks the permissions for BY and GET, so a SORT that lacks them never runs.",
               "^sort(_ro)?/.*/acl/", "monitor slowlog tracked", r"(?is)<> .*sort.*\W(by|get)\W|^0"),
]


def unintended(cell, mismatches):
    """Yields what remains of a cell's mismatches besides the intended differences."""
    name = " ".join([str(cell), *cell.calls.command.flags])
    for mismatch in mismatches:
        got, expected = mismatch.got, mismatch.expected
        for difference in DIFFERENCES:
            if mismatch.aspect not in difference.aspects.split() or not re.search(difference.cells, name):
                continue
            if difference.erased:
                got, expected = (re.sub(difference.erased, "", text, flags=re.MULTILINE) for text in (got, expected))
                if got == expected:
                    break
            elif re.search(difference.seen, f"{got} <> {expected}"):
                break
        else:
            yield mismatch._replace(got=got, expected=expected)
