"""The ways in which a command can reach its handler: on its own, in a transaction, in a script, and so on."""
import dataclasses

import pytest

SCRIPT = "return redis.pcall(unpack(ARGV))"
# A server must have loaded this library before it is called in the context `function`.
LIBRARY = """#!lua name=contexts
local function run(keys, args) return redis.pcall(unpack(args)) end
redis.register_function('run', run)
redis.register_function{function_name = 'run_read_only', callback = run, flags = {'no-writes'}}"""


def in_multi(*commands):
    return [("MULTI",), *commands, ("EXEC",)]


def in_script(name, key, *args):
    return CONTEXTS["script"].wrap((name, key, *args), [key])


@dataclasses.dataclass(frozen=True)
class Context:
    """A way to send a command. The caller provides what `pipelined`, `woken` and `follower` need."""

    multi: bool = False
    script: bool = False
    function: bool = False
    pipelined: bool = False  # Other commands come before and after it in the same packet.
    woken: bool = False  # The command blocks until another client fills its key.
    follower: bool = False  # The client is connected to a follower.

    def wrap(self, command, keys, script=SCRIPT, function="run"):
        """Returns the one request that runs the command. A script or function declares `keys`."""
        if self.script:
            return ("EVAL", script, len(keys), *keys, *command)
        return ("FCALL", function, len(keys), *keys, *command) if self.function else command

    def requests(self, *command):
        """Returns all requests for a command whose first argument is a key."""
        request = self.wrap(command, command[1:2])
        return in_multi(request) if self.multi else [request]

    def __call__(self, client, *command):
        """Runs a command whose first argument is a key, and returns its reply."""
        *accepted, reply = client.pipeline(self.requests(*command))
        assert accepted == (["OK", "QUEUED"] if self.multi else [])
        return reply[0] if self.multi else reply


CONTEXTS = {"plain": Context(), "multi": Context(multi=True), "script": Context(script=True),
            "script_in_multi": Context(multi=True, script=True)}
# A test with this decorator takes a Context named `run`.
in_every_context = pytest.mark.parametrize("run", CONTEXTS.values(), ids=CONTEXTS)

# The matrix test also provides the contexts that need preparation.
ALL_CONTEXTS = CONTEXTS | {"function": Context(function=True), "pipelined": Context(pipelined=True),
                           "woken": Context(woken=True), "follower": Context(follower=True)}
