"""Turns the application's requests into the figures that the demo prints."""
import itertools

HEADER = f"{'':24}{'GET p50':>10}{'GET p99':>10}{'SET p50':>10}{'SET p99':>10}{'refused':>10}{'unanswered':>12}"


class Figures:
    """Summarizes the requests that ended between the monotonic times `start` and `end`."""

    def __init__(self, title, requests, start, end):
        self._title = title
        self._requests = [request for request in requests if start <= request.end <= end]
        self._start, self._end = start, end

    def count(self, outcome, command=None):
        return len(self._select(outcome, command))

    def latency(self, command, percent, outcome="ok"):
        """Returns a percentile of the latency as text, or a dash if there was no such request."""
        seconds = sorted(request.end - request.start for request in self._select(outcome, command))
        return f"{seconds[len(seconds) * percent // 100] * 1000:.1f} ms" if seconds else "-"

    def longest_write_pause(self):
        """Returns the longest time in seconds during which no client had a write acknowledged."""
        times = sorted([self._start, self._end, *(request.end for request in self._select("ok", "SET"))])
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def row(self):
        """Returns a line of the table that HEADER begins. The latencies are those of successful requests."""
        latencies = "".join(f"{self.latency(command, percent):>10}" for command in ("GET", "SET")
                            for percent in (50, 99))
        return f"{self._title:24}{latencies}{self.count('refused'):10,}{self.count('unanswered'):12,}"

    def _select(self, outcome, command):
        return [request for request in self._requests
                if request.outcome == outcome and command in (None, request.command)]
