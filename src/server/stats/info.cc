#include "server/stats/info.h"

#include <array>

#include "commands/core/args.h"
#include "commands/core/diagnostics_view.h"
#include "commands/core/info_writer.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"
#include "server/stats/info_sections.h"

namespace kiwi::commands {
namespace {

struct InfoSection {
  std::string_view name;
  uint32_t needs;
  enum class Shown : uint8_t { kByDefault, kWithAll, kByName } shown;
  void (*write)(const InfoStats&, InfoWriter&);
};

constexpr auto kByDefault = InfoSection::Shown::kByDefault;
constexpr auto kWithAll = InfoSection::Shown::kWithAll;
constexpr auto kByName = InfoSection::Shown::kByName;

// In the order of their appearance.
constexpr std::array<InfoSection, 17> kSections = {{
    {"server", kNeedBasics, kByDefault, WriteServerSection},
    {"tls", kNeedBasics, kWithAll, WriteTlsSection},
    {"clients", kNeedBasics, kByDefault, WriteClientsSection},
    {"memory", kNeedBasics, kByDefault, WriteMemorySection},
    {"persistence", kNeedBasics, kByDefault, WritePersistenceSection},
    {"stats", kNeedBasics, kByDefault, WriteStatsSection},
    {"replication", kNeedBasics, kByDefault, WriteReplicationSection},
    {"cpu", kNeedBasics, kByDefault, WriteCpuSection},
    {"modules", 0, kByDefault, WriteModulesSection},
    {"commandstats", kNeedCommands, kWithAll, WriteCommandstatsSection},
    {"errorstats", kNeedErrors, kByDefault, WriteErrorstatsSection},
    {"latencystats", kNeedLatencies, kWithAll, WriteLatencystatsSection},
    {"cluster", kNeedBasics, kByDefault, WriteClusterSection},
    {"keyspace", kNeedDatabases, kByDefault, WriteKeyspaceSection},
    {"runtime", kNeedRuntime, kByDefault, WriteRuntimeSection},
    {"raft", kNeedRaft, kByDefault, WriteRaftSection},
    {"history", kNeedHistory, kByName, WriteHistorySection},
}};

constexpr uint32_t SectionsShown(InfoSection::Shown least) {
  uint32_t sections = 0;
  for (size_t i = 0; i < kSections.size(); ++i) {
    if (kSections[i].shown <= least) sections |= 1u << i;
  }
  return sections;
}

constexpr uint32_t DefaultSections() { return SectionsShown(kByDefault); }

void Info(Context& ctx) {
  const uint32_t sections = SelectInfoSections(ctx.args.subspan(1));
  InfoStats stats;
  ctx.server->diagnostics->CollectInfo(InfoNeeds(sections), &stats);
  stats.cluster = stats.cluster.For(UsesTls(ctx.session));
  ctx.reply.Verbatim(FormatInfo(sections, stats));
}

constexpr CommandSpec kInfoCommands[] = {
    Spec("info", Info, -1, kLoading | kStale, kNoKeys,
         {"[section...]", "1.0.0", "O(1)", "Answers the server's figures as text."},
         {.categories = kCatDangerous,
          .tips = "nondeterministic_output request_policy:all_shards response_policy:special"}),
};

}  // namespace

uint32_t SelectInfoSections(Args names) {
  if (names.empty()) return DefaultSections();
  uint32_t sections = 0;
  for (const std::string_view name : names) {
    if (EqualsIgnoreCase(name, "default")) {
      sections |= DefaultSections();
    } else if (EqualsIgnoreCase(name, "all") || EqualsIgnoreCase(name, "everything")) {
      sections |= SectionsShown(kWithAll);
    }
    for (size_t i = 0; i < kSections.size(); ++i) {
      if (EqualsIgnoreCase(name, kSections[i].name)) sections |= 1u << i;
    }
  }
  return sections;
}

uint32_t InfoNeeds(uint32_t sections) {
  uint32_t needs = 0;
  for (size_t i = 0; i < kSections.size(); ++i) {
    if (sections & (1u << i)) needs |= kSections[i].needs;
  }
  return needs;
}

std::string FormatInfo(uint32_t sections, const InfoStats& stats) {
  InfoWriter out;
  for (size_t i = 0; i < kSections.size(); ++i) {
    if (sections & (1u << i)) kSections[i].write(stats, out);
  }
  return out.Take();
}

Family InfoCommands() { return {Group::kServer, kInfoCommands}; }

}  // namespace kiwi::commands
