"""Prints the narration, and runs commands so that the reader sees them and can repeat them."""
import contextlib
import shlex
import signal
import subprocess
import textwrap
import time

PATIENCE_SECONDS = 60
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Failure(Exception):
    """The demo cannot continue, or Kiwi has broken a promise."""


def step(title):
    print(f"\n{title}\n{'=' * len(title)}", flush=True)


def say(text):
    print(textwrap.fill(text, width=100), flush=True)


def show(text):
    """Prints a command, its output or a table, indented."""
    print(textwrap.indent(text, "    "), flush=True)


def run(command, check=True):
    """Shows a shell command and its output, and returns the output. With `check`, the command must succeed."""
    show(f"$ {command}")
    done = subprocess.run(command, shell=True, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    if output := done.stdout.strip():
        show(output)
    if check and done.returncode != 0:
        raise Failure(f"`{command}` has exited with code {done.returncode}")
    return output


@contextlib.contextmanager
def deferring_signals():
    """Delivers a stop signal only after the block. A signal mask would be inherited by the programs that it starts."""
    received = []
    handlers = {number: signal.signal(number, lambda number, _: received.append(number)) for number in STOP_SIGNALS}
    try:
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
        if received:
            signal.raise_signal(received[0])


class Background:
    """Shows a command, and runs it for the duration of a `with` block. Its output goes to the file `log`."""

    def __init__(self, command, log):
        self._command = command
        self._log = log

    def __enter__(self):
        show(f"$ {self._command} &")
        with contextlib.ExitStack() as on_interrupt:
            with open(self._log, "w") as log, deferring_signals():
                # A session of its own shields the program from Ctrl-C, so that the demo stops everything in order.
                self._process = subprocess.Popen(shlex.split(self._command), stdout=log, stderr=log,
                                                 start_new_session=True)
                on_interrupt.push(self)
            on_interrupt.pop_all()
        return self

    def __exit__(self, *unused):
        self._process.terminate()
        try:
            self._process.wait()
        except KeyboardInterrupt:
            self._process.wait()  # The program's files can be deleted only after its exit.
            raise

    def check_running(self):
        if self._process.poll() is not None:
            raise Failure(f"`{self._command}` has exited: {self._log.read_text()[-500:].strip()}")

    def has_printed(self, text):
        self.check_running()
        return text in self._log.read_text()


def wait_until(what, condition):
    """Polls `condition` until it returns a true value, and returns that value."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise Failure(f"waited {PATIENCE_SECONDS} s in vain until {what}")
        time.sleep(0.05)
    return value
