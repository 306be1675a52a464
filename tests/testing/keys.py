"""Master keys for encryption at rest (docs/guides/security.md)."""
import contextlib
import hashlib
import random
import secrets
import threading

from testing.wait import join_all

KEY_FILE = "storage.encryption-key-file"
NONE = "none"


def new_key():
    return secrets.token_hex(32)


def key_id(key):
    return NONE if key == NONE else hashlib.sha256(key.encode()).hexdigest()[:16]


def write_keys(path, *keys):
    """Replaces the key file atomically, and returns its path."""
    unfinished = path.with_name(path.name + ".new")
    unfinished.write_text("".join(f"{key}\n" for key in keys))
    return unfinished.replace(path)


@contextlib.contextmanager
def rotating_keys(supervisor, monkeypatch):
    """Gives one key file to the supervisor's servers and to kiwi-ctl, and keeps rotating the running servers.

    The file always has the same keys in another order, so that older copies and backups stay readable.
    """
    keys = [new_key() for _ in range(4)]
    supervisor.key_file = write_keys(supervisor.folder / "shared.keys", *keys)
    monkeypatch.setenv("KIWI_KEY_FILE", str(supervisor.key_file))
    chance, stopping, replies = random.Random(), threading.Event(), []

    def rotate():
        while not stopping.wait(chance.uniform(0, 0.5)):
            servers = [server for server in supervisor.servers if server.shares_keys() and server.process]
            if servers := [server for server in servers if server.process.returncode is None and not server.paused]:
                keys.append(keys.pop(0))
                write_keys(supervisor.key_file, *keys)
                replies.append(chance.choice(servers).ask("RAFT.ROTATE_KEY", timeout=5))

    thread = threading.Thread(target=rotate, daemon=True)
    thread.start()
    try:
        yield
    finally:
        stopping.set()
        join_all([thread])
        done = sum(isinstance(reply, list) for reply in replies)
        print(f"\nkey rotations: {done} answered, {replies.count(None)} cut off or not connected, "
              f"{len(replies) - done - replies.count(None)} refused")
