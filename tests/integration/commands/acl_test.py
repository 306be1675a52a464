"""ACL users: the replies of Valkey, on one node and on three, through restarts and snapshots."""
import contextlib
import hashlib
import re

import pytest

from testing.cluster import STEADY, Cluster
from testing.contexts import in_every_context
from testing.ctl import ctl, succeeded
from testing.exposition import scrape, value
from testing.resp import error_of, pairs
from testing.server import ConfiguredServer, Server
from testing.wait import wait_until

pytestmark = pytest.mark.smoke

PASSWORD = "kiwi-Secret-31415"
HASH = hashlib.sha256(PASSWORD.encode()).hexdigest()


def login(server, user, password):
    client = server.client()
    reply = client.command("AUTH", user, password)
    assert reply == "OK", (user, reply)
    return client


def is_closed(client):
    """Returns true if the server has closed the connection."""
    try:
        client.sock.settimeout(20)
        return client.sock.recv(1) == b""
    except ConnectionError:
        return True


# --- beside redis-server ---

RULES = [
    (), ("on",), ("off", "nopass"), ("on", ">pw"), (f"#{HASH}",), ("#abc",), ("<nopw",), (">a", ">a", "<a"),
    (f"!{HASH}",), ("sanitize-payload",), ("skip-sanitize-payload",), ("nopass", "sanitize-payload"), ("nopass", ">x"),
    ("",), ("~a", "~b", "~a"), ("%R~a", "%W~b", "%RW~c", "%rw~d"), ("%R~a", "%W~a"), ("%~",), ("%",), ("%RW",),
    ("%X~a",), ("%RR~a",), ("allkeys", "~a"), ("~a", "allkeys"), ("~*",), ("~a b",), ("resetkeys", "~a"), ("~",),
    ("&a", "&b*", "&a"), ("allchannels", "&a"), ("&*",), ("&a", "resetchannels"), ("& a",),
    ("+get",), ("+GET",), ("+@all",), ("allcommands",), ("+@all", "-get"), ("+@all", "nocommands"), ("+@string",),
    ("+@STRING", "-get"), ("-@all", "+@hash"), ("+@all", "-@hash"), ("+@list", "+@set", "-sadd"), ("+config|get",),
    ("+CONFIG|GET",), ("+config", "-config|set"), ("+config|get", "+config"), ("+config|nosuch",),
    ("+config|get|port",), ("+config|",), ("-config|get",), ("+nosuch",), ("-nosuch",), ("+@nosuch",), ("+select|0",),
    ("+select|0", "+select|1"), ("+select|0", "+select"), ("+select|0", "-select"), ("-select|0",), ("+select|",),
    ("+get|a|b",), ("+debug|object",), ("nonsense",), ("+",), ("-",), ("+@",), ("@get",), ("(+get ~a)",),
    ("(+get", "~a)"), ("( +get ~a )",), ("(",), (")",), ("()",), (" () ",), ("(nonsense)",), ("(allkeys ~a)",),
    ("(+get ~a", "x"), ("(+get ~a)", "(+set ~b)"), ("(+get ~a)", "clearselectors"),
    ("on", "nopass", "~a", "+@all", "(+get ~b)", "reset"), ("reset",), ("on", "nopass", "+@all", "~*", "&*"),
    ("on", "nopass", "+@all", "~*", "&*", "-@dangerous"),
]

