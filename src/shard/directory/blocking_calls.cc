#include "shard/directory/blocking_calls.h"

#include <chrono>
#include <future>
#include <memory>
#include <utility>

#include "commands/cluster/shard.h"
#include "shard/core/codec.h"

namespace kiwi::shard {
namespace {

constexpr std::chrono::milliseconds kInterruptCheckPeriod(20);
constexpr int64_t kDirectorySyncTimeoutMs = 3000;

Status AsRepeatable(const Status& status) {
  if (status.code() != StatusCode::kUnavailable) return status;
  return {StatusCode::kBusy, std::string(status.message())};
}

}  // namespace

Result<std::string> BlockingCalls::Call(const Address& to, Method method, std::string request,
                                        int64_t timeout_ms) {
  return Await([&](Bus::Reply done) {
    local_.bus->Call(to, method, std::move(request), timeout_ms, std::move(done));
  });
}

Result<std::string> BlockingCalls::CallLeader(ShardId shard, Method method, std::string request,
                                              int64_t timeout_ms) {
  return Await([&](Bus::Reply done) {
    local_.router->CallLeader(shard, method, std::move(request), timeout_ms, std::move(done));
  });
}

Status BlockingCalls::Log(const DirectoryChange& change) {
  return Execute({std::string(commands::kDirectoryCommand), Encode(change)});
}

Status BlockingCalls::Execute(std::vector<std::string> command) {
  const Result<std::string> logged = Await([&](Bus::Reply done) {
    local_.store->Propose(std::move(command), [done = std::move(done)](const Status& status) {
      status.ok() ? done(std::string()) : done(status);
    });
  });
  return AsRepeatable(logged.status());
}

Status BlockingCalls::AwaitSynced() {
  return AsRepeatable(local_.store->AwaitSynced(kDirectorySyncTimeoutMs));
}

Status BlockingCalls::LogDurably(const DirectoryChange& change) {
  KIWI_RETURN_IF_ERROR(Log(change));
  return AwaitSynced();
}

Result<std::string> BlockingCalls::Await(FunctionRef<void(Bus::Reply)> begin) {
  const auto promise = std::make_shared<std::promise<Result<std::string>>>();
  std::future<Result<std::string>> result = promise->get_future();
  if (!interrupted_)
    begin([promise](Result<std::string> reply) { promise->set_value(std::move(reply)); });
  while (!interrupted_) {
    if (result.wait_for(kInterruptCheckPeriod) == std::future_status::ready) return result.get();
  }
  return Status(StatusCode::kBusy, "this node is shutting down");
}

}  // namespace kiwi::shard
