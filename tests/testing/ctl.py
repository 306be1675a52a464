"""Runs kiwi-ctl."""
import os
import subprocess

from testing import paths


def ctl_command(*words, node=None):
    """Returns the command line of kiwi-ctl, addressed to the server `node` if one is given."""
    return [paths.kiwi_ctl(), *(["--node", f"127.0.0.1:{node.port}"] if node else []), *map(str, words)]


def ctl(*words, node=None, timeout=60, env=None):
    """Runs kiwi-ctl and returns the CompletedProcess. `env` adds to the environment."""
    return subprocess.run(ctl_command(*words, node=node), capture_output=True, text=True, timeout=timeout,
                          check=False, env=os.environ | (env or {}))


def succeeded(result):
    """Asserts that a CompletedProcess has exit code 0, and returns its output."""
    assert result.returncode == 0, result
    return result.stdout