CALLS = [
    ("acl", "whoami"), ("acl", "users"), ("acl", "cat"), ("acl", "cat", "nosuch"), ("acl", "cat", "read", "x"),
    ("acl",), ("acl", "nosuch"), ("acl", "genpass", "0"), ("acl", "genpass", "5000"), ("acl", "genpass", "x"),
    ("acl", "genpass", "1", "2"), ("acl", "getuser", "nobody"), ("acl", "getuser"), ("acl", "deluser"),
    ("acl", "deluser", "nobody"), ("acl", "deluser", "default"), ("acl", "setuser"), ("acl", "setuser", "a b"),
    ("acl", "setuser", "a\0b"), ("acl", "load"), ("acl", "save"), ("acl", "load", "x"), ("acl", "log", "x"),
    ("acl", "log", "-1"), ("acl", "log", "1", "2"), ("acl", "dryrun", "nobody", "get", "a"),
    ("acl", "dryrun", "default", "nosuch"), ("acl", "dryrun", "default", "get"),
    ("acl", "dryrun", "default", "get", "a"), ("acl", "dryrun", "default", "config", "nosuch"), ("acl", "help", "x"),
    ("auth", "x"), ("auth", "default", "x"), ("auth", "nobody", "x"), ("auth", "a", "b", "c"),
    ("hello", "2", "auth", "nobody", "x"), ("client", "kill", "user", "nobody"), ("client", "kill", "user", "default"),
]

# Redis finds no key in some calls without a number where it wants one, nor in PFMERGE of one key, and so
# allows them; Kiwi checks the first key. The last two commands take more arguments in Valkey 9.1.
CHECKED_OTHERWISE = {b"pfmerge", b"zdiffstore", b"zinterstore", b"zunionstore", b"cluster|replicate", b"script|debug"}

NUMBERED = [
    "sort {a} store {b}", "sort {a} limit 0 1 store {b}", "sort_ro {a}", "zunionstore {a} 2 {b} {b}",
    "zinter 2 {a} {b}", "zdiff 1 {a}", "sintercard 2 {a} {b}", "lmpop 1 {a} left", "blmpop 0 2 {a} {b} left",
    "zmpop 1 {a} min", "bzmpop 0 1 {a} min", "sintercard -1 {a}", "xread count 1 streams {a} {b} 0 0",
    "xreadgroup group g c streams {a} >", "georadius {a} 1 1 1 m store {b}", "georadius {a} 1 1 1 m storedist {b}",
    "georadius_ro {a} 1 1 1 m", "georadiusbymember {a} m 1 m store {b}", "set {a} v get", "set {a} v ex 10",
    "bitfield {a} get u8 0", "bitfield {a} set u8 0 1", "bitfield {a} overflow wrap get u8 0",
    "bitfield_ro {a} get u8 0", "memory usage {a}", "object encoding {a}", "xinfo stream {a}", "xgroup create {a} g 0",
    "bitop and {a} {b} {b}", "pfcount {a} {b}", "pfmerge {a} {b}", "mset {a} 1 {b} 2", "lcs {a} {b}",
    "zrangestore {a} {b} 0 1", "getex {a} persist", "copy {a} {b}", "smove {a} {b} m",
]


def same_user(kiwi, redis):
    """Compares replies of ACL GETUSER. Valkey 8.1 has no rules for databases."""
    if kiwi is None or redis is None:
        return kiwi == redis
    kiwi, redis = pairs(kiwi), pairs(redis)
    ours, theirs = kiwi.pop(b"selectors", []), redis.pop(b"selectors", [])
    return (kiwi.pop(b"databases") == b"alldbs" and list(kiwi.items()) == list(redis.items()) and
            len(ours) == len(theirs) and all(map(same_user, ours, theirs)))


def test_replies_match_redis(node, reference):
    kiwi = node.client()
    redis = reference.client()

    def both(*args):
        return kiwi.command(*args), redis.command(*args)

    differences = []

    def expect(same, args, a, b):
        if not same:
            differences.append(f"{args}\n    kiwi  {a!r}\n    redis {b!r}")

    for call in CALLS:
        a, b = both(*call)
        if call == ("acl", "cat"):
            a, b = sorted(a), sorted([*b, b"json", b"search"])
        expect(a == b and type(a) is type(b), call, a, b)
    for i, rules in enumerate(RULES):
        name = f"u{i}"
        a, b = both("ACL", "SETUSER", name, *rules)
        expect(a == b, rules, a, b)
        a, b = both("ACL", "GETUSER", name)
        expect(same_user(a, b), rules, a, b)
    a, b = both("ACL", "LIST")
    for line, other in zip(a, b):
        expect(line == other, "ACL LIST", line, other)
    expect(len(a) == len(b), "ACL LIST", len(a), len(b))
    both("ACL", "SETUSER", "keys", "+@all", "%R~r*", "%W~w*", "~rw*")
    shared = set(kiwi.command("COMMAND", "LIST")) & set(redis.command("COMMAND", "LIST")) - CHECKED_OTHERWISE
    keys = ["r1", "w1", "rw1", "x1"]
    calls = [[*name.decode().split("|"), *[key] * count] for name in sorted(shared) for key in keys
             for count in range(1, 6)]
    calls += [form.format(a=first, b=second).split() for form in NUMBERED for first in keys for second in keys]
    for call in calls:
        a, b = both("ACL", "DRYRUN", "keys", *call)
        expect(a == b, call, a, b)
    assert not differences, f"{len(differences)} replies differ:\n" + "\n".join(differences[:30])


