"""The multiprocessing context of all tests."""
import multiprocessing

SPAWN = multiprocessing.get_context("spawn")  # An xdist worker has threads, so it must not fork.
