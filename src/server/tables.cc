#include "server/tables.h"

#include <vector>

#include "commands/core/spec.h"
#include "config/table.h"
#include "server/derived_defaults.h"
#include "server/options.h"

namespace kiwi::commands {

// The command families. ROW(Name) refers to the function NameCommands(), which is defined in that
// family's source file. COMMAND LIST lists the commands in this order.
#define KIWI_FAMILIES(ROW) \
  ROW(String)              \
  ROW(Hash)                \
  ROW(List)                \
  ROW(Set)                 \
  ROW(Zset)                \
  ROW(ZsetAlgebra)         \
  ROW(Geo)                 \
  ROW(Sort)                \
  ROW(Stream)              \
  ROW(StreamRead)          \
  ROW(StreamGroup)         \
  ROW(Bitmap)              \
  ROW(Hyperloglog)         \
  ROW(JsonRead)            \
  ROW(JsonWrite)           \
  ROW(Search)              \
  ROW(Generic)             \
  ROW(Expire)              \
  ROW(Scan)                \
  ROW(Dump)                \
  ROW(Import)              \
  ROW(Connection)          \
  ROW(Client)              \
  ROW(Server)              \
  ROW(KeyspaceAdmin)       \
  ROW(Info)                \
  ROW(Command)             \
  ROW(Memory)              \
  ROW(CommandLog)          \
  ROW(Latency)             \
  ROW(HotKeys)             \
  ROW(Top)                 \
  ROW(Debug)               \
  ROW(Eval)                \
  ROW(Script)              \
  ROW(Function)            \
  ROW(Transaction)         \
  ROW(Raft)                \
  ROW(Backup)              \
  ROW(RaftBackup)          \
  ROW(Wait)                \
  ROW(Fault)               \
  ROW(Divergence)          \
  ROW(Ban)                 \
  ROW(Upload)              \
  ROW(Once)                \
  ROW(MigrationLog)        \
  ROW(Cluster)             \
  ROW(Shard)               \
  ROW(Acl)                 \
  ROW(SharedState)         \
  ROW(Events)              \
  ROW(Generation)          \
  ROW(Sentinel)            \
  ROW(Replication)         \
  ROW(Sync)                \
  ROW(Migrate)             \
  ROW(Pubsub)

#define KIWI_ROW(name) Family name##Commands();
KIWI_FAMILIES(KIWI_ROW)
#undef KIWI_ROW

#ifdef KIWI_NEXT_BUILD  // kiwi-server-next, for the test of rolling upgrades
Family NextBuildCommands();
#endif

static std::vector<Family> AllFamilies() {
  return {
#define KIWI_ROW(name) name##Commands(),
      KIWI_FAMILIES(KIWI_ROW)
#undef KIWI_ROW
#ifdef KIWI_NEXT_BUILD
          NextBuildCommands(),
#endif
  };
}

}  // namespace kiwi::commands

namespace kiwi::server {

void InstallTables() {
  commands::SetFamilySource(commands::AllFamilies);
  config::SetFeatureOptions({.add_rows = AddFeatureOptions,
                             .find_conflicts = FindFeatureConflicts,
                             .derive_defaults = DeriveServerDefaults});
}

}  // namespace kiwi::server
