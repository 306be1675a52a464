#include "ctl/import/pipeline.h"

#include <poll.h>
#include <sys/uio.h>

#include <algorithm>
#include <array>
#include <chrono>
#include <thread>
#include <utility>

#include "ctl/output.h"

namespace kiwi::ctl {
namespace {

constexpr int64_t kNsPerSecond = 1'000'000'000;
constexpr int64_t kPauseMs = 200;  // before what failed is sent again

bool BeginsWithOneOf(std::string_view text, std::initializer_list<std::string_view> words) {
  return std::any_of(words.begin(), words.end(),
                     [text](std::string_view word) { return text.starts_with(word); });
}

// Errors of a cluster that takes no writes for the moment: the command had no effect.
bool HadNoEffect(std::string_view error) {
  return BeginsWithOneOf(
      error, {"NOTLEADER", "TRYAGAIN", "LOADING", "CLUSTERDOWN", "MOVED", "NOQUORUM", "MISCONF"});
}

// The first error in a reply, which EXEC's may hold inside.
const std::string* ErrorIn(const Value& reply) {
  if (reply.error) return &reply.text;
  for (const Value& item : reply.items) {
    if (const std::string* error = ErrorIn(item); error != nullptr) return error;
  }
  return nullptr;
}

// kNetwork is left to the source, which callers can connect again.
Status Unavailable(const Status& why) {
  return {StatusCode::kUnavailable, "Kiwi takes no writes: " + std::string(why.message())};
}

Status Unclear(const std::string& why) {
  return {StatusCode::kAborted,
          why +
              "; it is not known which of the last commands Kiwi executed, so it may differ from "
              "the source now: start the import again, with --flush"};
}

}  // namespace

Pipeline::Pipeline(Options options, Clock* clock) : options_(std::move(options)), clock_(clock) {}

Result<Replies> Pipeline::AskAll(uint64_t db, const std::vector<Command>& commands) {
  KIWI_RETURN_IF_ERROR(Flush());
  if (client_ == nullptr) KIWI_RETURN_IF_ERROR(Recover({}));
  while (true) {
    Tick();
    Result<Replies> replies = AskInDatabase(client_.get(), &db_, db, commands);
    if (!replies.ok()) {
      KIWI_RETURN_IF_ERROR(Recover(replies.status()));
      continue;
    }
    const auto failed = std::ranges::find_if(*replies, [](const Value& reply) {
      return reply.error && (HadNoEffect(reply.text) || reply.text.starts_with("UNKNOWN"));
    });
    if (failed == replies->end()) {
      failing_since_ns_ = 0;
      return replies;
    }
    KIWI_RETURN_IF_ERROR(Recover({StatusCode::kUnavailable, failed->text}));
    if (options_.reroute && failed->text.starts_with("MOVED")) {
      return Status(StatusCode::kBusy, failed->text);
    }
  }
}

void Pipeline::Abandon() {
  constexpr int kDrainMs = 5000;
  while (client_ != nullptr && written_ > 0) {
    pollfd ready = {client_->fd(), POLLIN, 0};
    if (poll(&ready, 1, kDrainMs) <= 0 || Read().code() == StatusCode::kNetwork) break;
  }
  if (!requests_.empty()) client_ = nullptr;
  requests_.clear();
  again_.clear();
  again_slots_.clear();
  written_ = written_bytes_ = bytes_ = 0;
  failing_since_ns_ = 0;
}

void Pipeline::Tick() {
  const int64_t now_ns = clock_->MonotonicNs();
  if (now_ns - second_ns_ < kNsPerSecond) return;
  second_ns_ = now_ns;
  options_.on_second();
}

Status Pipeline::CheckDatabase(uint64_t db) {
  if (databases_.contains(db)) return {};
  KIWI_ASSIGN_OR_RETURN(const Value reply, Ask(db, {"PING"}));
  if (reply.error) {
    return {StatusCode::kInvalidArgument, "Kiwi has no database " + std::to_string(db) + " (" +
                                              reply.text +
                                              "); see its options databases and cluster-enabled"};
  }
  databases_.insert(db);
  return {};
}

void Pipeline::Push(Request request) {
  if (request.db != db_) {
    Pending select{.selects = true};
    AppendCommand({"SELECT", std::to_string(request.db)}, &select.request.bytes);
    bytes_ += select.request.bytes.size();
    requests_.push_back(std::move(select));
  }
  db_ = request.db_after;
  bytes_ += request.bytes.size();
  requests_.push_back({.request = std::move(request)});
}

pollfd Pipeline::Interest() const {
  if (client_ == nullptr) return {-1, 0, 0};
  const bool unsent = client_->has_unsent() ||
                      (written_ < requests_.size() && (again_.empty() || written_bytes_ > 0));
  return {client_->fd(), static_cast<short>(unsent ? POLLIN | POLLOUT : POLLIN), 0};
}

Status Pipeline::Flush() {
  while (!idle()) KIWI_RETURN_IF_ERROR(Pump(1000));
  return {};
}

Status Pipeline::Pump(int64_t wait_ms, int other_fd) {
  if (client_ == nullptr) KIWI_RETURN_IF_ERROR(Recover({}));
  Status status = Write();
  if (status.ok()) {
    std::array<pollfd, 2> fds = {Interest(), pollfd{other_fd, POLLIN, 0}};
    poll(fds.data(), fds.size(), static_cast<int>(std::min<int64_t>(wait_ms, 1000)));
    if (fds[0].revents & ~POLLOUT) status = Read();
  }
  Tick();
  if (!status.ok() && status.code() != StatusCode::kNetwork) return status;
  if (!status.ok()) return Recover(status);
  if (!again_.empty() && written_ == 0 && written_bytes_ == 0) {
    return Recover({StatusCode::kUnavailable, why_again_});
  }
  return {};
}

Status Pipeline::Write() {
  KIWI_RETURN_IF_ERROR(client_->WriteSome({}).status());
  while (written_ < requests_.size() && (again_.empty() || written_bytes_ > 0)) {
    std::array<iovec, 64> parts;
    size_t count = 0;
    size_t skip = written_bytes_;
    for (size_t i = written_; i < requests_.size() && count < parts.size(); ++i) {
      std::string& bytes = requests_[i].request.bytes;
      parts[count++] = {bytes.data() + skip, bytes.size() - skip};
      skip = 0;
      if (!again_.empty()) break;
    }
    KIWI_ASSIGN_OR_RETURN(const size_t sent, client_->WriteSome({parts.data(), count}));
    if (sent == 0) return {};
    written_bytes_ += sent;
    while (written_ < requests_.size() &&
           written_bytes_ >= requests_[written_].request.bytes.size()) {
      written_bytes_ -= requests_[written_++].request.bytes.size();
    }
  }
  return {};
}

Status Pipeline::Read() {
  std::vector<Value> replies;
  const Status status = client_->ReadReplies(&replies);
  Status settled;  // Later replies are settled after an error, too, so that Abandon can go on.
  for (const Value& reply : replies) {
    const std::string* const error = ErrorIn(reply);
    // The server closes the connection behind such an error.
    if (written_ == 0)
      return {StatusCode::kInvalidArgument, error != nullptr ? *error : "unexpected reply"};
    Pending& pending = requests_.front();
    if (error != nullptr && pending.error.empty()) pending.error = *error;
    if (++pending.replies < pending.request.commands) continue;
    Pending done = std::move(pending);
    requests_.pop_front();
    --written_;
    bytes_ -= done.request.bytes.size();
    if (const Status one = Settle(std::move(done)); settled.ok()) settled = one;
  }
  return settled.ok() ? status : settled;
}

Status Pipeline::Settle(Pending pending) {
  const std::string& error = pending.error;
  if (pending.selects) return error.empty() ? Status() : Unclear("SELECT failed: " + error);
  const bool unknown = error.starts_with("UNKNOWN");
  if (unknown && !repeatable_) return Unclear(error);
  if (unknown || HadNoEffect(error)) {
    why_again_ = error;
    again_slots_.insert(pending.request.slot);
    again_.push_back(std::move(pending.request));
    return {};
  }
  if (!repeatable_ && HasOvertaken(pending.request)) return Unclear(why_again_);
  failing_since_ns_ = 0;
  position_ = pending.request.position;
  return options_.on_answer(pending.request, error);
}

// A shard refuses single slots, and the order of commands matters only within a slot.
bool Pipeline::HasOvertaken(const Request& request) const {
  return options_.reroute ? again_slots_.contains(request.slot) : !again_.empty();
}

Status Pipeline::Recover(const Status& why) {
  if (!repeatable_ && written_ > 0) return Unclear(std::string(why.message()));
  if (!why.ok()) {
    const int64_t now_ns = clock_->MonotonicNs();
    const int64_t timeout_ns = options_.cluster.timeout_ms * 1'000'000;
    // A failure long after the last one is a new one, also if nothing was sent in between.
    if (failing_since_ns_ == 0 || now_ns - recovered_ns_ > timeout_ns) {
      failing_since_ns_ = now_ns;
      PrintNote(std::string(why.message()) + "; trying again");
    }
    if (now_ns - failing_since_ns_ > timeout_ns) return Unavailable(why);
    std::this_thread::sleep_for(std::chrono::milliseconds(kPauseMs));
  }
  client_ = nullptr;
  Result<std::unique_ptr<Client>> client =
      ClusterClient(options_.cluster, clock_).ConnectToLeader();
  if (!client.ok()) return Unavailable(client.status());
  client_ = std::move(*client);
  recovered_ns_ = clock_->MonotonicNs();
  std::vector<Request> requests = std::exchange(again_, {});
  for (Pending& pending : requests_) {
    if (!pending.selects) requests.push_back(std::move(pending.request));
  }
  requests_.clear();
  written_ = written_bytes_ = bytes_ = 0;
  db_ = 0;
  again_slots_.clear();
  if (options_.reroute) options_.reroute(client_.get(), &requests);
  for (Request& request : requests) Push(std::move(request));
  return {};
}

}  // namespace kiwi::ctl
