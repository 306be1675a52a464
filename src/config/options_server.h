// The sections about clients and operation.
#pragma once

#include "config/option.h"

namespace kiwi::config {

inline constexpr OptionSpec kNetworkOptions[] = {
    // [network]
    Of(OptionType::kWords, "bind", "127.0.0.1 -::1", kMutable,
       "Addresses or host names to listen on. With a leading -, one that this machine lacks is "
       "skipped. * means all addresses."),
    Int("port", "6379", 0, 65535, kMutable, "TCP port for clients; 0: no TCP."),
    Text("cluster-announce-ip", "", 0,
         "Host at which clients reach this node; empty: cluster-announce-hostname, or else "
         "raft.announce-host."),
    Text("cluster-announce-hostname", "", 0, "Host name at which clients reach this node."),
    Enum("cluster-preferred-endpoint-type", "ip", "ip|hostname", 0,
         "The address that clients get if this node announces both."),
    Int("cluster-announce-port", "0", 0, 65535, 0,
        "Port at which clients reach this node; 0: port."),
    Int("cluster-announce-tls-port", "0", 0, 65535, 0,
        "Port at which clients with TLS reach this node; 0: tls-port."),
    Text("cluster-announce-client-ipv4", "", 0, "Overrides cluster-announce-ip."),
    Text("cluster-announce-client-ipv6", "", 0,
         "Overrides cluster-announce-ip, unless cluster-announce-client-ipv4 is set."),
    Int("cluster-announce-client-port", "0", 0, 65535, 0, "Overrides cluster-announce-port."),
    Int("cluster-announce-client-tls-port", "0", 0, 65535, 0,
        "Overrides cluster-announce-tls-port."),
    Text("availability-zone", "", kMutable,
         "Zone that INFO and HELLO report, for clients that prefer to read from a node in their "
         "own zone."),
    Int("sentinel-port", "0", 0, 65535, kOwn,
        "TCP port that acts as a Redis Sentinel and serves no data, usually 26379; 0: none. It "
        "must "
        "have the same distance from the announced client port on all nodes."),
    Int("sentinel-tls-port", "0", 0, 65535, kOwn,
        "TCP port that acts as a Redis Sentinel for clients that use TLS; 0: none. It must have "
        "the same distance from the announced TLS port on all nodes."),
    Text("sentinel-password", "", kOwn | kSecret,
         "Password of the Sentinel port, at most 1024 bytes; empty: none. The passwords and users "
         "of the data do not apply there."),
    Text("sentinel-master-name", "mymaster", kOwn,
         "Name of this cluster for clients in Sentinel mode."),
    Text("unixsocket", "", 0, "Path of a unix socket to listen on; empty: none."),
    {.name = "unixsocketperm",
     .type = OptionType::kOctal,
     .fallback = "0",
     .flags = 0,
     .min = 0,
     .max = 0777,
     .doc = "File mode of the unix socket, octal; 0: only the server's user may connect."},
    Text("unixsocketgroup", "", 0, "Group that owns the unix socket; empty: that of the process."),
    Int("tcp-backlog", "511", 0, kIntMax, 0,
        "Maximum number of connections waiting to be accepted. The kernel limits it to somaxconn."),
    Int("tcp-keepalive", "300", 0, kIntMax, kMutable,
        "Seconds between TCP keepalive probes; 0: none."),
    Int("timeout", "0", 0, kIntMax, kMutable,
        "Close clients that are idle for this many seconds; 0: never."),
    Int("maxclients", "10000", 1, kIntMax, kMutable,
        "Maximum number of connected clients. Further ones get an error and are closed. Reduced at "
        "start if 'ulimit -n' does not allow so many."),
    Bool("protected-mode", "yes", kMutable,
         "While no password is set, accept only clients on this machine."),
    Text("requirepass", "", kMutable | kSecret | kShown,
         "Password of the user \"default\", whom clients are unless AUTH or HELLO names another; "
         "empty: none. Equal on all nodes."),
    Of(OptionType::kLines, "user", "", kSecret,
       "An ACL user, as \"alice on >password ~cached:* +@read\". One line for each. Equal on all "
       "nodes."),
    Text(
        "aclfile", "", 0,
        "File with ACL users, for ACL LOAD and ACL SAVE; instead of the lines above. Empty: none."),
    Enum("acl-pubsub-default", "resetchannels", "allchannels|resetchannels", kMutable,
         "Channels that a new ACL user may use."),
    Int("acllog-max-len", "128", 0, kNoLimit, kMutable, "Maximum number of entries in ACL LOG."),
    Enum("enable-debug-command", "no", "no|yes|local", 0,
         "Who may use DEBUG, which can stall the server. no: nobody; yes: every client; local: "
         "clients on this machine."),
    Of(OptionType::kLines, "rename-command", "", kSecret,
       "A command and the name under which clients of this node and their scripts call it, as in "
       "'CONFIG b840fc02'; the name \"\" disables the command. One line for each."),
    Bytes("proto-max-bulk-len", "512mb", kMiB, 1024 * kMiB, kMutable,
          "Maximum length of a command's argument and of a string value. Equal on all nodes."),
    Of(OptionType::kBytesOrPercent, "maxmemory-clients", "0", kMutable,
       "Close the largest clients while all clients together hold more memory than this size or "
       "percentage of maxmemory; 0: no limit. Replicas and clients with CLIENT NO-EVICT are "
       "exempt."),
    Bytes("client-query-buffer-limit", "1gb", kMiB, kNoLimit, kMutable,
          "Close a client whose incomplete request and commands queued for EXEC exceed this size. "
          "It also limits how much is read ahead from a client that does not read its replies."),
    Of(OptionType::kOutputLimits, "client-output-buffer-limit",
       "normal 0 0 0 slave 256mb 64mb 60 pubsub 32mb 8mb 60", kMutable,
       "Close clients with too many unsent replies. For each class (normal, replica, pubsub): hard "
       "limit, soft limit, and seconds allowed above the soft limit; 0: no limit."),
    Int("min-replicas-to-write", "0", 0, kIntMax, kMutable,
        "Refuse writes (-NOREPLICAS) while fewer other nodes than this are connected; 0: never. In "
        "any case, a write is acknowledged only once a majority has it.",
        "min-slaves-to-write"),
    Bytes(
        "repl-backlog-size", "1mb", 1, kNoLimit, kMutable,
        "Keep so much of what clients that replicate from this node have received, for those whose "
        "connection breaks; at least 16 KB. One that has missed more gets all data again."),
    Int("repl-backlog-ttl", "3600", 0, kNoLimit, kMutable,
        "Free this memory when no client has replicated from this node for so many seconds; 0: "
        "never. "
        "It is freed earlier if all of them have missed more than it holds."),
    Int("repl-ping-replica-period", "10", 1, kIntMax, kMutable,
        "Send PING to clients that replicate from this node after so many seconds without a "
        "change.",
        "repl-ping-slave-period"),
    Int("tracking-table-max-keys", "1000000", 0, kNoLimit, kMutable,
        "Maximum number of keys that the server remembers for CLIENT TRACKING; 0: no limit. "
        "Clients "
        "are told that a key has changed when it is forgotten."),
    Bool("read-only", "no", kOwn | kMutable,
         "Refuse writes from clients of this node (-READONLY). Writes through other nodes are "
         "still replicated to it."),
    Enum("unknown-outcome", "close", "close|error", kOwn | kMutable,
         "What a client sees if this node cannot find out whether its write took effect. close: "
         "the connection is closed, as by a crashed Redis; error: the reply is -UNKNOWN."),
    Bytes("reply-backlog-bytes", "1mb", 1024, kNoLimit, kOwn | kMutable,
          "Stop executing commands of a connection while it has more unsent replies than this."),
    Bytes("read-chunk-bytes", "64kb", 4096, 64 * kMiB, kOwn,
          "Maximum size of one read from a socket."),
};

inline constexpr OptionSpec kLogOptions[] = {
    // [log]
    Enum("loglevel", "notice", "trace|debug|verbose|info|notice|warn|warning|error|nothing",
         kMutable, "Least important level that is logged."),
    Of(OptionType::kWords, "levels", "", kOwn | kMutable,
       "Levels of single modules, which are the folders of src/, as in \"raft=debug net=error\". "
       "The "
       "others have loglevel."),
    Enum("format", "text", "text|json", kOwn | kMutable,
         "Format of log lines. json: one object a line, with time, level, module, event and "
         "fields."),
    Text("logfile", "", 0, "Log file, to which lines are appended; empty: standard error."),
    Text("audit-file", "", kOwn,
         "File of the audit log, which records logins, denials and chosen commands as JSON lines; "
         "empty: none."),
    {.name = "audit-categories",
     .type = OptionType::kEnumSet,
     .fallback = "admin dangerous",
     .flags = kOwn,
     .choices =
         "none|all|admin|dangerous|read|write|keyspace|string|list|set|sortedset|hash|bitmap|"
         "hyperloglog|geo|stream|pubsub|fast|slow|blocking|connection|transaction|scripting",
     .doc = "ACL categories whose commands the audit log records."},
    Bool("audit-keys", "yes", kOwn,
         "Name keys and channels in the audit log. Turn it off if these names are secrets."),
    Bytes("audit-queue-bytes", "16mb", 64 * kKiB, 1024 * kMiB, kOwn,
          "Memory for audit lines that wait for a slow or full disk. Further lines are lost and "
          "counted."),
    Int("slowlog-log-slower-than", "10000", -1, kNoLimit, kMutable,
        "Record commands in the slow log that run longer than this many microseconds; 0: all; -1: "
        "none.",
        "commandlog-execution-slower-than"),
    Int("slowlog-max-len", "128", 0, kNoLimit, kMutable,
        "Maximum number of entries in the slow log.", "commandlog-slow-execution-max-len"),
    Int("commandlog-request-larger-than", "1048576", -1, kNoLimit, kMutable,
        "Record requests of at least this many bytes in COMMANDLOG; 0: all; -1: none."),
    Int("commandlog-large-request-max-len", "128", 0, kNoLimit, kMutable,
        "Maximum number of large requests in COMMANDLOG."),
    Int("commandlog-reply-larger-than", "1048576", -1, kNoLimit, kMutable,
        "Record commands with replies of at least this many bytes in COMMANDLOG; 0: all; -1: "
        "none."),
    Int("commandlog-large-reply-max-len", "128", 0, kNoLimit, kMutable,
        "Maximum number of commands with large replies in COMMANDLOG."),
    Int("latency-monitor-threshold", "0", 0, kNoLimit, kMutable,
        "Record events in the latency monitor that take at least this many milliseconds; 0: off."),
};

inline constexpr OptionSpec kMetricsOptions[] = {
    // [metrics]
    Bool("cluster-slot-stats-enabled", "no", kMutable,
         "Count the processor time and the network bytes of each slot, for CLUSTER SLOT-STATS."),
    Bool("latency-tracking", "yes", kMutable, "Keep a latency histogram of every command."),
    Of(OptionType::kPercentiles, "latency-tracking-info-percentiles", "50 99 99.9", kMutable,
       "Percentiles that INFO latencystats shows."),
    Text("bind", "127.0.0.1", kOwn,
         "IPv4 or IPv6 address of the HTTP endpoint. An address that other machines can reach "
         "needs a "
         "password or a token."),
    Int("port", "0", 0, 65535, kOwn,
        "TCP port of the HTTP endpoint for /metrics (Prometheus), /health, /livez and /readyz; 0: "
        "no endpoint."),
    Enum("tls", "no", "no|yes|mutual", kOwn,
         "yes: the endpoint speaks HTTPS, with tls-cert-file. mutual: its clients must also show a "
         "certificate."),
    Text("user", "kiwi", kOwn | kMutable,
         "User name for the password below (HTTP basic authentication)."),
    Of(OptionType::kWords, "password", "", kOwn | kMutable | kSecret,
       "Password of that user, or several while you change it; empty: none. CONFIG GET never shows "
       "it."),
    Of(OptionType::kWords, "token", "", kOwn | kMutable | kSecret,
       "Bearer token that is accepted instead of the password, or several; empty: none. A browser "
       "gives it as the password. CONFIG GET never shows it."),
    Int("rate-limit", "50", 0, 100000, kOwn | kMutable,
        "Maximum number of requests per second to the endpoint. Further ones are answered 429. 0: "
        "no limit."),
    Bool("stages", "yes", kOwn | kMutable,
         "Measure the stages of one batch in sixteen: parse, queue, propose, fsync, commit, apply, "
         "reply."),
    Int("interval-ms", "1000", 100, 3600000, kOwn | kMutable,
        "Milliseconds between two samples of the history (INFO history, RAFT.STATUS HISTORY)."),
    Int("retention-seconds", "300", 1, 86400, kOwn | kMutable,
        "Length of the history in seconds; it holds at most 10000 samples."),
};

inline constexpr OptionSpec kTracingOptions[] = {
    // [tracing]
    Text("endpoint", "", kOwn,
         "URL of an OpenTelemetry collector for OTLP/HTTP, such as http://127.0.0.1:4318. The path "
         "is /v1/traces unless the URL has one. Empty: the node makes no spans."),
    Text("headers", "", kOwn | kSecret,
         "HTTP headers for the collector, as in OTEL_EXPORTER_OTLP_HEADERS: name=value,name=value. "
         "CONFIG GET never shows them."),
    Text("ca-cert-file", "", kOwn,
         "Authorities that may sign the certificate of an https collector; empty: the system's."),
    Text("service-name", "kiwi", kOwn,
         "The attribute service.name of the spans. Give each cluster a name of its own."),
    Int("sample-one-in", "1000", 0, kIntMax, kOwn | kMutable,
        "Export one in this many requests or pipelines, chosen at random. 0: only those that "
        "clients ask for with CLIENT TRACE."),
};

inline constexpr OptionSpec kFaultOptions[] = {
    // [fault]
    Bool("enabled", "no", kOwn, "Accept FAULT commands. Never enable this in production."),
    Enum("file-layer", "auto", "auto|yes|no", kOwn,
         "Let the storage backends use a file layer that can inject faults. When the process is "
         "killed, unsynced data are then lost, as in a power cut. auto: if fault.enabled is yes. "
         "yes needs fault.enabled, too."),
    Text("boot-id", "", kOwn,
         "Replaces the machine's boot id, to simulate a reboot in tests. Needs fault.enabled. "
         "Empty: the real boot id."),
    Bool("poison", "no", kOwn,
         "Hang or crash while applying a write that has the argument poison:hang, poison:spin, "
         "poison:segfault, poison:stack-overflow, poison:failed-check, poison:bad-alloc or "
         "poison:kill. Needs fault.enabled."),
    Int("probability-percent", "100", 1, 100, kOwn,
        "Percentage of messages affected by a delay, drop, duplicate or reorder fault if "
        "FAULT.INJECT names no probability. The options below are defaults for its amount."),
    Int("delay-ms", "10", 1, 600000, kOwn,
        "Milliseconds by which a delay fault delays each message."),
    Int("reorder-ms", "10", 1, 600000, kOwn,
        "Maximum milliseconds by which a reorder fault delays a message."),
    Int("pause-ms", "1000", 1, 60000, kOwn,
        "Milliseconds for which a pause fault stops the process."),
    Int("slow-disk-ms", "100", 0, 60000, kOwn,
        "Milliseconds by which a slow-disk fault delays each sync."),
    Bytes("disk-full-bytes", "4096", 0, int64_t{1} << 50, kOwn,
          "Free space that a disk-full fault leaves."),
    Int("clock-skew-ms", "1000", -31536000000, 31536000000, kOwn,
        "Milliseconds by which a clock-skew fault moves the wall clock."),
    Int("clock-drift-percent", "5", -90, 900, kOwn,
        "Percentage by which a clock-drift fault speeds up the clock."),
};

}  // namespace kiwi::config
