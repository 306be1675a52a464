#include "search/shards/responder.h"

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <string_view>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/fields.h"
#include "base/function_ref.h"
#include "base/hash.h"
#include "base/memory_account.h"
#include "commands/acl/users.h"
#include "commands/core/expiry_args.h"
#include "engine/internal_write.h"
#include "engine/thread_state.h"
#include "keyspace/due_keys.h"
#include "keyspace/slot_states.h"
#include "raft/node/node.h"
#include "request/request_path.h"
#include "search/node/deletion.h"
#include "search/node/service.h"
#include "search/shards/messages.h"

namespace kiwi::search {
namespace {

constexpr size_t kShardJobsMax = 16'384;
// An answer is copied as it is encoded, wrapped in its reply, and framed.
constexpr size_t kAnswerCopies = 2;
constexpr runtime::Duration kWithholdTime = 5s;

shards::SlotSet SlotsWhere(FunctionRef<bool(uint16_t slot)> included) {
  shards::SlotSet slots;
  for (uint16_t first = 0; first < kSlotCount; ++first) {
    if (!included(first)) continue;
    uint16_t last = first;
    while (last + 1 < kSlotCount && included(last + 1)) ++last;
    slots.Append({first, last});
    first = last;
  }
  return slots;
}

}  // namespace

// One request. Each method ends by handing the job on, or by calling Finish, which destroys it.
class ShardResponder::Job final : public scheduler::Task, private raft::ReadWaiter {
 public:
  Job(ShardResponder* owner, Jobs::iterator self, ShardRequest request,
      rpc::Done<std::string> reply)
      : owner_(*owner),
        node_(*owner->local_.node),
        service_(*owner->server_.search),
        self_(self),
        request_(std::move(request)),
        reply_(std::move(reply)),
        patience_{.since_ns = owner->local_.clock->MonotonicNs()} {
    patience_.deadline_ns = patience_.since_ns + request_.timeout_ms * kNsPerMs;
    patience_.abandoned = [this] { return cancelled_.load(); };
  }

  void Cancel() { cancelled_ = true; }  // Any thread may call this.

  void Schedule() {
    if (!request_memory_.TryResize(request_.ArgumentBytes())) return Fail(QueryLacksMemory());
    if (owner_.channel_.full(request_.priority))
      return Finish(Status(StatusCode::kBusy, "its leader is overloaded"));
    owner_.channel_.Push(this, request_.priority);
  }

 private:
  void Run() override;
  void ReadReady(raft::ReadProof /*proof*/) override {
    fresh_ = true;
    Schedule();
  }
  void ReadRefused() override { Finish(Status(StatusCode::kBusy, "it has no quorum")); }

  // Stores the reply's slots in slots_, and returns its body. Errors are those of Service::Search.
  Result<std::string> Read(Index& index, QueryOptions options);
  // Works like Read, and returns a body for each search.
  Result<std::vector<std::string>> Search(Index& index, std::span<const Request> searches,
                                          const QueryOptions& options);
  void Delete(const Index& index);
  // Stores the served slots in slots_, for an operation that does not report its own.
  void NoteSlots();
  // Replies, unless the slots have changed since NoteSlots.
  void Succeed(std::string_view body, uint64_t cursor);
  // Sends an encoded reply, or only its size if the client's node must reserve memory first.
  void Offer(std::string reply);
  void Fail(const Status& error) {
    Finish(Encode(ShardReply{.error = std::string(error.message())}));
  }
  void Finish(Result<std::string> reply) {
    reply_(std::move(reply));
    owner_.Remove(self_);
  }

