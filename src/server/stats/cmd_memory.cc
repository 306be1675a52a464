// MEMORY: what a key takes, what the server takes, and the allocator's part in it.
#include <limits>
#include <string>

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/diagnostics_view.h"
#include "commands/core/info_writer.h"
#include "commands/core/server_view.h"
#include "commands/core/spec.h"
#include "server/stats/info_sections.h"

namespace kiwi::commands {
namespace {

// The size of a value is kept with it, so that SAMPLES need not estimate anything.
void Usage(Context& ctx) {
  for (size_t i = 3; i < ctx.args.size(); ++i) {
    int64_t samples = 0;
    if (!EqualsIgnoreCase(ctx.args[i], "samples") || i + 1 == ctx.args.size()) {
      return ctx.reply.Error(kSyntaxError);
    }
    if (!IntArg(ctx, ctx.args[++i], &samples)) return;
    if (samples < 0) return ctx.reply.Error(kSyntaxError);
  }
  const keyspace::Object* object = ctx.db.FindNoTouch(ctx.args[2]);
  if (object == nullptr) return ctx.reply.Null();
  ctx.reply.Integer(static_cast<int64_t>(object->memory_bytes()));
}

// A map of stats whose size is known only at its end.
class StatMap {
 public:
  void Integer(std::string_view name, uint64_t value) { Add(name, static_cast<int64_t>(value)); }
  void Signed(std::string_view name, int64_t value) { Add(name, value); }
  void Double(std::string_view name, double value) { Add(name, value); }

  void Write(protocol::ReplyWriter& reply) const {
    reply.Map(stats_.size());
    for (const NamedStat& stat : stats_) {
      reply.Bulk(stat.name);
      if (const auto* integer = std::get_if<int64_t>(&stat.value)) {
        reply.Integer(*integer);
      } else {
        reply.Double(std::get<double>(stat.value));
      }
    }
  }

 private:
  template <typename T>
  void Add(std::string_view name, T value) {
    stats_.push_back({std::string(name), value});
  }

