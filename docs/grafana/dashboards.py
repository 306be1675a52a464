#!/usr/bin/env python3
"""Writes Kiwi's Grafana dashboards, one JSON file beside this script for each entry of DASHBOARDS.

To change a panel, edit its line below and run this script. With --check it writes nothing and fails if a file
differs from its description.

Queries name metrics only: `complete` adds the filter for the cluster and the nodes that the user has chosen. Each
shard of a sharded cluster is a job of its own, so only the dashboard "shards" spans jobs.
"""
import argparse
import json
import pathlib
import re
import sys

FOLDER = pathlib.Path(__file__).resolve().parent
FILTER = 'job="$job",instance=~"$instance"'
SHARDS_FILTER = 'sharded_cluster="$sharded_cluster"'
WINDOW = "[$__rate_interval]"


# --- queries: each returns (legend, PromQL) ---

def complete(query):
    """Adds FILTER to every metric of a query. A query about shards gets SHARDS_FILTER on their metrics instead."""
    prefix, chosen = ("kiwi_shard_", SHARDS_FILTER) if "kiwi_shard_" in query else ("kiwi_", FILTER)
    return re.sub(rf"\b({prefix}\w+)(?:\{{(.*?)\}})?",
                  lambda m: f"{m[1]}{{{chosen}{',' + m[2] if m[2] else ''}}}", query)


def legend(by):
    return " ".join(f"{{{{{label}}}}}" for label in by.split())


def total(metric, by, function="sum"):
    return legend(by), f"{function} by ({', '.join(by.split())}) ({metric})"


def rate(metric, by):
    return total(f"rate({metric}{WINDOW})", by)


def increase(metric, by):
    return total(f"increase({metric}{WINDOW})", by)


def mean(histogram, by):
    """The mean of a histogram of durations."""
    return legend(by), f"{rate(histogram + '_sum', by)[1]} / {rate(histogram + '_count', by)[1]}"


def quantile(share, histogram, by):
    labels = ", ".join(["le", *by.split()])
    return (f"{legend(by)} p{share * 100:g}",
            f"histogram_quantile({share}, sum by ({labels}) (rate({histogram}_bucket{WINDOW})))")


def called(name, query):
    """The same query with another legend."""
    return name, query[1] if isinstance(query, tuple) else query


def per_shard(metric, function="max"):
    return called("shard {{shard}}", total(metric, "shard", function))


def shard_rate(counter):
    """The rate of a counter without the label shard, summed over the nodes of each shard."""
    nodes = rate(counter, "job instance")[1]
    return per_shard(f"{nodes} * on (job, instance) group_left (shard) kiwi_shard_info", "sum")


def lookups(result):
    return f'sum(rate(kiwi_keyspace_lookups_total{{result=~"{result}"}}{WINDOW}))'


# --- panels ---

def graph(title, unit, *queries, about=""):
    return {"kind": "timeseries", "title": title, "unit": unit, "queries": queries, "about": about}


def number(title, unit, query, about=""):
    return {"kind": "stat", "title": title, "unit": unit, "queries": [("", query)], "about": about}


def states(title, names, query, about=""):
    """A band for each series, coloured by its value; names: value → (text, colour)."""
    return {"kind": "state-timeline", "title": title, "unit": "none", "queries": [query], "about": about,
            "names": names}


BREAKER = {0: ("closed", "green"), 1: ("open", "red"), 2: ("half open", "yellow")}
ROLES = {1: ("follower", "blue"), 2: ("candidate", "yellow"), 3: ("leader", "green")}
ROLE = ('sum by (node) (kiwi_raft_role{role="follower"} or 2 * kiwi_raft_role{role=~".*candidate"} '
        'or 3 * kiwi_raft_role{role="leader"})')
SEVERITIES = {0: ("healthy", "green"), 1: ("warning", "blue"), 2: ("degraded", "yellow"), 3: ("unavailable", "red")}
SEVERITY = ('(kiwi_condition{severity="warning"} or 2 * kiwi_condition{severity="degraded"} '
            'or 3 * kiwi_condition{severity="unavailable"})')
# A node without conditions gets one healthy band, so that an empty panel always means missing data.
CONDITIONS = (f'max by (instance, name) ({SEVERITY}) > 0 '
              'or label_replace(max by (instance) (kiwi_condition) == 0, "name", "none", "", "")')