# The steps of several connections, as (connection, command …). "+name user password" opens a connection.
SCENES = [
    ("admin", "ACL", "SETUSER", "bob", "on", ">pw", "+@all", "-@string", "+set", "-debug", "~b:*", "&*"),
    ("+bob", "bob", "pw"),
    ("bob", "ACL", "WHOAMI"), ("bob", "GET", "b:1"), ("bob", "SET", "x", "1"), ("bob", "SET", "b:1", "1"),
    ("bob", "DEBUG", "SLEEP", "0"), ("bob", "MULTI"), ("bob", "SET", "b:1", "2"), ("bob", "GET", "b:1"),
    ("bob", "EXEC"), ("bob", "MULTI"), ("bob", "SET", "b:1", "3"), ("bob", "SADD", "b:2", "1"), ("bob", "DEL", "b:3"),
    ("admin", "ACL", "SETUSER", "bob", "-set", "resetkeys", "~b:2"),
    ("bob", "EXEC"), ("bob", "SMEMBERS", "b:2"),
    ("bob", "MULTI"), ("bob", "SMEMBERS", "b:2"), ("admin", "ACL", "SETUSER", "bob", "-exec"), ("bob", "EXEC"),
    ("bob", "SMEMBERS", "b:2"), ("admin", "ACL", "SETUSER", "bob", "+@all", "allkeys"), ("bob", "RPUSH", "b:l", "1"),
    ("admin", "ACL", "SETUSER", "bob", "reset", "on", "nopass", "+sort", "~b:l"),
    ("bob", "SORT", "b:l", "BY", "v*"), ("bob", "SORT", "b:l", "BY", "nokeys"), ("bob", "SORT", "b:l", "GET", "v*"),
    ("bob", "SORT", "b:l"), ("bob", "ACL", "WHOAMI"), ("bob", "AUTH", "default", "x"), ("bob", "ACL", "WHOAMI"),
    ("bob", "AUTH", "bob", "anything"), ("admin", "CONFIG", "SET", "requirepass", "door"), ("+new",),
    ("new", "GET", "a"), ("new", "HELLO", "2"), ("new", "PING"), ("new", "AUTH", "wrong"), ("new", "AUTH", "door"),
    ("new", "ACL", "WHOAMI"), ("new", "RESET"), ("new", "GET", "a"), ("admin", "ACL", "GETUSER", "default"),
    ("admin", "CONFIG", "GET", "requirepass"), ("admin", "CONFIG", "SET", "requirepass", ""), ("new", "GET", "a"),
    ("admin", "ACL", "SETUSER", "default", "off"), ("+off",), ("off", "GET", "a"), ("admin", "GET", "a"),
    ("admin", "ACL", "SETUSER", "default", "on"), ("admin", "ACL", "SETUSER", "default", "-get"), ("admin", "GET", "a"),
    ("admin", "ACL", "SETUSER", "default", "+@all"), ("admin", "ACL", "LOG", "50"),
    ("admin", "CONFIG", "SET", "acl-pubsub-default", "allchannels"), ("admin", "ACL", "SETUSER", "eve", "(+get)"),
    ("admin", "ACL", "GETUSER", "eve"), ("admin", "ACL", "SETUSER", "eve", "&a"),
    ("admin", "CONFIG", "SET", "acllog-max-len", "2"), ("bob", "GET", "1"), ("bob", "GET", "2"), ("bob", "DEL", "3"),
    ("admin", "ACL", "LOG"), ("admin", "ACL", "DELUSER", "bob", "eve", "bob"), ("bob", "PING"),
]


