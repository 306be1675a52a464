"""PUBLISH between shards, and how shards authenticate each other."""
import contextlib

from testing.resp import RespError, info, ok
from testing.shards import start_uninitialized
from testing.wait import wait_until

PUBLISH_IN_SCRIPT = ("EVAL", "return redis.call('PUBLISH', 'news', ARGV[1])", 0)


def subscribe(stack, server, *command):
    client = stack.enter_context(server.client())
    ok(client.command(*(command or ("SUBSCRIBE", "news"))))
    return client


def read_until(subscriber, last):
    """Returns the texts of the messages before `last`."""
    return [text.decode() for text in iter(lambda: subscriber.read()[-1], last.encode())]


def publish(server, texts):
    with server.client() as client:
        return client.pipeline([("PUBLISH", "news", text) for text in texts])


def numbers(count, prefix=""):
    return [f"{prefix}{number}" for number in range(count)]


def dropped(server):
    with server.client() as client:
        return int(info(client, "runtime")["pubsub_dropped_messages"])


def test_messages_reach_all_shards_once(start_shards):
    shards = start_shards(3, balanced=False, args={"notify-keyspace-events": "KEA"})
    first, second, third = shards.servers
    with contextlib.ExitStack() as stack:
        subscribers = [subscribe(stack, server, "PSUBSCRIBE", "*") for server in (second, third)]
        shard_subscriber = subscribe(stack, first, "SSUBSCRIBE", "news")

        # As in a Redis Cluster, the reply counts only the subscribers of the node itself.
        texts = [*numbers(3000), "", "x" * 1_000_000]
        assert set(publish(first, texts)) == {0}
        with first.client() as client:
            ok(client.command(*PUBLISH_IN_SCRIPT, "script"))
            client.pipeline([("MULTI",), ("SET", "key", 1), ("PUBLISH", "news", "transaction"), ("EXEC",)])
            assert client.command("SPUBLISH", "news", "own shard") == 1
        publish(first, ["end"])
        for subscriber in subscribers:
            assert read_until(subscriber, "end") == [*texts, "script", "transaction"]
        assert shard_subscriber.read()[-1] == b"own shard"
        assert dropped(first) == 0

        # A replay sends nothing, and the numbers of the new process begin anew.
        first.kill()
        first.start()
        ok(shards.leader(0).command(*PUBLISH_IN_SCRIPT, "restarted"))
        for subscriber in subscribers:
            assert read_until(subscriber, "restarted") == []

        assert publish(second, ["back"]) == [1]
        assert read_until(subscribers[1], "back") == []

        # A shard that is down costs a bounded amount of memory, and holds up no other.
        third.kill()
        subscribers[0].close()
        subscriber = subscribe(stack, second, "SUBSCRIBE", "other")
        wait_until("messages are dropped", lambda: publish(first, ["x" * 1_000_000]) and dropped(first) > 0)
        first.command("PUBLISH", "other", "still")
        assert read_until(subscriber, "still") == []


def test_messages_survive_the_loss_of_nodes(start_shards):
    shards = start_shards(1)
    cluster = shards.add_shard(shards.new_cluster(nodes=3))
    sender = shards.leader(0)
    with contextlib.ExitStack() as stack:
        # Each member applies a script, but only one sends its message.
        subscriber = subscribe(stack, sender)
        subscribers = [subscribe(stack, server) for server in cluster.servers]
        ok(cluster.leader().command(*PUBLISH_IN_SCRIPT, "script"))
        assert read_until(subscriber, "script") == []
        for server in cluster.servers:
            with server.client() as client:
                ok(client.command("DBSIZE"))
            publish(server, [f"from {server.id}"])
            assert read_until(subscriber, f"from {server.id}") == []
        for member in subscribers:
            assert {member.read()[-1] for _ in range(4)} == {b"script", b"from 1", b"from 2", b"from 3"}

        def all_get(texts, last, listeners):
            publish(sender, [*texts, last])
            for listener in listeners:
                assert read_until(listener, last) == texts

        all_get(numbers(100), "all", subscribers)

        # The first node passes the messages on. After its pause, it finds a batch that the others have delivered.
        cluster.servers[0].pause()
        all_get(numbers(100, "a"), "paused", subscribers[1:])
        cluster.servers[0].resume()
        all_get([], "resumed", subscribers[1:])
        seen = read_until(subscribers[0], "resumed")
        assert seen == [text for text in [*numbers(100, "a"), "paused"] if text in seen]

        # The last node has no leader.
        cluster.servers[0].kill()
        cluster.servers[1].kill()
        all_get(numbers(100, "b"), "alone", subscribers[2:])


def test_a_client_of_a_follower_keeps_its_order_on_other_shards(start_shards):
    shards = start_shards(1)
    follower = shards.add_shard(shards.new_cluster(nodes=3)).followers()[0]
    texts = numbers(300)
    with contextlib.ExitStack() as stack:
        subscriber = subscribe(stack, shards.leader(0))
        stack.enter_context(follower.client()).pipeline(
            [(*PUBLISH_IN_SCRIPT, text) if int(text) % 3 == 0 else ("PUBLISH", "news", text) for text in texts])
        publish(follower, ["end"])
        assert read_until(subscriber, "end") == texts


def test_shards_need_the_secret_and_tls(start_shards):
    shards = start_shards(2, balanced=False, tls=True, args={"raft.secret": "the-secret-of-all-shards"})
    with contextlib.ExitStack() as stack:
        subscriber = subscribe(stack, shards.leader(1))
        publish(shards.leader(0), ["hello", "end"])
        assert read_until(subscriber, "end") == ["hello"]

    def refusal(args):
        reply = shards.leader(0).command("SHARD", "ADD", *start_uninitialized(shards.new_cluster(args=args).servers))
        assert isinstance(reply, RespError), reply
        return reply

    assert "raft.secret" in refusal({"raft.secret": "the-secret-of-somebody-else"})
    assert "tls.node-names" in refusal({"tls.node-names": "elsewhere.example"})
    assert "TLS" in refusal({"tls-cluster": "no"})