UNCOMMITTED = 'kiwi_raft_log_last_index - kiwi_raft_commit_index'
USER_TIME = rate("kiwi_user_seconds_total", "user")[1]

DASHBOARDS = {
    "runtime": ("Kiwi: runtime", {
        "Requests": [
            graph("Requests", "reqps", rate("kiwi_requests_total", "priority")),
            graph("Response time", "s", quantile(0.5, "kiwi_batch_seconds", "priority"),
                  quantile(0.99, "kiwi_batch_seconds", "priority"),
                  about="From parsing a batch to handing its replies to the socket."),
            graph("Time by stage", "s", mean("kiwi_batch_stage_seconds", "stage"),
                  about="docs/metrics.md explains the stages."),
            graph("Busiest commands", "reqps",
                  ("{{command}}", f"topk(8, sum by (command) (rate(kiwi_commands_total{WINDOW})))")),
            graph("Error replies", "reqps", rate("kiwi_errors_total", "code")),
            graph("Clients", "short", total("kiwi_clients", "instance")),
        ],
        "Users": [
            graph("Share of the time", "percentunit", ("{{user}}", f"{USER_TIME} / scalar(sum({USER_TIME}))"),
                  about="Each user's part of the time that all commands take."),
            graph("Connections by user", "short", total("kiwi_user_connections", "user")),
            graph("Refusals by user", "reqps", rate("kiwi_user_refusals_total", "user"),
                  about="Requests and logins that met a limit, a missing permission or an open circuit."),
            states("Stepped back", {0: ("no", "green"), 1: ("yes", "yellow")}, total("kiwi_user_heavy", "user", "max"),
                   about="A user that takes more than its share of a saturated node waits behind the others."),
            graph("Requests by user", "reqps", rate("kiwi_user_requests_total", "user")),
            graph("Traffic by user", "Bps", rate("kiwi_user_bytes_total", "user direction")),
        ],
        "Thread pools": [
            graph("Threads", "short", total("kiwi_runtime_threads_alive", "instance runtime")),
            graph("Busy threads", "short", total("kiwi_runtime_threads_busy", "instance"),
                  about="Storage workers that run a task."),
            graph("Utilization", "percentunit", total("kiwi_runtime_busy_ratio", "instance runtime", "max"),
                  about="The share of the time in which a pool's threads work. Pools grow and shrink by it."),
            graph("Resizes", "short", called("{{runtime}} grew", increase("kiwi_runtime_growths_total", "runtime")),
                  called("{{runtime}} shrank", increase("kiwi_runtime_shrinks_total", "runtime")),
                  called("{{runtime}} failed growth",
                         increase("kiwi_runtime_failed_growths_total", "runtime"))),
            graph("Processor", "short", rate("kiwi_cpu_seconds_total", "instance mode"),
                  about="Cores in use."),
            graph("Memory", "bytes", total("kiwi_memory_bytes", "instance kind")),
        ],
        "Queues and backpressure": [
            graph("Queued batches", "short", total("kiwi_queue_batches", "priority")),
            graph("Batches taken from the queue", "ops", rate("kiwi_queue_taken_total", "priority")),
            graph("Batches refused by a full queue", "ops", rate("kiwi_queue_refused_total", "priority")),
            graph("Paused clients", "short", total("kiwi_backpressure_clients", "cause"),
                  about="full: the queue is full. unread: the client does not read its replies."),
            graph("Backpressure events", "ops", rate("kiwi_backpressure_events_total", "cause")),
            graph("Requests waiting for queue space", "short", total("kiwi_backpressure_requests", "instance")),
        ],
        "Circuit breakers": [
            states("State", BREAKER, total("kiwi_breaker_state", "instance priority", "max")),
            graph("Failed requests", "reqps", rate("kiwi_breaker_failures_total", "priority kind")),
            graph("Refused requests", "reqps", rate("kiwi_breaker_refused_total", "priority")),
        ],
    }),
    "raft": ("Kiwi: Raft cluster", {
        "Cluster": [
            number("Leader", "none", "max(kiwi_raft_leader)", about="Node id; 0: no leader."),
            number("Term", "none", "max(kiwi_raft_term)"),
            number("Nodes", "none", "count(kiwi_raft_term)", about="Nodes that Prometheus reaches."),
            number("Commits", "ops", f"max(rate(kiwi_raft_commit_index{WINDOW}))"),
            number("Largest lag", "s", "max(kiwi_raft_peer_lag_seconds)"),
            number("Leader changes", "none", "round(max(increase(kiwi_raft_leader_changes_total[$__range])))",
                   about="In the time shown."),
        ],
        "Conditions": [
            states("Health", SEVERITIES, total(SEVERITY, "instance", "max"),
                   about="The most severe condition of each node. A gap means that the node did not answer."),
            states("Conditions", SEVERITIES, ("{{instance}} {{name}}", CONDITIONS),
                   about="docs/guides/conditions.md explains each condition."),
        ],
        "Leadership": [
            states("Roles", ROLES, called("node {{node}}", ROLE)),
            graph("Term", "none", called("node {{node}}", total("kiwi_raft_term", "node", "max"))),
            graph("Elections", "short", called("node {{node}} started", increase("kiwi_raft_elections_total", "node")),
                  called("node {{node}} won", increase("kiwi_raft_elections_won_total", "node"))),
            graph("Votes received", "short",
                  called("node {{node}} {{answer}}", increase("kiwi_raft_votes_received_total", "node answer")),
                  about="Pre-votes count too."),
            graph("Time without a leader", "s",
                  called("node {{node}}", increase("kiwi_raft_leaderless_seconds_sum", "node")),
                  about="From the last contact with the old leader. A period shows when it has ended."),
        ],
        "Replication": [
            graph("Replication lag", "s", called("node {{peer}}", total("kiwi_raft_peer_lag_seconds", "peer", "max")),
                  about="Age of the oldest entry that a follower still lacks."),
            graph("Missing entries", "short",
                  called("node {{peer}}", total("kiwi_raft_peer_lag_entries", "peer", "max"))),
            graph("Replication time", "s",
                  called("node {{peer}} p50", quantile(0.5, "kiwi_raft_peer_replication_seconds", "peer")),
                  called("node {{peer}} p99", quantile(0.99, "kiwi_raft_peer_replication_seconds", "peer")),
                  about="From creating an entry until a follower acknowledges it."),
            graph("Round trip", "s",
                  called("node {{node}} to {{peer}}", total("kiwi_raft_link_rtt_seconds", "node peer", "max"))),
            graph("Traffic between nodes", "Bps", called(
                "node {{node}} to {{peer}}", rate('kiwi_raft_link_bytes_total{direction="out"}', "node peer"))),
            graph("Silence", "s",
                  called("node {{node}} from {{peer}}", total("kiwi_raft_link_silence_seconds", "node peer", "max")),
                  about="Time since a node heard from another one."),
            graph("Dropped messages", "ops",
                  called("node {{node}} to {{peer}}", rate("kiwi_raft_link_dropped_total", "node peer"))),
        ],
        "Commit and apply": [
            graph("Committed entries", "ops", called("node {{node}}", rate("kiwi_raft_commit_index", "node"))),
            graph("Applied entries", "ops", called("node {{node}}", rate("kiwi_raft_applied_index", "node"))),
            graph("Commit time", "s", called("p50", quantile(0.5, "kiwi_raft_commit_seconds", "")),
                  called("p99", quantile(0.99, "kiwi_raft_commit_seconds", "")),
                  about="From creating an entry to its commit, on the leader."),
            graph("Apply time", "s", called("node {{node}}", mean("kiwi_raft_apply_seconds", "node"))),
            graph("Log size", "bytes", called("node {{node}}", total("kiwi_raft_log_bytes", "node"))),
            graph("Uncommitted entries", "short", called("node {{node}}", total(UNCOMMITTED, "node"))),
        ],
    }),
    "storage": ("Kiwi: storage", {
        "Syncs": [
            graph("Syncs", "ops", rate("kiwi_raft_log_syncs_total", "instance")),
            graph("Sync time", "s", quantile(0.5, "kiwi_raft_log_sync_seconds", "instance"),
                  quantile(0.99, "kiwi_raft_log_sync_seconds", "instance"),
                  about="Writing to the Raft log and syncing it. Every write waits for this."),
            graph("Written", "Bps", rate("kiwi_storage_written_bytes_total", "instance")),
        ],
        "Stalls": [
            graph("Current sync", "s", total("kiwi_raft_log_sync_age_seconds", "instance", "max"),
                  about="Time since it started. A disk that hangs shows here first."),
            graph("Waiting writes", "short", total("kiwi_raft_proposals_waiting", "instance"),
                  about="Writes that wait for space in the log, or for earlier writes to be committed."),
            graph("Failed writes and syncs", "ops", rate("kiwi_storage_errors_total", "instance")),
        ],
        "Checkpoints": [
            graph("Entries since the last checkpoint", "short",
                  total("kiwi_raft_applied_index - kiwi_raft_checkpoint_index", "instance"),
                  about="A restart after a crash applies them again."),
            graph("Duration", "s", total("kiwi_checkpoint_seconds", "instance", "max")),
            graph("Size", "bytes", total("kiwi_checkpoint_bytes", "instance")),
            graph("Finished", "short", increase("kiwi_raft_checkpoints_total", "instance")),
            states("Result of the last one", {0: ("ok", "green"), 1: ("failed", "red")},
                   total('kiwi_condition{name="checkpoint-failed"}', "instance", "max")),
        ],
        "Disk": [
            graph("Free space", "percentunit", called(
                "{{instance}} {{folder}}", "min by (instance, folder) (kiwi_disk_free_bytes / kiwi_disk_size_bytes)")),
            graph("Size on disk", "bytes", total("kiwi_storage_disk_bytes", "instance")),
            graph("Buffers and caches", "bytes", total("kiwi_storage_memory_bytes", "instance")),
        ],
        "Tiering": [
            graph("Resident share", "percentunit", called(
                "{{instance}}", 'sum by (instance) (kiwi_tier_bytes{kind="resident"}) / '
                'sum by (instance) (kiwi_memory_bytes{kind="keyspace"})'), about="Empty while tiering is off."),
            graph("Reads of cold values", "ops", rate("kiwi_tier_loads_total", "kind"),
                  about="Writes may wait for a blocking one."),
            graph("Data", "bytes", total("kiwi_tier_bytes", "instance kind")),
        ],
    }),
    "cache": ("Kiwi: cache", {
        "Hits": [
            graph("Hit rate", "percentunit", called("all nodes", f"{lookups('hit')} / {lookups('.*')}")),
            graph("Lookups", "ops", rate("kiwi_keyspace_lookups_total", "result")),
            graph("Keys", "short", total("kiwi_keys", "instance")),
        ],
        "Memory": [
            graph("Data and maxmemory", "bytes", total('kiwi_memory_bytes{kind="keyspace"}', "instance"),
                  called("maxmemory", "max(kiwi_maxmemory_bytes)"), about="A maxmemory of 0 is no limit."),
            graph("Evicted keys", "ops", rate("kiwi_evicted_keys_total", "instance"),
                  about="Counted by the node that has chosen them."),
            graph("Expired keys", "ops", rate("kiwi_expired_keys_total", "instance")),
        ],
    }),
    "shards": ("Kiwi: shards", {
        "Shards": [
            graph("Slots", "none", per_shard("kiwi_shard_slots")),
            graph("Keys", "short", per_shard("kiwi_shard_keys")),
            graph("Size", "bytes", per_shard("kiwi_shard_bytes")),
            graph("Requests", "reqps", shard_rate("kiwi_requests_total")),
            graph("Lowest health score", "none", per_shard("kiwi_shard_health_score", "min"),
                  about="From 0 to 100. SHARD HEALTH names the node and the reason."),
            graph("Failed shards", "none",
                  called("seen from shard {{shard}}", per_shard("kiwi_shard_failed_shards"))),
        ],
        "Migrations": [
            graph("Running", "none", per_shard(total("kiwi_shard_migrations_running", "shard instance")[1]),
                  about="A migration counts on its source and on its target."),
            graph("Decided", "short", increase("kiwi_shard_migrations_total", "result")),
            graph("Sent", "Bps", called("shard {{shard}}", rate("kiwi_shard_migration_bytes_total", "shard"))),
            graph("Last wait", "s", per_shard("kiwi_shard_migration_wait_seconds"),
                  about="Commands for the moving slots wait so long at the handover."),
            graph("Slots being deleted", "none", per_shard("kiwi_shard_garbage_slots")),
        ],
        "Balancer and directory": [
            states("Balancer", {0: ("off", "yellow"), 1: ("on", "green")},
                   called("balancer", 'max(kiwi_shard_balancer_enabled{shard="1"})')),
            graph("Actions", "short", increase("kiwi_shard_balancer_actions_total", "action result")),
            graph("Silence of shard 1", "s", per_shard("kiwi_shard_directory_silence_seconds"),
                  about="Each node reports to the leader of shard 1 once a second."),
        ],
    }),
}