def without_moments(reply):
    """Removes the fields of ACL LOG that differ between servers: the age and the client's address."""
    if not isinstance(reply, list):
        return reply
    if reply[:1] == [b"count"]:
        moments = (b"age-seconds", b"client-info", b"timestamp-created", b"timestamp-last-updated")
        return {name: None if name in moments else value for name, value in pairs(reply).items()}
    return [without_moments(part) for part in reply]


def play(server):
    connections = {"admin": server.client()}
    replies = []
    for who, *args in SCENES:
        if who.startswith("+"):
            connections[who[1:]] = server.client()
            reply = connections[who[1:]].command("AUTH", *args) if args else "connected"
        else:
            try:
                reply = connections[who].command(*args)
            except ConnectionError:
                reply = "the server closed the connection"
        replies.append(without_moments(reply))
    for client in connections.values():
        client.close()
    return replies


def test_permission_changes_reach_connections_as_in_redis(node, reference):
    for scene, a, b in zip(SCENES, play(node), play(reference)):
        assert same_user(a, b) if "GETUSER" in scene else a == b, f"{scene}\n    kiwi  {a!r}\n    redis {b!r}"


# --- durable, and equal on all nodes ---

def test_users_survive_a_kill_and_checkpoints(node):
    with node.client() as admin:
        assert admin.command("ACL", "SETUSER", "bob", "on", f">{PASSWORD}", "~b:*", "+@all") == "OK"
        assert admin.command("SAVE") == "OK"  # bob comes from the checkpoint, eve from the log
        assert admin.command("ACL", "SETUSER", "eve", "on", "nopass", "+get", "(+set ~x)") == "OK"
        before = admin.command("ACL", "LIST")
    node.kill()
    node.start()
    with login(node, "bob", PASSWORD) as bob, node.client() as admin:
        assert admin.command("ACL", "LIST") == before
        assert bob.command("SET", "b:1", "1") == "OK" and bob.command("SET", "a", "1").startswith("NOPERM")
        assert admin.command("ACL", "DELUSER", "bob") == 1 and is_closed(bob)
        assert admin.command("SAVE") == "OK"
    node.kill()
    node.start()
    with node.client() as admin:
        assert admin.command("ACL", "USERS") == [b"default", b"eve"]


def holds_password(path):
    try:
        return PASSWORD.encode() in path.read_bytes()
    except FileNotFoundError:  # The server has renamed the file meanwhile.
        return False


def test_no_password_is_written_anywhere(start_node):
    def files_with_it(node):
        files = [node.log, *(p for p in node.folder.rglob("*") if p.is_file())]
        return [str(p) for p in files if holds_password(p)]

    node = start_node({"slowlog-log-slower-than": 0, "loglevel": "debug"})
    admin = node.client()
    assert admin.command("ACL", "SETUSER", "bob", "on", f">{PASSWORD}", "+@all") == "OK"
    assert "Error" in admin.command("ACL", "SETUSER", "bob", f">{PASSWORD}", "nonsense")
    assert admin.command("ACL", "SETUSER", "bob", f">{PASSWORD}x", f"<{PASSWORD}x") == "OK"
    assert admin.command("CONFIG", "SET", "requirepass", PASSWORD) == "OK"
    login(node, "bob", PASSWORD).close()
    assert files_with_it(node) == [], "while the log still has the entries"
    assert admin.command("SAVE") == "OK"
    assert PASSWORD not in str(admin.command("SLOWLOG", "GET", 100)) + str(admin.command("ACL", "LOG"))
    assert HASH in str(admin.command("ACL", "LIST"))
    node.stop()
    assert files_with_it(node) == []


