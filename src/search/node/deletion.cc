#include "search/node/deletion.h"

#include <cstddef>

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/cluster_mode.h"
#include "keyspace/slot_states.h"
#include "search/index/document.h"

namespace kiwi::search {

std::vector<std::string> MakeDeleteDocumentsCommand(const Schema& schema, uint64_t cursor) {
  std::vector<std::string> args = {std::string(kDeleteDocumentsCommand), std::to_string(cursor),
                                   schema.on_json ? "JSON" : "HASH"};
  args.insert(args.end(), schema.prefixes.begin(), schema.prefixes.end());
  return args;
}

void DeleteDocuments(commands::Context& ctx) {
  // This number decides the result of a write, so changing it needs a feature level.
  constexpr size_t kScannedKeys = 2048;
  uint64_t cursor = 0;
  if (!ParseUint64(ctx.args[1], &cursor)) return ctx.reply.Error(commands::kSyntaxError);
  if (ctx.keyspace.slots().handing_over()) return ctx.reply.Error(commands::kSlotMovingError);
  const Schema schema{.on_json = ctx.args[2] == "JSON",
                      .prefixes = {ctx.args.begin() + 3, ctx.args.end()}};
  std::vector<std::string> keys;
  cursor = ctx.db.Scan(cursor, kScannedKeys, [&](const keyspace::Object& object) {
    if (IsCovered(schema, object)) keys.emplace_back(object.key());
  });
  for (const std::string& key : keys) ctx.db.Delete(key);
  ctx.reply.Integer(static_cast<int64_t>(cursor));
}

}  // namespace kiwi::search
