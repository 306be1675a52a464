// Replies of commands as values of Lua, and values of Lua as replies to clients: the conversions of
// Valkey, for both versions of the protocol.
#pragma once

#include <lua5.1/lua.hpp>
#include <string_view>

#include "protocol/reply_writer.h"

namespace kiwi::script {

// Pushes the value of one whole reply.
void PushReply(lua_State* L, std::string_view reply);
// Writes the value on the top of the stack, and removes it. script_resp3: redis.setresp(3) was called.
void WriteValue(lua_State* L, bool script_resp3, protocol::ReplyWriter& reply);

}  // namespace kiwi::script