def test_three_nodes_have_the_same_users(cluster):
    follower, behind = cluster.followers()
    with follower.client() as admin:
        assert admin.command("ACL", "SETUSER", "bob", "on", f">{PASSWORD}", "~b:*", "+@all") == "OK"
    for server in cluster.servers:
        def known(server=server):
            with server.client() as client:
                return client.command("AUTH", "bob", PASSWORD) == "OK"
        wait_until("bob is known on all nodes", known)
    bobs = [login(server, "bob", PASSWORD) for server in cluster.servers]
    assert all(bob.command("SET", "a", 1).startswith("NOPERM") for bob in bobs)
    behind.kill()
    with follower.client() as admin:
        assert admin.command("ACL", "SETUSER", "eve", "on", "nopass", "+get") == "OK"
        assert admin.command("ACL", "DELUSER", "bob") == 1
        cluster.compact_logs()
        assert all(is_closed(bob) for bob in bobs), "a deleted user's connections are closed on all nodes"
        wanted = admin.command("ACL", "LIST")
    behind.start()
    with behind.client() as client:
        assert client.command("ACL", "LIST") == wanted
        wait_until("the follower logs the snapshot", lambda: "snapshot installed" in behind.log.read_text())
    for server in cluster.servers:
        server.kill()
    cluster.start()
    for server in cluster.servers:
        with server.client() as client:
            assert client.command("ACL", "LIST") == wanted


def test_scripts_obey_the_permissions_of_a_user_with_an_empty_name(node):
    assert node.command("ACL", "SETUSER", "", "on", ">pw", "~own", "+@all") == "OK"
    assert node.command("SET", "secret", "hidden") == "OK"
    script = "redis.call('SET', 'own', 1) return redis.call('GET', 'secret')"
    assert "No permissions to access a key" in error_of(login(node, "", "pw").command("EVAL", script, 0))


def test_a_user_with_an_empty_name_stands_for_no_other_user(node):
    admin, bystander = node.client(), node.client()
    assert bystander.command("PING") == "PONG"
    assert admin.command("ACL", "SETUSER", "") == "OK"
    assert admin.command("CLIENT", "KILL", "USER", "") == 0
    assert admin.command("ACL", "DELUSER", "") == 1
    assert bystander.command("PING") == "PONG"


# --- the configuration ---

def test_configured_users_follow_their_file():
    lines = f"[network]\nuser = default on >{PASSWORD} ~* &* +@all\nuser = bob on nopass +get (+set ~x)\n"
    server = ConfiguredServer(lines)
    with server.open_for("default", PASSWORD) as admin:
        assert admin.command("ACL", "USERS") == [b"bob", b"default"]
        assert admin.command("CONFIG", "GET", "user") == [b"user", b""], "it holds passwords"
        assert admin.command("ACL", "SETUSER", "later", "on", "nopass", "+get") == "OK"
        assert admin.command("ACL", "SETUSER", "bob", "+del") == "OK"
        wanted = admin.command("ACL", "LIST")
        assert admin.command("CONFIG", "REWRITE") == "OK"
    assert PASSWORD not in server.file.read_text() and HASH in server.file.read_text()
    server.kill()
    with server.open_for("default", PASSWORD) as admin:
        assert admin.command("ACL", "LIST") == wanted
    server.kill()
    server.file.write_text(f"[network]\nrequirepass = {PASSWORD}2\n")
    with server.open_for("default", PASSWORD + "2") as admin:  # bob and later were deleted with their lines.
        assert admin.command("ACL", "USERS") == [b"default"]
    server.kill()
    server.file.write_text("[network]\nuser = a on\nuser = a off\n")
    assert "Duplicate user" in server.refused_start()