  std::vector<NamedStat> stats_;
};

int64_t SignedDifference(uint64_t a, uint64_t b) {
  return static_cast<int64_t>(a) - static_cast<int64_t>(b);
}

void Stats(Context& ctx) {
  InfoStats stats;
  ctx.server->diagnostics->CollectInfo(kNeedBasics | kNeedDatabases, &stats);
  const MemoryStats& memory = stats.memory;
  uint64_t keys = 0;
  for (const DbStats& db : stats.databases) keys += db.keys;
  const uint64_t overhead = memory.used > memory.dataset ? memory.used - memory.dataset : 0;
  const uint64_t above_startup =
      memory.used > memory.at_startup ? memory.used - memory.at_startup : 0;

  StatMap map;
  map.Integer("peak.allocated", memory.peak);
  map.Integer("total.allocated", memory.used);
  map.Integer("startup.allocated", memory.at_startup);
  map.Integer("replication.backlog", 0);
  map.Integer("clients.slaves", 0);
  map.Integer("clients.normal", memory.clients);
  map.Integer("cluster.links", 0);
  map.Integer("aof.buffer", 0);
  map.Integer("lua.caches", 0);
  map.Integer("functions.caches", 0);
  map.Integer("raft.log", memory.raft_log);
  map.Integer("backends", memory.backends);
  map.Integer("overhead.total", overhead);
  map.Integer("keys.count", keys);
  map.Integer("keys.bytes-per-key", keys == 0 ? 0 : memory.dataset / keys);
  map.Integer("dataset.bytes", memory.dataset);
  map.Double("dataset.percentage", 100 * Ratio(memory.dataset, above_startup));
  map.Double("peak.percentage", 100 * Ratio(memory.used, memory.peak));
  map.Integer("allocator.allocated", memory.allocator_allocated);
  map.Integer("allocator.active", memory.allocator_active);
  map.Integer("allocator.resident", memory.allocator_resident);
  map.Double("allocator-fragmentation.ratio",
             Ratio(memory.allocator_active, memory.allocator_allocated));
  map.Signed("allocator-fragmentation.bytes",
             SignedDifference(memory.allocator_active, memory.allocator_allocated));
  map.Double("allocator-rss.ratio", Ratio(memory.allocator_resident, memory.allocator_active));
  map.Signed("allocator-rss.bytes",
             SignedDifference(memory.allocator_resident, memory.allocator_active));
  map.Double("rss-overhead.ratio", Ratio(memory.resident, memory.allocator_resident));
  map.Signed("rss-overhead.bytes", SignedDifference(memory.resident, memory.allocator_resident));
  map.Double("fragmentation", Ratio(memory.resident, memory.used));
  map.Signed("fragmentation.bytes", SignedDifference(memory.resident, memory.used));
  map.Write(ctx.reply);
}

void MemoryDoctor(Context& ctx) {
  constexpr uint64_t kTooLittle = 5 << 20;
  constexpr double kMuch = 1.4;
  constexpr uint64_t kManyBytes = 10 << 20;
  InfoStats stats;
  ctx.server->diagnostics->CollectInfo(kNeedBasics, &stats);
  const MemoryStats& memory = stats.memory;
  if (memory.used < kTooLittle) {
    return ctx.reply.Verbatim(
        "The server holds too little data for a diagnosis: " + HumanBytes(memory.used) + ".\n");
  }
  std::string text;
  if (Ratio(memory.peak, memory.used) > 1.5) {
    text += "* The peak was " + HumanBytes(memory.peak) + ", now it is " + HumanBytes(memory.used) +
            ": the allocator may keep what was freed. MEMORY PURGE asks it to give it back.\n";
  }
  if (Ratio(memory.allocator_active, memory.allocator_allocated) > kMuch &&
      SignedDifference(memory.allocator_active, memory.allocator_allocated) >
          static_cast<int64_t>(kManyBytes)) {
    text += "* Fragmentation inside the allocator is high: " + HumanBytes(memory.allocator_active) +
            " in pages for " + HumanBytes(memory.allocator_allocated) + " of data.\n";
  }
  if (Ratio(memory.resident, memory.allocator_resident) > kMuch) {
    text += "* Much of the process's memory is outside of the allocator: " +
            HumanBytes(memory.resident - memory.allocator_resident) + ".\n";
  }
  if (memory.maxmemory != 0 && memory.used > memory.maxmemory / 10 * 9) {
    text += "* Over 90 % of maxmemory is in use: writes will be refused soon.\n";
  }
  ctx.reply.Verbatim(text.empty() ? "Nothing is wrong with the memory of this server.\n" : text);
}

void MallocStats(Context& ctx) {
  const std::string report = ctx.server->diagnostics->AllocatorReport();
  ctx.reply.Verbatim(report.empty() ? "The allocator has no report.\n" : report);
}

void Purge(Context& ctx) {
  ctx.server->diagnostics->PurgeAllocator();
  ctx.reply.Ok();
}

constexpr std::string_view kMemoryTips =
    "nondeterministic_output request_policy:all_shards response_policy:special";

constexpr CommandSpec kMemorySubcommands[] = {
    Spec("doctor", MemoryDoctor, 2, 0, kNoKeys,
         {"", "4.0.0", "O(1)", "Says in words what is wrong with the server's memory."},
         {.tips = kMemoryTips}),
    Help("4.0.0"),
    Spec("malloc-stats", MallocStats, 2, kLoading, kNoKeys,
         {"", "4.0.0", "Depends on how much memory is allocated, could be slow",
          "Answers the allocator's own report."},
         {.tips = kMemoryTips}),
    Spec("purge", Purge, 2, kLoading, kNoKeys,
         {"", "4.0.0", "Depends on how much memory is allocated, could be slow",
          "Asks the allocator to give back what is free."},
         {.tips = "request_policy:all_shards response_policy:all_succeeded"}),
    Spec("stats", Stats, 2, 0, kNoKeys,
         {"", "4.0.0", "O(1)", "Answers the memory figures of the server."}, {.tips = kMemoryTips}),
    Spec("usage", Usage, -3, kReadOnly, SubcommandKey(kKeyRO),
         {"key [SAMPLES count]", "4.0.0", "O(1)",
          "Answers the bytes that a key takes with its value."},
         {.cost = NoCost}),
};

constexpr CommandSpec kMemoryCommands[] = {
    Container("memory", kMemorySubcommands, "4.0.0", "Shows what takes memory."),
};

}  // namespace

Family MemoryCommands() { return {Group::kServer, kMemoryCommands}; }

}  // namespace kiwi::commands
