#include "ctl/import/pipeline.h"

#include <poll.h>
#include <sys/uio.h>

#include <algorithm>
#include <array>
#include <map>
#include <string_view>
#include <utility>

#include "base/hash.h"
#include "base/runtime/runtime.h"
#include "commands/core/cluster_mode.h"
#include "commands/core/command.h"
#include "ctl/output.h"
#include "net/resp/reply_check.h"

namespace kiwi::ctl {

// --- Slots ---

int SlotOf(const Command& command) {
  using commands::CommandTable;
  static_assert(kWithoutSlot == commands::kNoSlot);
  const std::vector<std::string_view> args(command.begin(), command.end());
  const commands::Command* const row = CommandTable::Get().Find(args);
  int slot = kWithoutSlot;
  if (row == nullptr || !CommandTable::ArityOk(*row, args.size())) return slot;
  return commands::MergeSlots(*row, args, &slot) ? slot : kSeveralSlots;
}

Result<Replies> AskBySlot(uint64_t db, const std::vector<Command>& commands,
                          FunctionRef<Queryable*(int slot)> server_of) {
  std::map<Queryable*, std::vector<size_t>> positions;
  for (size_t i = 0; i < commands.size(); ++i) {
    positions[server_of(SlotOf(commands[i]))].push_back(i);
  }
  Replies replies(commands.size());
  for (const auto& [server, own] : positions) {
    std::vector<Command> batch;
    batch.reserve(own.size());
    for (const size_t at : own) batch.push_back(commands[at]);
    KIWI_ASSIGN_OR_RETURN(Replies answers, server->AskAll(db, batch));
    for (size_t i = 0; i < own.size(); ++i) replies[own[i]] = std::move(answers[i]);
  }
  return replies;
}

// --- Pipeline ---

namespace {

constexpr int64_t kNsPerSecond = 1'000'000'000;
constexpr int64_t kRetryDelayMs = 200;

// Returns true for the errors of a cluster that is refusing writes for the moment.
bool HadNoEffect(std::string_view error) {
  constexpr std::string_view kCodes[] = {"NOTLEADER", "TRYAGAIN", "LOADING", "CLUSTERDOWN",
                                         "MOVED",     "NOQUORUM", "MISCONF"};
  return std::ranges::count(kCodes, resp::ErrorCode(error)) > 0;
}

// Returns the first error in a reply, or null. The reply to EXEC may hold nested errors.
const std::string* ErrorIn(const Value& reply) {
  if (reply.error) return &reply.text;
  for (const Value& item : reply.items) {
    if (const std::string* error = ErrorIn(item); error != nullptr) return error;
  }
  return nullptr;
}

// Converts the error to kUnavailable, because callers would interpret kNetwork as a broken
// connection to the source rather than to Kiwi.
Status Unavailable(const Status& why) {
  return {StatusCode::kUnavailable, "cannot write to Kiwi: " + std::string(why.message())};
}

Status OutcomeUnknown(const std::string& why) {
  return {StatusCode::kUnknownOutcome,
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
      return reply.error && (HadNoEffect(reply.text) || IsError(reply, {"UNKNOWN"}));
    });
    if (failed == replies->end()) {
      failing_since_ns_ = 0;
      return replies;
    }
    KIWI_RETURN_IF_ERROR(Recover({StatusCode::kUnavailable, failed->text}));
    if (options_.reroute && IsError(*failed, {"MOVED"})) {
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
  retries_.clear();
  retry_slots_.clear();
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
  new_bytes_ += request.bytes.size();
  requests_.push_back({.request = std::move(request)});
}

pollfd Pipeline::Interest() const {
  if (client_ == nullptr) return {-1, 0, 0};
  const bool unsent = client_->has_unsent() ||
                      (written_ < requests_.size() && (retries_.empty() || written_bytes_ > 0));
  return {client_->fd(), static_cast<short>(unsent ? POLLIN | POLLOUT : POLLIN), 0};
}

Status Pipeline::Flush() {
  while (!idle()) KIWI_RETURN_IF_ERROR(Pump(1000));
  return {};
}

Status Pipeline::Pump(int64_t wait_ms, int other_fd) {
  if (client_ == nullptr) KIWI_RETURN_IF_ERROR(Recover({}));
  new_bytes_ = 0;
  Status status = Write();
  if (status.ok()) {
    std::array<pollfd, 2> fds = {Interest(), pollfd{other_fd, POLLIN, 0}};
    poll(fds.data(), fds.size(), static_cast<int>(std::min<int64_t>(wait_ms, 1000)));
    if (fds[0].revents & ~POLLOUT) status = Read();
  }
  Tick();
  if (!status.ok() && status.code() != StatusCode::kNetwork) return status;
  if (!status.ok()) return Recover(status);
  if (!retries_.empty() && written_ == 0 && written_bytes_ == 0) {
    return Recover({StatusCode::kUnavailable, retry_error_});
  }
  return {};
}

Status Pipeline::Write() {
  KIWI_RETURN_IF_ERROR(client_->WriteSome({}).status());
  while (written_ < requests_.size() && (retries_.empty() || written_bytes_ > 0)) {
    std::array<iovec, 512> parts;
    size_t count = 0;
    size_t skip = written_bytes_;
    for (size_t i = written_; i < requests_.size() && count < parts.size(); ++i) {
      std::string& bytes = requests_[i].request.bytes;
      parts[count++] = {bytes.data() + skip, bytes.size() - skip};
      skip = 0;
      if (!retries_.empty()) break;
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
  // The first error from Settle. The remaining replies are still processed, so that Abandon can
  // keep using the connection.
  Status settled;
  for (const Value& reply : replies) {
    const std::string* const error = ErrorIn(reply);
    // A reply without a request in flight is an error that the server sends before it closes the
    // connection.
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
  if (pending.selects) return error.empty() ? Status() : OutcomeUnknown("SELECT failed: " + error);
  const bool unknown = resp::ErrorCode(error) == "UNKNOWN";
  if (unknown && !repeatable_) return OutcomeUnknown(error);
  if (unknown || HadNoEffect(error)) {
    retry_error_ = error;
    retry_slots_.insert(pending.request.slot);
    retries_.push_back(std::move(pending.request));
    return {};
  }
  if (!repeatable_ && HasOvertaken(pending.request)) return OutcomeUnknown(retry_error_);
  failing_since_ns_ = 0;
  return options_.on_answer(pending.request, error);
}

// With shards, only retries in the same slot count: a shard may refuse one slot while it serves the
// others, and the order of commands matters only within a slot.
bool Pipeline::HasOvertaken(const Request& request) const {
  return options_.reroute ? retry_slots_.contains(request.slot) : !retries_.empty();
}

Status Pipeline::Recover(const Status& why) {
  if (!repeatable_ && written_ > 0) return OutcomeUnknown(std::string(why.message()));
  if (!why.ok()) {
    const int64_t now_ns = clock_->MonotonicNs();
    const int64_t timeout_ns = options_.cluster.timeout_ms * 1'000'000;
    // Start a new timeout period at the first failure, and also if the last recovery was long ago,
    // even if no request has succeeded since.
    if (failing_since_ns_ == 0 || now_ns - recovered_ns_ > timeout_ns) {
      failing_since_ns_ = now_ns;
      PrintNote(std::string(why.message()) + "; trying again");
    }
    if (now_ns - failing_since_ns_ > timeout_ns) return Unavailable(why);
    runtime::Pause(kRetryDelayMs * 1ms);
  }
  client_ = nullptr;
  Result<std::unique_ptr<Client>> client =
      ClusterClient(options_.cluster, clock_).ConnectToLeader();
  if (!client.ok()) return Unavailable(client.status());
  client_ = std::move(*client);
  // If the connection has broken, the next request finds out.
  if (!options_.greeting.empty()) (void)client_->Commands(options_.greeting);
  recovered_ns_ = clock_->MonotonicNs();
  std::vector<Request> requests = std::exchange(retries_, {});
  for (Pending& pending : requests_) {
    if (!pending.selects) requests.push_back(std::move(pending.request));
  }
  requests_.clear();
  written_ = written_bytes_ = bytes_ = 0;
  db_ = 0;
  retry_slots_.clear();
  if (options_.reroute) options_.reroute(client_.get(), &requests);
  for (Request& request : requests) Push(std::move(request));
  return {};
}

Pipeline::Request RequestOf(uint64_t db, std::string_view key,
                            const std::vector<std::string_view>& command) {
  Pipeline::Request request{.db = db, .db_after = db, .slot = KeySlot(key)};
  AppendCommand(command, &request.bytes);
  return request;
}

// --- ShardedPipeline ---

ShardedPipeline::ShardedPipeline(Pipeline::Options options, Clock* clock)
    : options_(std::move(options)), clock_(clock) {
  pipelines_[shards::kNoShard] = std::make_unique<Pipeline>(options_, clock_);
}

Result<Topology> ShardedPipeline::Parse(const Result<Value>& status) const {
  KIWI_RETURN_IF_ERROR(status.status());
  return ParseTopology(*status, options_.cluster.connect.tls != nullptr);
}

Status ShardedPipeline::FindShards() {
  KIWI_ASSIGN_OR_RETURN(const Topology topology, Parse(first().Ask(0, {"SHARD", "STATUS"})));
  if (!topology.sharded()) return {};
  pipelines_.clear();
  AddPipelines(topology);
  owners_.assign(kSlotCount, topology.shards.front().id);
  for (const Shard& owner : topology.shards) {
    owner.slots.ForEach([&](uint16_t slot) { owners_[slot] = owner.id; });
  }
  return {};
}

void ShardedPipeline::AddPipelines(const Topology& topology) {
  for (const Shard& added : topology.shards) {
    if (pipelines_.contains(added.id)) continue;
    Pipeline::Options options = options_;
    options.cluster = OptionsFor(added, options_.cluster);
    options.reroute = [this, id = added.id](Client* leader, std::vector<Pipeline::Request>* all) {
      Reroute(id, leader, all);
    };
    pipelines_[added.id] = std::make_unique<Pipeline>(std::move(options), clock_);
    pipelines_[added.id]->SetRepeatable(repeatable_);
  }
}

void ShardedPipeline::Reroute(shards::ShardId shard, Client* leader,
                              std::vector<Pipeline::Request>* requests) {
  const Result<Topology> topology = Parse(leader->Command({"SHARD", "STATUS"}));
  if (!topology.ok()) return;  // The requests will fail again, which causes another Reroute.
  AddPipelines(*topology);
  for (const Shard& owner : topology->shards) {
    owner.slots.ForEach([&](uint16_t slot) {
      if (owners_[slot] == shard) owners_[slot] = owner.id;
    });
  }
  for (Pipeline::Request& request : std::exchange(*requests, {})) {
    Pipeline& pipeline = PipelineOf(request.slot);
    if (&pipeline == pipelines_.at(shard).get()) {
      requests->push_back(std::move(request));
    } else {
      pipeline.Push(std::move(request));
    }
  }
}

Pipeline& ShardedPipeline::PipelineOf(int slot) const {
  return slot < 0 || !sharded() ? first() : *pipelines_.at(owners_[static_cast<size_t>(slot)]);
}

void ShardedPipeline::SetRepeatable(bool repeatable) {
  repeatable_ = repeatable;
  for (const auto& [id, pipeline] : pipelines_) pipeline->SetRepeatable(repeatable);
}

void ShardedPipeline::SetPassword(const std::string& password) {
  options_.cluster.connect.password = password;
  for (const auto& [id, pipeline] : pipelines_) pipeline->SetPassword(password);
}

Status ShardedPipeline::Send(Pipeline::Request request) {
  KIWI_RETURN_IF_ERROR(CheckDatabase(request.db));
  Pipeline& pipeline = PipelineOf(request.slot);
  pipeline.Push(std::move(request));
  if (pipeline.has_batch()) KIWI_RETURN_IF_ERROR(pipeline.Pump(0));
  while (full()) KIWI_RETURN_IF_ERROR(Pump(1000));
  return {};
}

Status ShardedPipeline::Pump(int64_t wait_ms, int other_fd) {
  if (!sharded()) return first().Pump(wait_ms, other_fd);
  std::vector<pollfd> fds = {{other_fd, POLLIN, 0}};
  for (const auto& [id, pipeline] : pipelines_) fds.push_back(pipeline->Interest());
  const bool connected =
      std::all_of(fds.begin() + 1, fds.end(), [](pollfd f) { return f.fd >= 0; });
  if (connected) poll(fds.data(), fds.size(), static_cast<int>(std::min<int64_t>(wait_ms, 1000)));
  for (const auto& [id, pipeline] : pipelines_) KIWI_RETURN_IF_ERROR(pipeline->Pump(0));
  return {};
}

Status ShardedPipeline::Flush() {
  while (!idle()) KIWI_RETURN_IF_ERROR(Pump(1000));
  return {};
}

void ShardedPipeline::Abandon() {
  for (const auto& [id, pipeline] : pipelines_) pipeline->Abandon();
}

bool ShardedPipeline::full() const {
  return std::ranges::any_of(pipelines_, [](const auto& entry) { return entry.second->full(); });
}

bool ShardedPipeline::idle() const {
  return std::ranges::all_of(pipelines_, [](const auto& entry) { return entry.second->idle(); });
}

Result<Replies> ShardedPipeline::AskAll(uint64_t db, const std::vector<Command>& commands) {
  if (!sharded()) return first().AskAll(db, commands);
  KIWI_RETURN_IF_ERROR(Flush());
  // The loop ends because a pipeline that keeps getting MOVED fails after its timeout.
  while (true) {
    Result<Replies> replies =
        AskBySlot(db, commands, [this](int slot) -> Queryable* { return &PipelineOf(slot); });
    if (replies.status().code() != StatusCode::kBusy) return replies;
  }
}

Status ShardedPipeline::ForEachPart(const PartVisitor& visit) {
  KIWI_RETURN_IF_ERROR(Flush());
  for (const auto& [id, pipeline] : pipelines_) KIWI_RETURN_IF_ERROR(visit(pipeline.get()));
  return {};
}

}  // namespace kiwi::ctl