# --- Grafana's JSON ---

SOURCE = {"type": "prometheus", "uid": "${datasource}"}
COLUMNS = 24
SIZES = {"timeseries": (8, 7), "state-timeline": (8, 7), "stat": (4, 4)}  # width and height


def field_config(panel):
    defaults = {"unit": panel["unit"]}
    if panel["kind"] == "timeseries":
        defaults |= {"min": 0, "custom": {"fillOpacity": 10, "showPoints": "never"}}
    if "names" in panel:
        defaults |= {"color": {"mode": "thresholds"}, "custom": {"fillOpacity": 80}, "mappings": [{
            "type": "value", "options": {str(value): {"text": text, "color": colour, "index": index}
                                         for index, (value, (text, colour)) in enumerate(panel["names"].items())}}]}
    return {"defaults": defaults, "overrides": []}


def panel_json(panel, place):
    options = {"timeseries": {"legend": {"displayMode": "list", "placement": "bottom", "showLegend": True},
                              "tooltip": {"mode": "multi", "sort": "desc"}},
               "state-timeline": {"showValue": "never", "mergeValues": True, "rowHeight": 0.9,
                                  "legend": {"displayMode": "list", "placement": "bottom", "showLegend": True}},
               "stat": {"graphMode": "none", "colorMode": "none", "reduceOptions": {"calcs": ["lastNotNull"]}}}
    return {
        "type": panel["kind"], "title": panel["title"], "description": panel["about"], "gridPos": place,
        "datasource": SOURCE, "fieldConfig": field_config(panel), "options": options[panel["kind"]],
        "targets": [{"refId": chr(ord("A") + i), "datasource": SOURCE, "expr": complete(query), "legendFormat": name}
                    for i, (name, query) in enumerate(panel["queries"])],
    }


