"""Hosts in network namespaces, with a delay between any two of them, and with links that can be impaired.

Many kernels are built without netem. So each host has a TUN device, and a router process carries the IP packets from
one device to another after holding them back. TCP therefore sees the delay too, in its handshakes and its windows.

The namespaces have no names and the router ends with its input, so nothing is left behind if the owner is killed.
"""
import collections
import contextlib
import ctypes
import fcntl
import heapq
import json
import os
import random
import select
import struct
import subprocess
import sys
import time

CLONE_NEWNET = 0x40000000
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
MTU = 65000  # The router's cost is per packet. Network cards offload segments of about this size.
SOURCE_HOST, DESTINATION_HOST = 15, 19  # The last bytes of the addresses in an IPv4 header.
# A prefix for a command that starts a session, and must not wait for a busy machine. Where the kernel schedules
# sessions as groups, only the group's priority counts.
PRIORITY = ["sh", "-c", '{ echo -15 >/proc/self/autogroup; } 2>/dev/null; exec nice -n -15 "$@"', "sh"]

# A link drops the packets above `bytes_max` and the share `loss` of the others, and adds up to `jitter_ms` to each.
Impairment = collections.namedtuple("Impairment", "bytes_max loss jitter_ms", defaults=(MTU, 0, 0))


def address(host):
    return f"10.0.0.{host}"


class Network:
    """The hosts 1 to `hosts`, and one more for clients. Needs root.

    The calling thread moves to the clients' host until close(). Its new threads and processes inherit that host.
    """

    def __init__(self, hosts, round_trip_ms):
        self._namespaces, devices = {}, []
        with contextlib.ExitStack() as stack:
            stack.callback(_set_namespace, _open_namespace(stack))
            for host in range(1, hosts + 2):
                if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
                    raise OSError(ctypes.get_errno(), "cannot create a network namespace, which needs root")
                self._namespaces[host] = _open_namespace(stack)
                devices.append(_create_device(host))
                stack.callback(os.close, devices[-1])
            self._router = stack.enter_context(subprocess.Popen(
                [*PRIORITY, sys.executable, __file__, str(round_trip_ms / 2000), *map(str, devices)],
                stdin=subprocess.PIPE, bufsize=0, pass_fds=devices, start_new_session=True))
            self._stack = stack.pop_all()

    def close(self):
        self._stack.close()

    def impair(self, links, **impairment):
        """Sets the Impairment of `links`, which are pairs of a sending and a receiving host. The default heals them."""
        self._router.stdin.write(json.dumps([links, Impairment(**impairment)]).encode() + b"\n")

    def enter(self, host):
        """Returns the prefix for a command line that is to run on the host."""
        return ["nsenter", f"--net=/proc/{os.getpid()}/fd/{self._namespaces[host]}"]


def _open_namespace(stack):
    return stack.enter_context(open("/proc/thread-self/ns/net", "rb")).fileno()


def _set_namespace(namespace):
    if ctypes.CDLL(None, use_errno=True).setns(namespace, CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "cannot enter a network namespace, which needs root")


def _create_device(host):
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"eth0", IFF_TUN | IFF_NO_PI))
    subprocess.run(["ip", "-batch", "-"], check=True, text=True, input=f"""link set lo up
        address add {address(host)}/24 dev eth0
        link set eth0 mtu {MTU} txqueuelen 10000 up\n""")
    return device


def _route(delay_seconds, devices):
    """Passes packets between the devices of the hosts 1, 2 and so on, until the standard input ends."""
    routes = dict(enumerate(devices, 1))
    impairments = collections.defaultdict(Impairment)
    commands = sys.stdin.buffer.raw  # A buffer would hide a second line from select().
    in_flight = []
    while True:
        timeout = max(0, in_flight[0][0] - time.monotonic()) if in_flight else None
        for device in select.select([commands, *devices], [], [], timeout)[0]:
            if device is commands:
                if not (line := commands.readline()):
                    return
                links, fields = json.loads(line)
                impairments.update({tuple(link): Impairment(*fields) for link in links})
                continue
            packet = os.read(device, MTU)
            if packet[0] >> 4 != 4 or packet[DESTINATION_HOST] not in routes:
                continue
            link = impairments[packet[SOURCE_HOST], packet[DESTINATION_HOST]]
            if len(packet) <= link.bytes_max and random.random() >= link.loss:
                due = time.monotonic() + delay_seconds + random.random() * link.jitter_ms / 1000
                heapq.heappush(in_flight, (due, packet))
        while in_flight and in_flight[0][0] <= time.monotonic():
            _, packet = heapq.heappop(in_flight)
            os.write(routes[packet[DESTINATION_HOST]], packet)


if __name__ == "__main__":
    _route(float(sys.argv[1]), [int(word) for word in sys.argv[2:]])
