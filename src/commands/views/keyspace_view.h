// Gives access to the data to commands that declare no keys, such as DEBUG DIGEST.
#pragma once

#include <span>
#include <string>
#include <string_view>

#include "base/function_ref.h"
#include "keyspace/keyspace.h"

namespace kiwi::commands {

// Implementations are thread-safe.
class KeyspaceView {
 public:
  virtual ~KeyspaceView() = default;

  // Runs `read` on database `db` under shared locks of `stripes`. It takes no locks if the calling
  // thread already holds stripes, as it does in a transaction.
  virtual void Read(int db, keyspace::StripeSet stripes, FunctionRef<void(keyspace::Db&)> read) = 0;
  // Executes a write on database `db`, blocks until it is durable, and returns its RESP2 reply.
  // Inside a transaction it does nothing and returns an empty string.
  virtual std::string Write(int db, std::span<const std::string_view> args) = 0;
};

}  // namespace kiwi::commands
