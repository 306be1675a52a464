"""A TCP relay: a second address for a server, which can become unreachable."""
import contextlib
import socket
import threading


class Relay:
    """Forwards the connections to its port until it is closed. One node can use it as the address of another."""

    def __init__(self, target):
        self.target = target
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.open = []
        self.bytes = 0
        threading.Thread(target=self._accept, daemon=True).start()

    def passes(self, data):
        """Returns false to close the connection instead of passing on `data`. Subclasses override it."""
        return True

    def rewrite(self, data):
        """Returns the bytes to pass on instead of `data`. Subclasses override it."""
        return data

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                near, _ = self.listener.accept()
                try:
                    far = socket.create_connection(("127.0.0.1", self.target), timeout=5)
                except OSError:
                    near.close()
                    continue
                far.settimeout(None)
                self.open += [near, far]
                for a, b in ((near, far), (far, near)):
                    threading.Thread(target=self._pass, args=(a, b), daemon=True).start()

    def _pass(self, a, b):
        with contextlib.suppress(OSError):
            while (data := a.recv(65536)) and self.passes(data):
                self.bytes += len(data)
                b.sendall(self.rewrite(data))
        for end in (a, b):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def close(self):
        self.listener.close()
        for end in self.open:
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
            end.close()
