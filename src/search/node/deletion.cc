#include "search/node/deletion.h"

#include <cstddef>

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/cluster_mode.h"
#include "keyspace/slot_states.h"
#include "search/index/document.h"
#include "search/language/schema.h"

namespace kiwi::search {

Status AdmitDeletion(const request::RequestPath& path, const Index& index) {
  // A definition that cannot be read does not say which keys are its documents.
  if (index.schema()->fields.empty()) return index.state().fault;
  const std::string_view error =
      path.dispatcher.paused() || path.dispatcher.draining()
          ? "TRYAGAIN a pause or a shutdown has interrupted the deletion; repeat the command"
          : path.admission.WriteError(/*import_id=*/0, /*adds_data=*/false);
  return error.empty() ? Status() : Status(StatusCode::kUnavailable, std::string(error));
}

std::vector<std::string> MakeDeleteDocumentsCommand(const Index& index, uint64_t cursor) {
  const Schema& schema = *index.schema();
  std::vector<std::string> args = {std::string(kDeleteDocumentsCommand), index.name(),
                                   std::to_string(cursor), schema.on_json ? "JSON" : "HASH"};
  args.insert(args.end(), schema.prefixes.begin(), schema.prefixes.end());
  return args;
}

void DeleteDocuments(commands::Context& ctx) {
  // This number decides the result of a write, so changing it needs a feature level.
  constexpr size_t kScannedKeys = 2048;
  uint64_t cursor = 0;
  if (!ParseUint64(ctx.args[2], &cursor)) return ctx.reply.Error(commands::kSyntaxError);
  if (ctx.keyspace.slots().handing_over()) return ctx.reply.Error(commands::kSlotMovingError);
  const Schema schema{.on_json = ctx.args[3] == "JSON",
                      .prefixes = {ctx.args.begin() + 4, ctx.args.end()}};
  std::vector<std::string> keys;
  cursor = ctx.db.Scan(cursor, kScannedKeys, [&](const keyspace::Object& object) {
    if (IsCovered(schema, object)) keys.emplace_back(object.key());
  });
  for (const std::string& key : keys) ctx.db.Delete(key);
  ctx.reply.Integer(static_cast<int64_t>(cursor));
}

}  // namespace kiwi::search
