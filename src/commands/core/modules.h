// The modules of Redis whose commands are built into Kiwi. Programs look for them in MODULE LIST,
// HELLO or INFO before they use the commands.
#pragma once

#include <cstdint>
#include <iterator>
#include <string_view>

#include "commands/core/command.h"
#include "net/resp/reply_writer.h"

namespace kiwi::commands {

struct Module {
  std::string_view name;
  int64_t version;  // 80000 is 8.0.0.
  Group group;
};

inline constexpr Module kModules[] = {{"ReJSON", 80000, Group::kJson},
                                      {"search", 21020, Group::kSearch}};

inline void ReplyModules(resp::ReplyWriter& reply) {
  reply.Array(std::size(kModules));
  for (const Module& module : kModules) {
    reply.Map(4);
    reply.Bulk("name");
    reply.Bulk(module.name);
    reply.Bulk("ver");
    reply.Integer(module.version);
    reply.Bulk("path");
    reply.Bulk("");
    reply.Bulk("args");
    reply.Array(0);
  }
}

}  // namespace kiwi::commands
