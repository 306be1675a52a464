#include "ctl/import/follow.h"

#include <algorithm>
#include <chrono>
#include <string>
#include <thread>

#include "base/text.h"
#include "ctl/output.h"

namespace kiwi::ctl {
namespace {

constexpr int64_t kSecondNs = 1'000'000'000;
constexpr int64_t kReportNs = 10 * kSecondNs;
constexpr int64_t kQuietNs = 2 * kSecondNs;       // A source without offsets has then sent all.
constexpr int64_t kStalledNs = 30 * kSecondNs;    // A source that owes changes has then failed.
constexpr int64_t kReconnectNs = 60 * kSecondNs;  // An unreachable source is then lost.
constexpr int kRefusedConnections = 3;            // The source has then ended.

// Returns true if the silence of a source proves nothing, after it has failed to tell its offset.
bool IsOutOfService(const Status& why, bool told_before) {
  return why.code() == StatusCode::kUnavailable ||
         (told_before && why.code() != StatusCode::kInvalidArgument);
}

}  // namespace

uint64_t Follower::Position() {
  if (pipeline_->idle() && !replayer_->in_transaction()) return settled_ = source_->offset();
  return InOrder() ? pipeline_->position() : settled_;
}

Status Follower::CatchUp() {
  Result<uint64_t> goal = AskOffset();
  int64_t progress_ns = clock_->MonotonicNs();
  while (!source_ended_) {
    const uint64_t before = source_->offset();
    KIWI_RETURN_IF_ERROR(Step(10));
    const int64_t now_ns = clock_->MonotonicNs();
    const bool lost = !goal.ok() && IsOutOfService(goal.status(), master_offset_.has_value());
    if (!lost && (source_->offset() != before || !pipeline_->idle())) progress_ns = now_ns;
    const bool complete =
        goal.ok() ? source_->offset() >= *goal : !lost && now_ns - progress_ns > kQuietNs;
    if (complete && !replayer_->in_transaction()) break;
    if (now_ns - progress_ns > kStalledNs) {
      return {StatusCode::kAborted,
              "the source does not send its last changes, so Kiwi lacks them"};
    }
    if (lost) goal = AskOffset();
  }
  return pipeline_->Flush();
}

Status Follower::Step(int64_t wait_ms) {
  const Status status = ForwardAll();
  if (status.code() == StatusCode::kNetwork) {
    KIWI_RETURN_IF_ERROR(pipeline_->Flush());
    return Reconnect(status);
  }
  KIWI_RETURN_IF_ERROR(status);
  if (const int64_t now_ns = clock_->MonotonicNs(); now_ns - second_ns_ >= kSecondNs) {
    second_ns_ = now_ns;
    KIWI_RETURN_IF_ERROR(options_.on_second());
    if (!InOrder()) KIWI_RETURN_IF_ERROR(pipeline_->Flush());
    Report();
  }
  return pipeline_->Pump(wait_ms, pipeline_->full() ? -1 : source_->fd());
}

Status Follower::ForwardAll() {
  // A source that never rests must not keep the caller from its other duties.
  constexpr int kCommandsMax = 10'000;
  Command command;
  for (int i = 0; i < kCommandsMax && !pipeline_->full(); ++i) {
    KIWI_ASSIGN_OR_RETURN(const bool complete, source_->NextCommand(&command));
    if (!complete) break;
    if (EqualsLower(command[0], "replconf")) {  // GETACK: somebody waits for us in WAIT.
      KIWI_RETURN_IF_ERROR(pipeline_->Flush());
      source_->Acknowledge(Position());
    } else {
      KIWI_RETURN_IF_ERROR(replayer_->Add(std::exchange(command, {}), source_->offset()));
    }
  }
  return {};
}

Result<uint64_t> Follower::AskOffset() {
  Result<uint64_t> offset = source_->MasterOffset();
  if (offset.ok()) master_offset_ = *offset;
  return offset;
}

void Follower::Report() {
  const uint64_t position = Position();
  source_->Acknowledge(position);  // A source without a disk sends nothing before this.
  const bool was_close = std::exchange(close_, master_offset_ && position >= *master_offset_);
  const Result<uint64_t> offset = AskOffset();
  if (close_ == was_close && second_ns_ - reported_ns_ < kReportNs) return;
  reported_ns_ = second_ns_;
  std::string line = options_.label + std::to_string(replayer_->commands()) + " commands followed";
  if (!offset.ok()) {
    line += "; how many are left is unknown: " + std::string(offset.status().message());
  } else {
    line += ", " + std::to_string(*offset - std::min(*offset, position)) + " bytes behind";
    if (close_) line += std::string(", less than a second") + options_.when_close;
  }
  PrintLine(line);
}

Status Follower::Reconnect(const Status& why) {
  PrintNote(std::string(why.message()) + "; connecting again");
  const bool within_command = source_->within_command();
  const int64_t deadline_ns = clock_->MonotonicNs() + kReconnectNs;
  int refused = 0;
  while (true) {
    (void)AskOffset();  // The source may end before it takes us back.
    const Status status = source_->Resume();
    if (status.ok() || status.code() == StatusCode::kAborted) return status;
    refused = IsConnectionRefused(status) ? refused + 1 : 0;
    if (refused > 0 &&
        (Stopping() || (refused >= kRefusedConnections && !options_.until_stopped))) {
      return OnSourceEnded(within_command);
    }
    // A source that is just shutting down resets the connection, and refuses the next one.
    const int64_t patience_ns = Stopping() ? deadline_ns - kReconnectNs + kQuietNs : deadline_ns;
    if ((Stopping() || !options_.until_stopped) && clock_->MonotonicNs() > patience_ns) {
      return {StatusCode::kAborted, "the source cannot be reached, and may have changed since: " +
                                        std::string(status.message())};
    }
    std::this_thread::sleep_for(std::chrono::seconds(1));
  }
}

Status Follower::OnSourceEnded(bool within_command) {
  if (source_->has_peers()) {
    return {StatusCode::kAborted,
            "this node of the source has ended, but the others may take writes: start the import "
            "again from one of them, with --flush"};
  }
  if (within_command || replayer_->in_transaction() ||
      source_->offset() < master_offset_.value_or(0)) {
    return {StatusCode::kAborted,
            "the source ended before it had sent its last changes, so Kiwi lacks them"};
  }
  PrintNote("the source has ended; Kiwi has all that it sent");
  source_ended_ = true;
  return {};
}

}  // namespace kiwi::ctl
