#pragma once

#include <lua5.1/lua.hpp>
#include <string_view>

#include "protocol/reply_writer.h"

namespace kiwi::script {

// Converts one complete RESP reply to a Lua value, as Valkey does, and pushes it.
void PushReply(lua_State* L, std::string_view reply);
// Pops a Lua value and writes it as a reply, as Valkey does. `script_resp3` means that the script
// called redis.setresp(3).
void WriteValue(lua_State* L, bool script_resp3, protocol::ReplyWriter& reply);

}  // namespace kiwi::script
