"""Runs one command on its own, in a transaction or in a script."""
import pytest


def plain(client, *command):
    return client.command(*command)


def in_transaction(client, *command):
    *accepted, replies = client.pipeline([("MULTI",), command, ("EXEC",)])
    assert accepted == ["OK", "QUEUED"], accepted
    return replies[0]


def in_script(client, *command):
    return client.command("EVAL", "return redis.pcall(unpack(ARGV))", 0, *command)


# A test with this decorator takes `run`, one of the functions above, which returns the command's reply.
in_every_context = pytest.mark.parametrize("run", [plain, in_transaction, in_script])
