"""Runs one command on its own, in a transaction, in a script, or in a script inside a transaction."""
import dataclasses

import pytest


def in_multi(*commands):
    return [("MULTI",), *commands, ("EXEC",)]


def in_script(name, key, *args):
    return ("EVAL", "return redis.pcall(ARGV[1], KEYS[1], unpack(ARGV, 2))", 1, key, name, *args)


@dataclasses.dataclass
class Context:
    """A way to send a command whose first argument is a key."""

    multi: bool = False
    script: bool = False

    def requests(self, *command):
        request = in_script(*command) if self.script else command
        return in_multi(request) if self.multi else [request]

    def __call__(self, client, *command):
        """Runs the command and returns its reply."""
        *accepted, reply = client.pipeline(self.requests(*command))
        assert accepted == (["OK", "QUEUED"] if self.multi else [])
        return reply[0] if self.multi else reply


CONTEXTS = {"plain": Context(), "multi": Context(multi=True), "script": Context(script=True),
            "script_in_multi": Context(multi=True, script=True)}
# A test with this decorator takes a Context named `run`.
in_every_context = pytest.mark.parametrize("run", CONTEXTS.values(), ids=CONTEXTS)