def test_an_acl_file_is_loaded_and_saved():
    server = Server()
    file = server.folder / "users.acl"
    file.write_text(f"user bob on >{PASSWORD} ~* +@all\n")
    server.args["aclfile"] = file
    admin = server.start().client()
    bob = login(server, "bob", PASSWORD)
    assert admin.command("ACL", "SETUSER", "eve", "on", "nopass", "+get") == "OK"
    assert admin.command("ACL", "SAVE") == "OK"
    assert PASSWORD not in file.read_text() and "user eve on nopass" in file.read_text()
    assert admin.command("ACL", "DELUSER", "eve") == 1
    assert bob.command("ACL", "LOAD") == "OK" and bob.command("PING") == "PONG", "users that stay keep their clients"
    assert admin.command("ACL", "USERS") == [b"bob", b"default", b"eve"]
    file.write_text("user bob +nosuch\nuser bob on\n")
    wrong = admin.command("ACL", "LOAD")
    assert "'+nosuch'" in wrong and "Duplicate user 'bob'" in wrong, wrong
    assert admin.command("ACL", "USERS") == [b"bob", b"default", b"eve"]
    server.stop()
    assert "'+nosuch'" in server.refused_start()


def test_a_cluster_has_one_password():
    """A new cluster takes the password of its nodes' files. After it is removed, they still start, and demand it."""
    with_password = {"requirepass": PASSWORD}
    servers = Cluster(with_password | STEADY).servers
    for server in servers:
        server.start(wait=False)

    def answers(server):
        try:
            with server.client() as client:
                assert client.command("GET", "a").startswith("NOAUTH"), "nobody is let in without it, ever"
                return client.command("AUTH", PASSWORD) == "OK" and client.command("SET", "a", 1) == "OK"
        except ConnectionError:
            return False
    for server in servers:
        wait_until("the cluster serves who knows the password", lambda server=server: answers(server))
    with login(servers[0], "default", PASSWORD) as admin:
        assert admin.command("ACL", "SETUSER", "default", "nopass") == "OK"
    for server in servers:
        server.stop()
    for server in servers:
        server.start(wait=False)
    for server in servers:
        wait_until("the node warns", lambda server=server: "its cluster has none" in server.log_tail(100))
        wait_until("it demands the password of its configuration", lambda server=server: answers(server))
    openings = [("ACL", "SETUSER", "default", "nopass"), ("CONFIG", "SET", "requirepass", "")]
    for server, opening in zip(servers, openings):
        with login(server, "default", PASSWORD) as admin:
            assert admin.command(*opening) == "OK"
        assert server.command("GET", "a") == b"1"
    wait_until("the third node still demands it", lambda: answers(servers[2]))


def unapplied_users(server):
    """Returns the users that the condition users-not-in-force names, as text."""
    return re.sub(r".* ACL users? ", "", server.conditions().get("users-not-in-force", ""))


def test_a_restart_reports_a_changed_acl_file_until_it_is_loaded(tmp_path):
    file = tmp_path / "users.acl"
    file.write_text("user kept on >a\nuser changed on >old\nuser removed on >a\n")
    with Cluster({"aclfile": file} | STEADY) as cluster:
        wait_until("the users are stored", lambda: all(server.ask("AUTH", "kept", "a") == "OK"
                                                       for server in cluster.servers))
        assert [unapplied_users(server) for server in cluster.servers] == ["", "", ""]
        file.write_text("user kept on >a\nuser changed on >new\nuser added on >a\n")
        restarted, other = cluster.followers()
        restarted.stop()
        restarted.start()
        wait_until("the node reports three users", lambda: unapplied_users(restarted) == "added, changed" and
                   "keeps, the ACL user removed;" in restarted.conditions()["users-not-in-force"])
        assert "user=removed" in restarted.log_tail(100)
        wait_until("status names them",
                   lambda: re.search("ACL user removed; .*ACL users added, changed", ctl("status", node=other).stdout))

        succeeded(ctl("load-users", "--yes", node=other))
        wait_until("the report ends", lambda: not unapplied_users(restarted))
        assert restarted.command("ACL", "USERS") == [b"added", b"changed", b"default", b"kept"]
        assert restarted.command("AUTH", "changed", "old").startswith("WRONGPASS")
        assert "users-not-in-force" not in succeeded(ctl("status", node=other))


