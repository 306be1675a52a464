"""Slow disks, and --disturb: an overloaded machine, on which a test that assumes an upper bound on time fails."""
import contextlib
import random
import threading

from testing import paths
from testing.wait import join_all

FREEZE_SECONDS_MAX = 0.2
CALM_SECONDS_MAX = 2


def _library():
    library = paths.build_dir / "tests" / "libslow_sync.so"
    assert library.exists(), f"{library} is missing; `make build` makes it"
    return str(library)


def simulated_disk(sync_us_min=0, sync_us_max=0, stall_file=""):
    """Returns a value for Server.launcher that delays every sync. An exclusive flock of `stall_file` stalls them."""
    return ["env", f"LD_PRELOAD={_library()}", f"SLOW_SYNC_US_MIN={sync_us_min}", f"SLOW_SYNC_US_MAX={sync_us_max}",
            f"SLOW_SYNC_STALL_FILE={stall_file}"]


@contextlib.contextmanager
def disturbed(supervisor):
    """Slows the syncs of the supervisor's servers, and freezes one of them now and then."""
    supervisor.environment["LD_PRELOAD"] = _library()
    done, chance = threading.Event(), random.SystemRandom()

    def freeze():
        while not done.wait(chance.uniform(0, CALM_SECONDS_MAX)):
            if supervisor.servers:
                chance.choice(supervisor.servers).freeze(chance.uniform(0, FREEZE_SECONDS_MAX))

    freezer = threading.Thread(target=freeze, daemon=True)
    freezer.start()
    try:
        yield
    finally:
        done.set()
        join_all([freezer])
