// Replies to commands that change the membership.
#pragma once

#include <string>

#include "base/status.h"
#include "commands/core/command.h"

namespace kiwi::commands {

// OK, or an error whose code tells what to do: ask the leader, try again, or look what happened.
inline void ReplyChange(Context& ctx, const Status& status) {
  if (status.ok()) return ctx.reply.Ok();
  std::string_view code = "ERR ";
  if (status.code() == StatusCode::kNotLeader) code = "NOTLEADER ";
  if (status.code() == StatusCode::kBusy) code = "TRYAGAIN ";
  if (status.code() == StatusCode::kAborted) code = "UNKNOWN ";
  ctx.reply.Error(std::string(code) + std::string(status.message()));
}

}  // namespace kiwi::commands
