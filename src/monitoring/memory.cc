// The MEMORY command, and the memory statistics of the process.

#include "keyspace/memory.h"

#include <algorithm>
#include <string>
#include <utility>

#include "base/memory_account.h"
#include "base/memory_usage.h"
#include "base/process.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/server_view.h"
#include "commands/core/spec.h"
#include "commands/scripting/lua/interpreter.h"
#include "keyspace/types/json_value.h"
#include "keyspace/types/stream_value.h"
#include "keyspace/types/string_value.h"
#include "monitoring/services.h"

namespace kiwi::monitoring {
namespace {

void AddAccountStats(memory::Account& account, const metrics::Rows& rows) {
  rows.Gauge("mem_account_capacity",
             {"kiwi_memory_account_capacity_bytes", "Memory that all reservations may take now."},
             account.Capacity());
  for (size_t i = 0; i < memory::kUseNames.size(); ++i) {
    const auto use = static_cast<memory::Use>(i);
    const std::string prefix = "mem_" + std::string(memory::kUseNames[i]) + "_";
    const metrics::Rows of_use = rows.With("kind", memory::kUseNames[i], prefix);
    of_use.Gauge("reserved",
                 {"kiwi_memory_reserved_bytes", "Memory reserved outside the keyspace."},
                 account.reserved(use));
    of_use.Counter("refusals", {"kiwi_memory_refusals_total", "Reservations that did not fit."},
                   account.refusals(use));
  }
}

}  // namespace

uint64_t MemoryMonitor::RecordPeak(uint64_t used_bytes) {
  uint64_t peak = peak_bytes_.load();
  while (used_bytes > peak && !peak_bytes_.compare_exchange_weak(peak, used_bytes)) {
  }
  return std::max(peak, used_bytes);
}

void MemoryMonitor::AddStats(metrics::Report& out) {
  const metrics::Rows rows(out, metrics::kInfoMemory | metrics::kPageRuntime);
  if (!rows) return;
  const memory::AllocatorStats allocator = memory::ReadAllocator();
  const uint64_t used = allocator.allocated;
  const uint64_t resident = memory::ResidentBytes();
  const uint64_t private_bytes = memory::PrivateBytes();
  const uint64_t dataset = keyspace_.memory_bytes();
  const uint64_t resident_dataset = keyspace_.resident_bytes();
  rows.Gauges({"kiwi_memory_bytes",
               "Memory allocated by the program, resident in RAM, private (resident without the "
               "program's code), and used by the keyspace."},
              [&](metrics::Samples& samples) {
                samples.Add({{"kind", "allocated"}}, used);
                samples.Add({{"kind", "resident"}}, resident);
                samples.Add({{"kind", "private"}}, private_bytes);
                samples.Add({{"kind", "keyspace"}}, dataset);
              });
  rows.Gauges(
      {"kiwi_memory_limit_bytes",
       "Memory that the process may use: the machine's, or the limit of its container or service."},
      [](metrics::Samples& samples) { samples.Add({}, memory::LimitBytes()); });
  AddAccountStats(memory::Account::OfProcess(), rows);
  if (!rows.in_info()) return;

  const uint64_t peak = RecordPeak(used);
  const uint64_t overhead = used - std::min(used, resident_dataset);
  uint64_t unset = 0;
  startup_bytes_.compare_exchange_strong(unset, overhead);
  const uint64_t startup = startup_bytes_.load();
  rows.Bytes("used_memory", used);
  rows.Bytes("used_memory_rss", resident);
  rows.Bytes("used_memory_private", private_bytes);
  rows.Bytes("used_memory_peak", peak);
  rows.Field("used_memory_peak_perc", metrics::Value::Percent(used, peak));
  rows.Field("used_memory_overhead", overhead);
  rows.Field("used_memory_startup", startup);
  rows.Field("used_memory_dataset", dataset);
  rows.Field("used_memory_dataset_perc",
             metrics::Value::Percent(resident_dataset, used > startup ? used - startup : used));
  rows.Field("allocator_allocated", used);
  rows.Field("allocator_active", allocator.active);
  rows.Field("allocator_resident", allocator.resident);
  rows.Bytes("total_system_memory", memory::PhysicalBytes());
  const uint64_t lua = lua::InterpreterBytes();
  rows.Bytes("used_memory_lua", lua);
  rows.Bytes("used_memory_vm_total", lua);
  rows.Field("used_memory_vm_eval", lua);
  const auto compare = [&rows](const std::string& name, uint64_t outer, uint64_t inner) {
    rows.Field(name + "_ratio", metrics::Ratio(outer, inner));
    rows.Field(name + "_bytes", static_cast<int64_t>(outer) - static_cast<int64_t>(inner));
  };
  compare("allocator_frag", allocator.active, used);
  compare("allocator_rss", allocator.resident, allocator.active);
  compare("rss_overhead", resident, allocator.resident);
  compare("mem_fragmentation", resident, used);
  rows.Field("mem_allocator", allocator.name);
  rows.Zeros({"used_memory_vm_functions", "used_memory_scripts_eval", "used_memory_functions",
              "mem_not_counted_for_evict", "mem_cluster_links", "mem_aof_buffer"});
}

}  // namespace kiwi::monitoring

