// Implements commands::KeyspaceView for a running server.
#pragma once

#include <span>
#include <string>
#include <string_view>

#include "commands/views/keyspace_view.h"
#include "request/engine.h"
#include "request/read_path.h"

namespace kiwi::server {

// The class is thread-safe.
class KeyspaceAdmin final : public commands::KeyspaceView {
 public:
  // The collaborators must outlive every call.
  KeyspaceAdmin(request::Engine* engine, request::ReadPath* reads);

  void Read(int db, keyspace::StripeSet stripes, FunctionRef<void(keyspace::Db&)> read) override;
  std::string Write(int db, std::span<const std::string_view> args) override;

 private:
  request::Engine* const engine_;
  request::ReadPath* const reads_;
};

}  // namespace kiwi::server