@pytest.mark.parametrize("configured", [{"requirepass": "another"}, {}], ids=["changed", "removed"])
def test_a_restart_reports_a_password_that_is_not_in_force(configured):
    with Cluster(STEADY, metrics=True) as cluster:
        assert cluster.leader().command("CONFIG", "SET", "requirepass", PASSWORD) == "OK"
        server = cluster.servers[0]
        server.stop()
        server.args |= configured
        earlier = len(server.log.read_text())  # The first run may have seen the password, too.
        server.start(wait=False)
        for line in ("ready to accept connections", "user=default"):
            wait_until(f"the node logs {line!r}", lambda line=line: line in server.log.read_text()[earlier:])
        wait_until("the metric counts it", lambda: value(scrape(server.metrics_port), "kiwi_condition",
                                                         name="users-not-in-force", severity="warning"))


def test_a_single_node_reports_a_user_that_its_file_lacks(tmp_path):
    file = tmp_path / "users.acl"
    file.write_text("")
    with Cluster({"aclfile": file}, size=1) as cluster:
        server = cluster.servers[0]
        assert server.command("ACL", "SETUSER", "later", "on") == "OK" and not unapplied_users(server)
        server.stop()
        server.start()
        assert server.conditions()["users-not-in-force"].endswith("lacks, but the cluster keeps, the ACL user later")
        assert server.command("ACL", "SAVE") == "OK" and not unapplied_users(server)


def test_requirepass_holds_for_an_acl_file_without_the_default_user():
    server = ConfiguredServer(f"requirepass {PASSWORD}\n")
    server.args["aclfile"] = server.folder / "users.acl"
    server.args["aclfile"].write_text("user bob on\n")
    with server.open_for("default", PASSWORD) as admin:
        assert server.command("GET", "a").startswith("NOAUTH")
        assert admin.command("ACL", "LOAD") == "OK"
        assert server.command("GET", "a").startswith("NOAUTH")


@pytest.mark.parametrize("first", [{}, {"requirepass": "revoked"}], ids=["open", "revoked"])
def test_loading_an_acl_file_keeps_the_password_that_another_node_has_set(tmp_path, first):
    (tmp_path / "users.acl").write_text("user admin on >a +@all\n")
    servers = Cluster({"aclfile": tmp_path / "users.acl"} | first | STEADY).servers
    for server in servers:
        server.start(wait=False)

    def as_admin(server, *command):
        with contextlib.suppress(ConnectionError), server.client() as client:
            return (client.command("AUTH", "admin", "a") == "OK" and
                    client.command("ACL", "USERS") == [b"admin", b"default"] and client.command(*command) == "OK")
    wait_until("the password is set", lambda: as_admin(servers[0], "CONFIG", "SET", "requirepass", PASSWORD))
    wait_until("the file is loaded", lambda: as_admin(servers[1], "ACL", "LOAD"))
    assert servers[1].command("GET", "a").startswith("NOAUTH")
    assert servers[1].command("AUTH", "revoked").startswith("WRONGPASS")
    assert servers[1].command("AUTH", PASSWORD) == "OK"


def test_a_single_node_follows_its_acl_file_after_a_load_but_takes_the_password_of_requirepass():
    server = Server()
    file = server.args["aclfile"] = server.folder / "users.acl"
    file.write_text("")
    server.start()
    file.write_text("user loaded on\n")
    assert server.command("ACL", "LOAD") == "OK"
    server.stop()
    file.write_text("user default on >old ~* +@all\n")
    server.args["requirepass"] = PASSWORD
    server.start(wait=False)
    wait_until("the node reports it", lambda: "requirepass replaces the passwords" in server.log_tail(100))
    wait_until("the node serves", lambda: server.ask("AUTH", PASSWORD) == "OK")
    assert server.command("AUTH", "old").startswith("WRONGPASS")
    with login(server, "default", PASSWORD) as admin:
        wait_until("the loaded user is gone", lambda: admin.command("ACL", "USERS") == [b"default"])


