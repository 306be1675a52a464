"""Stands in for valkey-server in the units that start their own servers.

Usage: own_server.py KIWI_SERVER [CONFIG_FILE] [OPTION ...]. The process becomes kiwi-server, with the options that
the unit has chosen in the suite's configuration file.
"""
import os
import pathlib
import socket
import sys
import tempfile
import time

# The other lines of the suite's file concern RDB files, AOF files and logging.
KEPT = ("port", "bind", "aclfile", "acl-pubsub-default", "user", "requirepass", "notify-keyspace-events",
        "enable-debug-command", "tls-port", "tls-cluster", "tls-replication", "tls-cert-file", "tls-key-file",
        "tls-client-cert-file", "tls-client-key-file", "tls-ca-cert-file", "tls-dh-params-file")


def announce_when_listening(pid, port):
    """Prints the lines that the suite waits for, unless the server exits first."""
    while os.getppid() == pid:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                print(f"Kiwi PID: {pid}\nServer initialized\nReady to accept connections", flush=True)
                return
        time.sleep(0.02)


def main(server, *arguments):
    if arguments[0].startswith("--"):
        os.execv(server, [server, "--dir", tempfile.mkdtemp(dir="tests/tmp"), *arguments])
    lines = [line.partition(" ")[::2] for line in pathlib.Path(arguments[0]).read_text().splitlines()]
    config = dict(lines)
    os.chdir(config["dir"])
    pid = os.getpid()
    if os.fork() == 0:
        return announce_when_listening(pid, int(config.get("tls-port", config["port"])))
    options = [word for name in KEPT if name in config for word in (f"--{name}", config[name])]
    options += [word for name, value in lines if name == "rename-command" for word in (f"--{name}", *value.split())]
    # Some units use a folder again, and expect that its users are gone.
    os.execv(server, [server, "--dir", tempfile.mkdtemp(dir="."), "--raft.fsync", "everysec",
                      "--runtime.network-threads-max", "1", *options, *arguments[1:]])


if __name__ == "__main__":
    main(*sys.argv[1:])
