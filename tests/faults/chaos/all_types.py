"""A client of a chaos run that sends random commands of all types, alone, in transactions and in scripts.

Nobody judges its replies. It gives the nodes a chance to diverge, which their checksums and digests would show. Its
keys are not those of workload.py.
"""
import contextlib
import time

from testing.certificates import context_of
from testing.command_generator import Generator
from testing.resp import Client

TIMEOUT_SECONDS = 1.5
BATCHES_PER_CONNECTION = 20
# These scripts depend on randomness, time and the order of iteration.
SCRIPTS = [
    "redis.call('SADD', 'any:set', math.random(1000), math.random(1000)) return redis.call('SPOP', 'any:set')",
    "redis.call('HSET', 'any:hash', math.random(600), redis.call('TIME')[2])"
    " return redis.call('SET', 'any:field', redis.call('HRANDFIELD', 'any:hash'), 'PX', 200)",
    "redis.call('ZADD', 'any:zset', math.exp(math.random()) ^ 1.7, math.random(300))"
    " return redis.call('SET', 'any:member', redis.call('ZSCAN', 'any:zset', 0, 'COUNT', 3)[2][1] or '')",
    "local t = {} for i = 1, 9 do t[{}] = i end for _, i in pairs(t) do redis.call('LPUSH', 'any:list', i) end"
    " return redis.call('LTRIM', 'any:list', 0, 999)",
    "redis.call('XADD', 'any:stream', 'MAXLEN', '~', 500, '*', 'n', math.random(9)) error('after a write')",
]


def batch(generator):
    commands = [generator.command() for _ in range(generator.random.randint(1, 8))]
    commands.append(["EVAL", generator.random.choice(SCRIPTS), 0])
    return [["MULTI"], *commands, ["EXEC"]] if generator.chance(0.2) else commands


def run(seed, ports, stop, certificate):
    """Sends commands to random nodes until stop.is_set(). Without a certificate, it uses no TLS."""
    generator = Generator(seed)
    while not stop.is_set():
        port = generator.random.choice([port for port in ports[:] if port])
        with contextlib.suppress(OSError), Client(port, timeout=TIMEOUT_SECONDS, tls=context_of(certificate)) as client:
            client.command("HELLO", generator.one(2, 3))
            for _ in range(BATCHES_PER_CONNECTION):
                if stop.is_set():
                    return
                client.pipeline(batch(generator))
                time.sleep(0.01)
        time.sleep(0.02)