  ShardResponder& owner_;
  raft::Node& node_;
  Service& service_;
  const Jobs::iterator self_;
  const ShardRequest request_;
  const rpc::Done<std::string> reply_;
  Patience patience_;
  memory::Reservation request_memory_{memory::Use::kQueries};
  std::atomic<bool> cancelled_{false};
  bool fresh_ = false;
  bool clock_advanced_ = false;
  shards::SlotSet slots_;
  uint64_t slots_version_ = 0;  // 0 unless NoteSlots has run.
};

void ShardResponder::Job::Run() {
  const engine::RunningAt level(request_.priority);
  if (cancelled_) return Fail(QueryTimedOut());
  // A withheld reply has passed the following checks when it was made.
  if (std::optional<Withheld> withheld = owner_.TakeWithheld(request_.id))
    return Offer(std::move(withheld->reply));
  const request::RequestPath& path = *owner_.server_.path;
  if (!path.gate.open()) return Finish(Status(StatusCode::kBusy, path.gate.Error()));
  if (path.dispatcher.draining())
    return Finish(Status(StatusCode::kBusy, "its leader is shutting down"));
  if (!fresh_ && !node_.ReadAllowed()) return node_.AwaitRead(this);
  fresh_ = true;
  // A shard without slots must not fail a query, whatever the state of its index.
  if (owner_.local_.store->state()->owned.empty()) return Finish(Encode(ShardReply()));
  // The client's node may have outdated users, for good if its shard has been removed.
  const acl::AclUserRef user = owner_.server_.users->Find(request_.actor.user);
  if (user == nullptr || user->digest != request_.actor.digest)
    return Finish(Status(StatusCode::kNotFound, "it has other rules for this user"));
  const std::shared_ptr<Index> index = service_.Find(request_.index);
  if (index == nullptr || index->checksum() != request_.definition)
    return Finish(Status(StatusCode::kNotFound, "it does not have the index's definition yet"));
  if (request_.kind == ShardRequest::Kind::kDelete) return Delete(*index);

  keyspace::DueKeys due = path.reads.NewDueKeys();
  uint64_t version = 0;
  memory::Reservation reservation(memory::Use::kQueries);
  const Result<std::string> body = Read(*index, {.patience = patience_,
                                                 .bytes_max = kShardAnswerBytesMax,
                                                 .memory = &reservation,
                                                 .due = &due,
                                                 .notes_access = request_.notes_access,
                                                 .busy_version = &version});
  if (body.status().code() == StatusCode::kBusy &&
      !patience_.EndedAt(owner_.local_.clock->MonotonicNs()))
    return service_.Await(*index, version, patience_, [this] { Schedule(); });
  if (!body.ok()) return Fail(body.status());
  if (!due.any() || clock_advanced_) return Succeed(*body, 0);
  if (node_.storage_failed())
    return Finish(Status(StatusCode::kBusy, "its leader cannot log the expiry of a document"));

  // As in any read, a key that has expired since the last entry may be neither returned nor left
  // out (keyspace/due_keys.h). An entry advances the replicated clock, which hides the key.
  clock_advanced_ = true;
  owner_.local_.store->Propose({std::string(commands::kExpireCommand)}, [this](const Status& done) {
    done.ok() ? Schedule() : Finish(done);
  });
}

Result<std::string> ShardResponder::Job::Read(Index& index, QueryOptions options) {
  if (request_.kind == ShardRequest::Kind::kInfo) {
    NoteSlots();
    KIWI_ASSIGN_OR_RETURN(const IndexInfo info, service_.Describe(index, options));
    return Encode(info);
  }
  const std::vector<std::string_view> args(request_.args.begin(), request_.args.end());
  if (args.empty()) return Status(StatusCode::kInvalidArgument, "ERR the query is missing");
  options.for_merging = true;
  const ParseLimits limits{.memory = options.memory, .expired = [this](int64_t /*timeout_ms*/) {
                             return patience_.EndedAt(owner_.local_.clock->MonotonicNs());
                           }};
  if (request_.kind == ShardRequest::Kind::kSearch) {
    KIWI_ASSIGN_OR_RETURN(const Request search, ParseRequest(index.schema(), args, limits));
    KIWI_ASSIGN_OR_RETURN(std::vector<std::string> bodies, Search(index, {&search, 1}, options));
    return std::move(bodies[0]);
  }
  KIWI_ASSIGN_OR_RETURN(const Plan plan, ParsePlan(request_.plan, index.schema(), args, limits));
  if (plan.ranked) {
    KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> bodies,
                          Search(index, plan.searches, options));
    return Encode(bodies);
  }
  SlotBits served;
  KIWI_ASSIGN_OR_RETURN(const Table table, service_.Aggregate(index, plan, options, &served));
  slots_ = SlotsWhere([&served](uint16_t slot) { return served[slot]; });
  KIWI_RETURN_IF_ERROR(limits.Hold(kAnswerCopies * table.rows.size()));
  return Encode(table);
}

Result<std::vector<std::string>> ShardResponder::Job::Search(Index& index,
                                                             std::span<const Request> searches,
                                                             const QueryOptions& options) {
  const size_t parsed_bytes = options.memory->bytes();
  KIWI_ASSIGN_OR_RETURN(const std::vector<Answer> answers,
                        service_.Search(index, searches, options));
  slots_ = SlotsWhere([&answers](uint16_t slot) { return answers[0].slots[slot]; });
  if (!options.memory->TryGrow(kAnswerCopies * (options.memory->bytes() - parsed_bytes)))
    return QueryLacksMemory();
  std::vector<std::string> bodies;
  for (size_t i = 0; i < answers.size(); ++i) {
    KIWI_ASSIGN_OR_RETURN(bodies.emplace_back(), EncodeAnswer(searches[i], answers[i]));
  }
  return bodies;
}

