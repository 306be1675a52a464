"""Timers must go on while the wall clock is set back. A test cannot set it, so this one reads the programs' imports."""
import subprocess

from testing import paths


def test_timed_waits_name_their_clock():
    imports = subprocess.check_output(["nm", "--dynamic", "--undefined-only", paths.kiwi_server()], text=True)
    assert "pthread_cond_clockwait" in imports
    assert "pthread_cond_timedwait" not in imports