// --- MEMORY ---

namespace kiwi::commands {
namespace {

// Returns a size that all nodes agree on, which memory_bytes() is not: it depends on the history
// of the value's allocations. As in Redis, the first `samples` elements stand for all.
uint64_t EstimateBytes(const keyspace::Object& object, uint64_t samples, Budget* budget) {
  constexpr uint64_t kKeyOverhead = 40;
  constexpr uint64_t kElementOverhead = 8;
  uint64_t count = 1;
  uint64_t sampled_bytes = 0;
  if (object.type() == keyspace::Type::kString) {
    sampled_bytes = keyspace::StringLength(object);
  } else if (object.type() == keyspace::Type::kJson) {
    sampled_bytes = keyspace::JsonOf(object).packed().size();
  } else if (object.type() == keyspace::Type::kStream) {
    const keyspace::Stream& stream = keyspace::StreamOf(object);
    count = stream.size();
    stream.ForEach({.from = {}, .limit = samples}, [&](const keyspace::StreamEntry& entry) {
      entry.ForEach([&](auto field, auto value) { sampled_bytes += field.size() + value.size(); });
    });
  } else {
    const keyspace::ElementCursor cursor = keyspace::WalkElements(object, {.end = samples});
    count = cursor.size;
    cursor.for_each([&](const keyspace::Element& element) {
      sampled_bytes += element.text.size() + element.value.size();
    });
  }
  const uint64_t sampled = std::clamp<uint64_t>(count, 1, samples);
  Spend(budget, {.work = static_cast<int64_t>(sampled) * kElementWork});
  const uint64_t mean = sampled_bytes / sampled;
  return kKeyOverhead + object.key().size() + count * (kElementOverhead + mean);
}

// Each value knows its exact size, so SAMPLES matters only in a script.
void Usage(Context& ctx) {
  ArgParser parser(ctx.args, 3);
  int64_t samples = 5;
  while (parser.More()) {
    const bool named = parser.Eat("samples", 1);
    if (named) samples = parser.Int();
    parser.Require(named && samples >= 0);
  }
  if (!parser.Check(ctx)) return;
  const keyspace::Object* object = ctx.db.FindNoTouch(ctx.args[2]);
  if (object == nullptr) return ctx.reply.Null();
  if (ctx.script != nullptr) {
    const auto most = static_cast<uint64_t>(samples == 0 ? INT64_MAX : samples);
    return ctx.reply.Integer(static_cast<int64_t>(EstimateBytes(*object, most, ctx.budget)));
  }
  // As in Valkey, the size of a string leaves out the page that the allocator adds.
  const size_t bytes = object->memory_bytes();
  const bool padded = object->type() == keyspace::Type::kString &&
                      bytes >= keyspace::FootprintOf(keyspace::kLargeBlockBytes);
  ctx.reply.Integer(static_cast<int64_t>(bytes - (padded ? keyspace::kLargeBlockPadding : 0)));
}

// Maps each name in the MEMORY STATS reply to the INFO field that supplies its value.
constexpr std::pair<std::string_view, std::string_view> kMemoryStats[] = {
    {"peak.allocated", "used_memory_peak"},
    {"total.allocated", "used_memory"},
    {"startup.allocated", "used_memory_startup"},
    {"replication.backlog", "mem_replication_backlog"},
    {"clients.slaves", "mem_clients_slaves"},
    {"clients.normal", "mem_clients_normal"},
    {"cluster.links", "mem_cluster_links"},
    {"aof.buffer", "mem_aof_buffer"},
    {"lua.caches", "used_memory_scripts_eval"},
    {"functions.caches", "used_memory_functions"},
    {"raft.log", "used_memory_raft_log"},
    {"backends", "used_memory_backends"},
    {"overhead.total", "used_memory_overhead"},
    {"dataset.bytes", "used_memory_dataset"},
    {"dataset.percentage", "used_memory_dataset_perc"},
    {"peak.percentage", "used_memory_peak_perc"},
    {"allocator.allocated", "allocator_allocated"},
    {"allocator.active", "allocator_active"},
    {"allocator.resident", "allocator_resident"},
    {"allocator-fragmentation.ratio", "allocator_frag_ratio"},
    {"allocator-fragmentation.bytes", "allocator_frag_bytes"},
    {"allocator-rss.ratio", "allocator_rss_ratio"},
    {"allocator-rss.bytes", "allocator_rss_bytes"},
    {"rss-overhead.ratio", "rss_overhead_ratio"},
    {"rss-overhead.bytes", "rss_overhead_bytes"},
    {"fragmentation", "mem_fragmentation_ratio"},
    {"fragmentation.bytes", "mem_fragmentation_bytes"},
};

void MemoryStats(Context& ctx) {
  const metrics::Report report = ctx.server->statistics->Collect(metrics::kInfoMemory);
  int64_t keys = 0;
  for (int i = 0; i < ctx.keyspace.databases(); ++i) {
    ctx.server->keyspace->Read(i, keyspace::StripeSet::All(), [&keys](keyspace::Db& db) {
      keys += static_cast<int64_t>(db.size());
    });
  }
  ctx.reply.Map(std::size(kMemoryStats) + 2);
  for (const auto& [name, field] : kMemoryStats) {
    const metrics::Value& value = report.Get(metrics::kInfoMemory, field);
    if (name == "dataset.bytes") {  // Redis lists the key statistics just before dataset.bytes.
      ctx.reply.Bulk("keys.count");
      ctx.reply.Integer(keys);
      ctx.reply.Bulk("keys.bytes-per-key");
      ctx.reply.Integer(keys == 0 ? 0 : value.integer() / keys);
    }
    ctx.reply.Bulk(name);
    value.type() == metrics::Value::Type::kInteger ? ctx.reply.Integer(value.integer())
                                                   : ctx.reply.Double(value.number());
  }
}

void MemoryDoctor(Context& ctx) {
  constexpr double kUsedBytesMin = 5 << 20;
  constexpr double kHighRatio = 1.4;
  constexpr double kFragmentedBytesMin = 10 << 20;
  const metrics::Report report = ctx.server->statistics->Collect(metrics::kInfoMemory);
  const auto number = [&report](std::string_view field) {
    return report.Get(metrics::kInfoMemory, field).number();
  };
  const auto human = [&number](std::string_view field) {
    return metrics::HumanBytes(static_cast<uint64_t>(number(field)));
  };
  const double used = number("used_memory");
  if (used < kUsedBytesMin) {
    return ctx.reply.Verbatim(
        "The server holds too little data for a diagnosis: " + human("used_memory") + ".\n");
  }
  std::string text;
  if (number("used_memory_peak") > 1.5 * used) {
    text += "* The peak was " + human("used_memory_peak") + ", now it is " + human("used_memory") +
            ": the allocator may keep what was freed. MEMORY PURGE asks it to give it back.\n";
  }
  if (number("allocator_frag_ratio") > kHighRatio &&
      number("allocator_frag_bytes") > kFragmentedBytesMin) {
    text += "* Fragmentation inside the allocator is high: " + human("allocator_active") +
            " in pages for " + human("allocator_allocated") + " of data.\n";
  }
  if (number("rss_overhead_ratio") > kHighRatio) {
    text += "* Much of the process's memory is outside of the allocator: " +
            human("rss_overhead_bytes") + ".\n";
  }
  if (number("maxmemory") != 0 && used > 0.9 * number("maxmemory")) {
    text += "* Over 90 % of maxmemory is in use: writes will be refused soon.\n";
  }
  ctx.reply.Verbatim(text.empty() ? "Nothing is wrong with the memory of this server.\n" : text);
}

void MallocStats(Context& ctx) {
  const std::string report = memory::ReadAllocatorReport();
  ctx.reply.Verbatim(report.empty() ? "The allocator has no report.\n" : report);
}

void Purge(Context& ctx) {
  ReleaseFreeMemory();
  ctx.reply.Ok();
}

constexpr std::string_view kMemoryTips =
    "nondeterministic_output request_policy:all_shards response_policy:special";

constexpr CommandSpec kMemorySubcommands[] = {
    Spec("doctor", MemoryDoctor, 2, 0, kNoKeys,
         {"", "4.0.0", "O(1)", "Explains the server's memory problems in plain text."},
         {.tips = kMemoryTips}),
    Help("4.0.0"),
    Spec("malloc-stats", MallocStats, 2, kLoading, kNoKeys,
         {"", "4.0.0", "Depends on how much memory is allocated, could be slow",
          "Returns the allocator's own report."},
         {.tips = kMemoryTips}),
    Spec("purge", Purge, 2, kLoading, kNoKeys,
         {"", "4.0.0", "Depends on how much memory is allocated, could be slow",
          "Asks the allocator to return unused memory to the operating system."},
         {.tips = "request_policy:all_shards response_policy:all_succeeded"}),
    Spec("stats", MemoryStats, 2, 0, kNoKeys,
         {"", "4.0.0", "O(1)", "Returns the server's memory statistics."}, {.tips = kMemoryTips}),
    Spec("usage", Usage, -3, kReadOnly, SubcommandKey(kKeyRO),
         {"key [SAMPLES count]", "4.0.0", "O(1)",
          "Returns how many bytes a key and its value occupy."},
         {.cost = NoCost}),
};

constexpr CommandSpec kMemoryCommands[] = {
    Container("memory", kMemorySubcommands, "4.0.0", "Shows what takes memory."),
};

}  // namespace

Family MemoryCommands() { return {Group::kServer, kMemoryCommands}; }

}  // namespace kiwi::commands
