#!/usr/bin/env python3
"""Clients in Sentinel mode find the leader of three nodes, and the next one after a failover."""
import argparse
import time

from cluster_group import Group
from resp import Client
from server import KIWI, free_port, wait_until

NAME = "shop"


def expect(got, wanted, what):
    assert got == wanted, f"{what}: {got!r}, expected {wanted!r}"


def fields(flat):
    """A RESP2 map of strings."""
    return {flat[i].decode(): flat[i + 1].decode() for i in range(0, len(flat), 2)}


def address(server):
    return [b"127.0.0.1", str(server.port).encode()]


def every_node_names_the_leader(group):
    leader = group.leader()
    for server in group.servers:
        with server.client() as client:
            expect(client.command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME), address(leader), "the leader")
            expect(client.command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "other"), None, "another name")
            expect(client.command("SENTINEL", "MASTER", "other"), "ERR No such master with that name",
                   "another name")
            master = fields(client.command("SENTINEL", "MASTER", NAME))
            expect((master["name"], master["ip"], master["port"], master["flags"]),
                   (NAME, "127.0.0.1", str(leader.port), "master"), "MASTER")
            expect((master["num-slaves"], master["num-other-sentinels"], master["quorum"]), ("2", "2", "2"),
                   "MASTER")
            masters = client.command("SENTINEL", "MASTERS")
            expect([fields(m)["name"] for m in masters], [NAME], "MASTERS")
            replicas = [fields(r) for r in client.command("SENTINEL", "REPLICAS", NAME)]
            expect({int(r["port"]) for r in replicas}, {s.port for s in group.servers} - {leader.port},
                   "REPLICAS")
            expect({r["flags"] for r in replicas}, {"slave"}, "REPLICAS")
            sentinels = [fields(s) for s in client.command("SENTINEL", "SENTINELS", NAME)]
            expect({int(s["port"]) for s in sentinels}, {s.port for s in group.servers} - {server.port},
                   "SENTINELS")
            expect(client.command("SENTINEL", "CKQUORUM", NAME),
                   "OK 3 usable Sentinels. Quorum and failover authorization can be reached", "CKQUORUM")


def a_port_of_its_own(group, port):
    with Client(port) as client:
        expect(client.command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME), address(group.leader()),
               "on sentinel-port")


def living_replicas_are_never_down(group):
    """For some quorum checks of the leader, which come every 500 ms."""
    deadline = time.monotonic() + 2
    with group.leader().client() as client:
        while time.monotonic() < deadline:
            replicas = client.command("SENTINEL", "REPLICAS", NAME)
            expect([fields(r)["flags"] for r in replicas], ["slave", "slave"], "REPLICAS")


def failover_is_followed(group):
    old = group.leader()
    listeners = [server.client() for server in group.followers()]
    for listener in listeners:
        expect(listener.command("SUBSCRIBE", "+switch-master"), [b"subscribe", b"+switch-master", 1], "SUBSCRIBE")
    old.kill()
    new = group.leader(other_than=old)
    for listener in listeners:
        expect(listener.read(), [b"message", b"+switch-master",
                                 f"{NAME} 127.0.0.1 {old.port} 127.0.0.1 {new.port}".encode()], "the message")
        listener.close()
    for server in group.alive():
        with server.client() as client:
            expect(client.command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME), address(new), "the new leader")
            wait_until("the dead node is marked", lambda c=client: any(
                "s_down" in fields(r)["flags"] for r in c.command("SENTINEL", "REPLICAS", NAME)), 30)
    last = group.followers()[0]
    new.kill()
    with last.client() as client:  # clients must ask somebody else
        wait_until("no leader is named", lambda: client.command(
            "SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME) is None, 30)
        assert client.command("SENTINEL", "CKQUORUM", NAME).startswith("NOQUORUM"), "CKQUORUM"


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--server", default=str(KIWI))
    args = parser.parse_args()
    with Group(args.server, {"network.sentinel-master-name": NAME}) as group:
        port = free_port()
        group.servers[0].stop()
        group.servers[0].args["network.sentinel-port"] = port
        group.servers[0].start()
        for server in group.servers:
            with server.client() as client:
                wait_until("it knows the addresses of all", lambda c=client: len(
                    c.command("SENTINEL", "REPLICAS", NAME)) == 2)
        for check in (every_node_names_the_leader, lambda g: a_port_of_its_own(g, port),
                      living_replicas_are_never_down, failover_is_followed):
            check(group)
    print("sentinel: ok")


if __name__ == "__main__":
    main()
