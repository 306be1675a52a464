"""Waits for conditions with a deadline."""
import time


def wait_until(what, condition, seconds=60.0, pause=None):
    """Returns the first true value of condition(). Raises a TimeoutError that names `what` after `seconds`.

    The default pause grows from 10 to 50 ms, because polling through a long wait takes processor time from other tests.
    """
    begin = time.monotonic()
    while not (value := condition()):
        waited = time.monotonic() - begin
        if waited > seconds:
            raise TimeoutError(f"after {seconds} s: {what}")
        time.sleep(min(max(waited / 10, 0.01), 0.05) if pause is None else pause)
    return value


def join_all(workers, seconds=60.0):
    """Joins threads or processes. Fails if one of them still runs after a wait of `seconds` for it."""
    for worker in workers:
        worker.join(seconds)
        assert not worker.is_alive(), f"after {seconds} s: {worker} still runs"
