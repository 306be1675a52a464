"""Waits for conditions with a deadline."""
import time


def wait_until(what, condition, seconds=60.0, pause=0.01):
    """Returns the first true value of condition(). Raises a TimeoutError that names `what` after `seconds`."""
    deadline = time.monotonic() + seconds
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"after {seconds} s: {what}")
        time.sleep(pause)
    return value


def join_all(workers, seconds=60.0):
    """Joins threads or processes. Fails if one of them still runs after a wait of `seconds` for it."""
    for worker in workers:
        worker.join(seconds)
        assert not worker.is_alive(), f"after {seconds} s: {worker} still runs"
