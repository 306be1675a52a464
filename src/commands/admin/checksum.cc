#include "commands/admin/checksum.h"

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/spec.h"

namespace kiwi::commands {
namespace {

void Check(Context& ctx) {
  keyspace::ChecksumSample logged;
  if (!ParseUint64(ctx.args[1], &logged.index) || !ParseUint64(ctx.args[2], &logged.term) ||
      !ParseUint64(ctx.args[3], &logged.since) || !ParseUint64(ctx.args[4], &logged.value)) {
    return ctx.reply.Error(kNotInteger);
  }
  ctx.keyspace.checksum().Check(logged);
  ctx.reply.Ok();
}

void Restart(Context& ctx) {
  ctx.keyspace.checksum().Restart(ctx.db.access().log_index);
  ctx.reply.Ok();
}

constexpr CommandSpec kChecksumCommands[] = {
    Spec(kCheckCommand, Check, 5, kWrite | kFast | kInternal, kNoKeys,
         {"", "7.0.0", "O(1)", "Compares the leader's checksum of writes with that of each node."}),
    Spec(kCheckRestartCommand, Restart, 1, kWrite | kFast | kInternal, kNoKeys,
         {"", "7.0.0", "O(1)", "Restarts the checksum of writes on all nodes."}),
};

}  // namespace

std::vector<std::string> MakeCheckCommand(const keyspace::ChecksumSample& sample) {
  return {std::string(kCheckCommand), std::to_string(sample.index), std::to_string(sample.term),
          std::to_string(sample.since), std::to_string(sample.value)};
}

Family ChecksumCommands() { return {Group::kServer, kChecksumCommands}; }

}  // namespace kiwi::commands
