#include "ctl/import/cutover_watch.h"

#include <poll.h>

#include <algorithm>
#include <array>
#include <chrono>
#include <string_view>
#include <thread>
#include <utility>

#include "base/split_args.h"
#include "base/text.h"
#include "ctl/output.h"

namespace kiwi::ctl {
namespace {

constexpr auto kLookPeriod = std::chrono::milliseconds(250);
// A client that connects for each request is not there at every look.
constexpr int64_t kNoClientsNs = 1'000'000'000;
constexpr int64_t kRemindNs = 10'000'000'000;
constexpr int kStreamSilenceMs = 10'000;
constexpr char kLateWrite[] = "the source has executed it after the cutover";

bool ChangesData(const Command& command) {
  constexpr std::array<std::string_view, 7> kOthers = {"ping", "replconf", "select",  "multi",
                                                       "exec", "publish",  "spublish"};
  return std::ranges::none_of(
      kOthers, [&command](std::string_view name) { return EqualsLower(command[0], name); });
}

Status WritesUnknown(const Address& server, const std::string& what) {
  return {StatusCode::kAborted,
          server.ToString() + " " + what +
              ", so it may have taken writes that Kiwi lacks; stop it, and move its clients"};
}

}  // namespace

Status CutoverWatch::Run(bool wait, const std::atomic<bool>& stop) {
  int64_t seen_ns = clock_->MonotonicNs();
  int64_t remind_ns = seen_ns;
  while (true) {
    const bool last = !wait || stop;
    KIWI_ASSIGN_OR_RETURN(const std::string remaining, Look());
    const int64_t now_ns = clock_->MonotonicNs();
    if (remaining.empty() && (last || now_ns - seen_ns >= kNoClientsNs)) {
      PrintLine("No client is left on the source");
      return {};
    }
    if (last) {
      PrintNote("the source stays paused, and is no longer watched: " + remaining);
      return {};
    }
    if (!remaining.empty()) seen_ns = now_ns;
    if (!remaining.empty() && now_ns >= remind_ns) {
      remind_ns = now_ns + kRemindNs;
      PrintNote("waiting for the clients to move: " + remaining);
    }
    std::this_thread::sleep_for(kLookPeriod);
  }
}

Result<std::string> CutoverWatch::Look() {
  // Stopping the source is one way to move its clients, so a server that is away is no error.
  if (const Status renewed = fence_->Renew();
      !renewed.ok() && renewed.code() != StatusCode::kNetwork) {
    report_->Warn(std::string(renewed.message()));
  }
  for (RedisSource& source : *sources_) KIWI_RETURN_IF_ERROR(ReadWrites(&source));
  std::string remaining;
  const auto add = [&remaining](const std::string& text) {
    remaining += (remaining.empty() ? "" : "; ") + text;
  };
  for (const SourceFence::ServerState& server : fence_->States()) {
    const std::string name = server.address.ToString();
    if (const uint64_t before = std::exchange(reported_changes_[server.address], server.changes);
        server.changes > before) {
      report_->Miss(std::to_string(server.changes - before) + " changes on " + name,
                    "the source has made them after the cutover");
    }
    if (server.status.code() == StatusCode::kConfig) {
      return WritesUnknown(server.address, "has restarted without its pause");
    }
    if (IsConnectionRefused(server.status)) continue;
    if (!server.status.ok()) {
      add(std::string(server.status.message()));
    } else if (!server.clients.empty()) {
      add(name + " has " + std::to_string(server.clients.size()) + " clients, such as " +
          server.clients.front());
    }
  }
  return remaining;
}

Status CutoverWatch::ReadWrites(RedisSource* source) {
  const Result<uint64_t> goal = source->MasterOffset();
  for (Command command;;) {
    const Result<bool> complete = source->NextCommand(&command);
    if (!complete.ok()) {
      const Status resumed = source->Resume();
      if (resumed.code() == StatusCode::kAborted) {
        return WritesUnknown(source->address().address, "cannot continue its replication stream");
      }
      if (!resumed.ok()) return {};
    } else if (*complete) {
      if (ChangesData(command)) ReportWrite(*source, command);
    } else if (!goal.ok() || source->offset() >= *goal) {
      source->Acknowledge(source->offset());
      return {};
    } else if (pollfd ready = {source->fd(), POLLIN, 0}; poll(&ready, 1, kStreamSilenceMs) == 0) {
      return WritesUnknown(source->address().address, "does not send its last changes");
    }
  }
}

void CutoverWatch::ReportWrite(const RedisSource& source, const Command& command) {
  constexpr size_t kKeyBytesMax = 200;
  std::string what = QuoteArg(command[0]);
  if (command.size() > 1) what += " " + QuoteArg(command[1].substr(0, kKeyBytesMax));
  report_->Miss(what + " on " + source.address().address.ToString(), kLateWrite);
}

}  // namespace kiwi::ctl
