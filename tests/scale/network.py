"""Hosts in network namespaces, with a delay between any two of them.

Many kernels are built without netem. So each host has a TUN device, and a router process carries the IP packets from
one device to another after holding them back. TCP therefore sees the delay too, in its handshakes and its windows.

The namespaces have no names and the router ends with its input, so nothing is left behind if the owner is killed.
"""
import collections
import contextlib
import ctypes
import fcntl
import os
import select
import socket
import struct
import subprocess
import sys
import time

CLONE_NEWNET = 0x40000000
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
MTU = 65000  # The router's cost is per packet. Network cards offload segments of about this size.
DESTINATION = slice(16, 20)  # In an IPv4 header.


def address(host):
    return f"10.0.0.{host}"


class Network:
    """The hosts 1 to `hosts`, and one more for clients. Needs root.

    The calling thread moves to the clients' host for good, and so do the threads and processes that it starts later.
    """

    def __init__(self, hosts, round_trip_ms):
        self._namespaces, devices = {}, []
        for host in range(1, hosts + 2):
            if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
                raise OSError(ctypes.get_errno(), "cannot create a network namespace, which needs root")
            self._namespaces[host] = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
            devices.append(_create_device(host))
        self._router = subprocess.Popen([sys.executable, __file__, str(round_trip_ms / 2000), *map(str, devices)],
                                        stdin=subprocess.PIPE, pass_fds=devices, start_new_session=True)
        for device in devices:
            os.close(device)

    def close(self):
        self._router.communicate()
        for namespace in self._namespaces.values():
            os.close(namespace)

    def enter(self, host):
        """Returns the prefix for a command line that is to run on the host."""
        return ["nsenter", f"--net=/proc/{os.getpid()}/fd/{self._namespaces[host]}"]


def _create_device(host):
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"eth0", IFF_TUN | IFF_NO_PI))
    subprocess.run(["ip", "-batch", "-"], check=True, text=True, input=f"""link set lo up
        address add {address(host)}/24 dev eth0
        link set eth0 mtu {MTU} txqueuelen 10000 up\n""")
    return device


def _route(delay_seconds, devices):
    """Passes packets between the devices of the hosts 1, 2 and so on, until the standard input ends."""
    with contextlib.suppress(PermissionError):
        os.nice(-15)  # Busy nodes must not lengthen the delay.
    routes = {socket.inet_aton(address(host)): device for host, device in enumerate(devices, 1)}
    in_flight = collections.deque()
    while True:
        timeout = max(0, in_flight[0][0] - time.monotonic()) if in_flight else None
        for device in select.select([sys.stdin, *devices], [], [], timeout)[0]:
            if device is sys.stdin:
                return
            packet = os.read(device, MTU)
            if packet[0] >> 4 == 4 and packet[DESTINATION] in routes:
                in_flight.append((time.monotonic() + delay_seconds, packet))
        while in_flight and in_flight[0][0] <= time.monotonic():
            _, packet = in_flight.popleft()
            os.write(routes[packet[DESTINATION]], packet)


if __name__ == "__main__":
    _route(float(sys.argv[1]), [int(word) for word in sys.argv[2:]])
