#include "ctl/import/dispatcher.h"

#include <poll.h>

#include <algorithm>
#include <chrono>
#include <thread>
#include <utility>

#include "base/hash.h"
#include "ctl/import/slot_routing.h"

namespace kiwi::ctl {

Dispatcher::Dispatcher(Pipeline::Options options, Clock* clock)
    : options_(std::move(options)), clock_(clock) {
  pipelines_[shard::kNoShard] = std::make_unique<Pipeline>(options_, clock_);
}

Result<Topology> Dispatcher::Parse(const Result<Value>& status) const {
  KIWI_RETURN_IF_ERROR(status.status());
  return ParseTopology(*status, options_.cluster.connect.tls != nullptr);
}

Status Dispatcher::FindShards() {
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

void Dispatcher::AddPipelines(const Topology& topology) {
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

void Dispatcher::Reroute(shard::ShardId shard, Client* leader,
                         std::vector<Pipeline::Request>* requests) {
  const Result<Topology> topology = Parse(leader->Command({"SHARD", "STATUS"}));
  if (!topology.ok()) return;  // The requests fail again, and lead back here.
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

Pipeline& Dispatcher::PipelineOf(int slot) const {
  return slot < 0 || !sharded() ? first() : *pipelines_.at(owners_[static_cast<size_t>(slot)]);
}

void Dispatcher::SetRepeatable(bool repeatable) {
  repeatable_ = repeatable;
  for (const auto& [id, pipeline] : pipelines_) pipeline->SetRepeatable(repeatable);
}

void Dispatcher::SetPassword(const std::string& password) {
  options_.cluster.connect.password = password;
  for (const auto& [id, pipeline] : pipelines_) pipeline->SetPassword(password);
}

Status Dispatcher::Send(Pipeline::Request request) {
  KIWI_RETURN_IF_ERROR(CheckDatabase(request.db));
  Pipeline& pipeline = PipelineOf(request.slot);
  pipeline.Push(std::move(request));
  if (pipeline.has_batch()) KIWI_RETURN_IF_ERROR(pipeline.Pump(0));
  while (full()) KIWI_RETURN_IF_ERROR(Pump(1000));
  return {};
}

Status Dispatcher::Pump(int64_t wait_ms, int other_fd) {
  if (!sharded()) return first().Pump(wait_ms, other_fd);
  std::vector<pollfd> fds = {{other_fd, POLLIN, 0}};
  for (const auto& [id, pipeline] : pipelines_) fds.push_back(pipeline->Interest());
  const bool connected =
      std::all_of(fds.begin() + 1, fds.end(), [](pollfd f) { return f.fd >= 0; });
  if (connected) poll(fds.data(), fds.size(), static_cast<int>(std::min<int64_t>(wait_ms, 1000)));
  for (const auto& [id, pipeline] : pipelines_) KIWI_RETURN_IF_ERROR(pipeline->Pump(0));
  return {};
}

Status Dispatcher::Flush() {
  while (!idle()) KIWI_RETURN_IF_ERROR(Pump(1000));
  return {};
}

void Dispatcher::Abandon() {
  for (const auto& [id, pipeline] : pipelines_) pipeline->Abandon();
}

bool Dispatcher::full() const {
  return std::ranges::any_of(pipelines_, [](const auto& entry) { return entry.second->full(); });
}

bool Dispatcher::idle() const {
  return std::ranges::all_of(pipelines_, [](const auto& entry) { return entry.second->idle(); });
}

Result<Replies> Dispatcher::AskAll(uint64_t db, const std::vector<Command>& commands) {
  if (!sharded()) return first().AskAll(db, commands);
  KIWI_RETURN_IF_ERROR(Flush());
  while (true) {  // A pipeline that gets nothing but MOVED gives up after the timeout.
    Result<Replies> replies =
        AskBySlot(db, commands, [this](int slot) -> Queryable* { return &PipelineOf(slot); });
    if (replies.status().code() != StatusCode::kBusy) return replies;
  }
}

bool Dispatcher::Ownership::complete() const {
  shard::SlotSet all;
  for (const auto& [id, owned] : slots) all = all | owned;
  return all == shard::SlotSet::All();
}

Result<Dispatcher::Ownership> Dispatcher::ReadOwnership() {
  Ownership ownership;
  for (const auto& [id, pipeline] : pipelines_) {
    KIWI_ASSIGN_OR_RETURN(const Topology topology, Parse(pipeline->Ask(0, {"SHARD", "STATUS"})));
    AddPipelines(topology);  // New shards have higher ids, so this loop reaches them.
    ownership.versions += topology.version;
    if (const Shard* const own = topology.Find(id); own != nullptr)
      ownership.slots[id] = own->slots;
  }
  return ownership;
}

Status Dispatcher::ForEachPart(const PartVisitor& visit) {
  if (!sharded()) return visit(this);
  constexpr int kRoundsMin = 3;
  KIWI_RETURN_IF_ERROR(Flush());
  const int64_t deadline_ns = clock_->MonotonicNs() + options_.cluster.timeout_ms * 1'000'000;
  for (int round = 0; round < kRoundsMin || clock_->MonotonicNs() < deadline_ns; ++round) {
    KIWI_ASSIGN_OR_RETURN(const Ownership before, ReadOwnership());
    if (!before.complete()) {
      std::this_thread::sleep_for(std::chrono::milliseconds(100));
      continue;
    }
    for (const auto& [id, pipeline] : pipelines_) KIWI_RETURN_IF_ERROR(visit(pipeline.get()));
    KIWI_ASSIGN_OR_RETURN(const Ownership after, ReadOwnership());
    if (before == after) return {};
  }
  return {StatusCode::kUnavailable,
          "the slots of Kiwi keep migrating, or some have no owner; see kiwi-ctl status, and turn "
          "the balancer off"};
}

}  // namespace kiwi::ctl