def layout(rows):
    """The panels in lines of 24 columns, below a heading for each row."""
    panels, y = [], 0
    for title, row in rows.items():
        panels.append({"type": "row", "title": title, "collapsed": False, "panels": [],
                       "gridPos": {"x": 0, "y": y, "w": COLUMNS, "h": 1}})
        x, y = 0, y + 1
        for panel in row:
            width, height = SIZES[panel["kind"]]
            if x + width > COLUMNS:
                x, y = 0, y + height
            panels.append(panel_json(panel, {"x": x, "y": y, "w": width, "h": height}))
            x += width
        y += height
    return [{"id": i} | panel for i, panel in enumerate(panels, 1)]


def variable(name, label, **more):
    return {"name": name, "label": label, "type": "query", "datasource": SOURCE, "refresh": 2, "sort": 1} | more


def choices(name):
    """The variables by which the user chooses what a dashboard shows."""
    if name == "shards":
        return [variable("sharded_cluster", "Sharded cluster", query="label_values(kiwi_shard_info, sharded_cluster)")]
    return [variable("job", "Cluster", query="label_values(kiwi_info, job)"),
            variable("instance", "Node", query='label_values(kiwi_info{job="$job"}, instance)', multi=True,
                     includeAll=True, allValue=".*", current={"text": "All", "value": "$__all"})]