def test_a_new_cluster_never_lifts_the_limits_of_its_default_user(tmp_path):
    (tmp_path / "users.acl").write_text("user default on nopass ~* +get\nuser admin on >a +@all\n")
    servers = Cluster({"aclfile": tmp_path / "users.acl"} | STEADY).servers
    for server in servers:
        server.start(wait=False)

    def settled():
        assert all(server.ask("ACL", "SETUSER", "intruder", "on") != "OK" for server in servers)
        with contextlib.suppress(ConnectionError), servers[0].client() as client:
            return client.command("AUTH", "admin", "a") == "OK" and client.command("ACL", "USERS") == [b"admin",
                                                                                                       b"default"]
    wait_until("the cluster has its users", settled)


def test_requests_get_the_priority_of_their_user(node):
    admin = node.client()
    assert admin.command("ACL", "SETUSER", "batch", "on", "nopass", "~*", "+@all", "priority=low") == "OK"
    admin.command("CLIENT", "PRIORITY", "high")

    def low_requests():
        text = admin.command("INFO", "runtime").decode()
        return int(next(line for line in text.splitlines() if line.startswith("requests_low:")).split(":")[1])

    with login(node, "batch", "x") as batch, node.client() as other:
        for client, wanted in ((batch, 20), (other, 0)):
            before = low_requests()
            for _ in range(20):
                client.command("GET", "a")
            assert low_requests() - before == wanted
        assert admin.command("ACL", "SETUSER", "batch", "resetpriority") == "OK"
        batch.command("GET", "a")
        before = low_requests()
        for _ in range(20):
            batch.command("GET", "a")
        assert low_requests() == before


def test_migrate_checks_the_key_that_it_moves(node):
    node.command("ACL", "SETUSER", "app", "on", ">pw", "~app:*", "+@all")
    with login(node, "app", "pw") as app:
        for options in ((), ("AUTH", "keys"), ("AUTH", "auth2", "AUTH2", "user", "keys")):
            assert app.command("MIGRATE", "127.0.0.1", 1, "app:1", 0, 5000, *options) == "NOKEY"
            assert error_of(app.command("MIGRATE", "127.0.0.1", 1, "secret", 0, 5000, *options)).startswith("NOPERM")


@in_every_context
def test_sort_patterns_need_access_to_all_keys(node, run):
    node.command("ACL", "SETUSER", "app", "on", ">pw", "~app:*", "+@all")
    with login(node, "app", "pw") as app:
        app.command("RPUSH", "app:ids", 1)
        assert run(app, "SORT", "app:ids", "BY", "nosort") == [b"1"]
        for option in ("BY", "GET"):
            for command in (("SORT_RO", "app:ids"), ("SORT", "app:ids"), ("SORT", "app:ids", "STORE", "app:copy")):
                assert f"{option} option of SORT denied" in error_of(run(app, *command, option, "secret:*"))


def test_revoking_a_channel_closes_its_subscribers(cluster):
    def subscribe(server, user, command, name):
        client = login(server, user, "pw")
        assert client.command(command, name)[2] == 1
        return client

    leader = cluster.leader()
    for user in ("app", "other"):
        assert leader.command("ACL", "SETUSER", user, "on", ">pw", "&news*", "&sport", "+@all") == "OK"
    revoked, kept = [], []
    for server in cluster.servers:
        wait_until("the node knows the users", lambda s=server: b"other" in s.command("ACL", "USERS"))
        revoked += [subscribe(server, "app", command, "news*") for command in ("SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE")]
        kept += [subscribe(server, "app", "SUBSCRIBE", "sport"), subscribe(server, "other", "SUBSCRIBE", "news")]
    assert leader.command("ACL", "SETUSER", "app", "resetchannels", "&sport") == "OK"
    assert all(is_closed(client) for client in revoked)
    assert all(client.command("PING") == [b"pong", b""] for client in kept)


def test_an_unauthenticated_client_that_reads_no_replies_gets_a_small_output_buffer(client, node):
    assert client.command("CONFIG", "SET", "requirepass", PASSWORD) == "OK"
    with node.client() as unauthenticated, pytest.raises(ConnectionError):
        for _ in range(100_000):
            unauthenticated.send(b"GET a\r\n" * 1000)
    assert "exceeds client-output-buffer-limit" in node.log_tail()