void ShardResponder::Job::Delete(const Index& index) {
  if (const Status admitted = AdmitDeletion(*owner_.server_.path, index); !admitted.ok())
    return Fail(admitted);
  NoteSlots();
  raft::Node& node = node_;  // The job may be gone once the write is proposed.
  engine::InternalWrite::ProposeForUser(
      node, MakeDeleteDocumentsCommand(index, request_.cursor), request_.actor.user,
      request_.actor.digest, [this](const engine::WriteResult& step) {
        if (step.ok()) return Succeed({}, step->count);
        const StatusCode code = step.status().code();
        if (code == StatusCode::kInvalidArgument) return Fail(step.status());
        // If the user has changed, the client's node must check the permissions again.
        Finish(Status(
            code == StatusCode::kFailedPrecondition ? StatusCode::kNotFound : StatusCode::kBusy,
            std::string(step.status().message())));
      });
  node.WakeLog();
}

void ShardResponder::Job::NoteSlots() {
  const keyspace::SlotStates& states = owner_.local_.keyspace->slots();
  owner_.server_.keyspace->Read(0, keyspace::StripeSet::Of(0), [&](keyspace::Db& /*db*/) {
    slots_version_ = states.version();
    slots_ = SlotsWhere([&states](uint16_t slot) { return states.serves(slot); });
  });
}

void ShardResponder::Job::Succeed(std::string_view body, uint64_t cursor) {
  if (slots_version_ != 0 && slots_version_ != owner_.local_.keyspace->slots().version())
    return Finish(Status(StatusCode::kBusy, "its slots are migrating"));
  Offer(Encode(ShardReply{.slots = slots_, .cursor = cursor, .body = body}));
}

void ShardResponder::Job::Offer(std::string reply) {
  const uint64_t bytes = reply.size();
  if (bytes <= request_.reply_bytes_max) return Finish(std::move(reply));
  owner_.Withhold(request_.id, std::move(reply));
  Finish(Encode(ShardReply{.withheld_bytes = bytes}));
}

ShardResponder::ShardResponder(const shards::LocalShard& local, const commands::ServerView* server,
                               scheduler::PriorityChannel* channel)
    : local_(local), server_(*server), channel_(*channel) {
  local_.bus->Serve(kQueryShard, std::bind_front(&ShardResponder::OnRequest, this));
  local_.bus->Serve(kCancelQuery, [this](uint64_t id) { Cancel(id); });
}

ShardResponder::~ShardResponder() = default;

void ShardResponder::OnRequest(ShardRequest request, const rpc::Done<std::string>& reply) {
  Job* job = nullptr;
  {
    MutexLock lock(mu_);
    if (jobs_.size() < kShardJobsMax) {
      const auto self = jobs_.emplace(request.id, nullptr);
      self->second = std::make_unique<Job>(this, self, std::move(request), reply);
      job = self->second.get();
    }
  }
  job != nullptr ? job->Schedule() : reply(Status(StatusCode::kBusy, "its leader is overloaded"));
}

void ShardResponder::Remove(Jobs::iterator job) {
  MutexLock lock(mu_);
  jobs_.erase(job);
}

void ShardResponder::Cancel(uint64_t id) {
  MutexLock lock(mu_);
  for (auto [job, end] = jobs_.equal_range(id); job != end; ++job) job->second->Cancel();
  withheld_.erase(id);
}

void ShardResponder::Withhold(uint64_t id, std::string reply) {
  memory::Reservation reservation(memory::Use::kQueries);
  reservation.Resize(reply.size());
  MutexLock lock(mu_);
  withheld_.insert_or_assign(id, Withheld{std::move(reply), std::move(reservation)});
  local_.runtime()->In(kWithholdTime, [this, id] { TakeWithheld(id); });
}

std::optional<ShardResponder::Withheld> ShardResponder::TakeWithheld(uint64_t id) {
  MutexLock lock(mu_);
  auto entry = withheld_.extract(id);
  if (entry.empty()) return std::nullopt;
  return std::move(entry.mapped());
}

}  // namespace kiwi::search