def dashboard_json(name, title, rows):
    return {
        "uid": f"kiwi-{name}", "title": title, "tags": ["kiwi"], "schemaVersion": 38, "editable": True,
        "time": {"from": "now-1h", "to": "now"}, "refresh": "30s", "graphTooltip": 1,
        "links": [{"type": "dashboards", "title": "Kiwi", "tags": ["kiwi"], "icon": "external link", "tooltip": "",
                   "asDropdown": False, "targetBlank": False, "includeVars": True, "keepTime": True}],
        "templating": {"list": [
            {"name": "datasource", "label": "Data source", "type": "datasource", "query": "prometheus"},
            *choices(name),
        ]},
        "panels": layout(rows),
    }


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--check", action="store_true", help="write nothing; fail if a file is out of date")
    check = parser.parse_args().check
    stale = []
    for name, (title, rows) in DASHBOARDS.items():
        path = FOLDER / f"{name}.json"
        text = json.dumps(dashboard_json(name, title, rows), indent=2) + "\n"
        if check:
            if not path.exists() or path.read_text() != text:
                stale.append(path.name)
        else:
            path.write_text(text)
    if stale:
        print(f"{', '.join(stale)}: run docs/grafana/dashboards.py")
    return 1 if stale else 0


if __name__ == "__main__":
    sys.exit(main())
