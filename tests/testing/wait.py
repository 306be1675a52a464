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
