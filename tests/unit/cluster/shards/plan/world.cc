#include "unit/cluster/shards/plan/world.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <utility>

#include "base/fields.h"

namespace kiwi::shards {
namespace {

Vitals VitalsOn(std::string host, std::string zone = "") {
  return {.host = std::move(host),
          .zone = std::move(zone),
          .sync_us = 900,
          .load_percent = 40,
          .memory = {256 * kGB, 200 * kGB},
          .disk = {2000 * kGB, 1500 * kGB}};
}

int64_t CopyMs(uint64_t bytes) {
  return 1000 + static_cast<int64_t>(1000 * bytes / World::kCopyRate);
}

}  // namespace

World::World(int shards, int nodes) {
  for (int i = 0; i < shards; ++i) {
    const ShardId id = AddShard(nodes);
    const SlotSet slots({static_cast<uint16_t>(i * kSlotCount / shards),
                         static_cast<uint16_t>((i + 1) * kSlotCount / shards - 1)});
    snapshot_.directory.slots.Assign(slots, id, 1);
    Own(id, slots);
  }
}

ShardId World::AddShard(int nodes) {
  Directory& directory = snapshot_.directory;
  const ShardId id = ++directory.last_id;
  directory.shards.push_back({.id = id, .name = std::string(40, 'a'), .generation = ~uint64_t{id}});
  for (int i = 1; i <= nodes; ++i) {
    const std::string host = "kiwi-" + std::to_string(id) + "-" + std::to_string(i);
    AddNode(id, {host + ".example.com", 7379}, true, {.vitals = VitalsOn(host)});
  }
  return id;
}

void World::AddNode(ShardId id, const Address& address, bool voter, Node node) {
  Shard& shard = shards_[id];
  shard.nodes[++shard.last_id] = std::move(node);
  InfoOf(id).nodes.push_back({.id = shard.last_id,
                              .name = std::string(40, 'b'),
                              .address = address,
                              .client_host = address.host,
                              .client_port = 6379,
                              .voter = voter});
  ++snapshot_.directory.version;
}

Address World::AddSpare(const std::string& host, const std::string& zone) {
  Address address{host, 8000 + static_cast<int>(snapshot_.spares.size())};
  snapshot_.directory.spares.push_back({.address = address});
  snapshot_.spares[address] = {.vitals = VitalsOn(host, zone)};
  return address;
}

void World::Fill(const std::function<uint64_t(int)>& bytes) {
  for (int slot = 0; slot < kSlotCount; ++slot) slot_bytes_[slot] = bytes(slot);
  for (const auto& [id, shard] : shards_) Own(id, SlotsOf(id));
}

void World::Own(ShardId id, const SlotSet& slots) {
  Shard& shard = shards_[id];
  shard.sizes = {.slots = slots};
  shard.bytes = shard.largest = 0;
  slots.ForEach([&](uint16_t slot) {
    shard.sizes.bytes.push_back(slot_bytes_[slot]);
    shard.bytes += slot_bytes_[slot];
    shard.largest = std::max(shard.largest, slot_bytes_[slot]);
  });
}

void World::Run(int seconds) {
  for (int i = 0; i < seconds; ++i) Step();
}

int World::Settle(int seconds_max) {
  int busy_until = 0;
  for (int second = 1; second <= seconds_max; ++second) {
    const size_t before = actions_.size();
    Step();
    if (actions_.size() > before || !running_.empty()) busy_until = second;
    if (second - busy_until >= 60) return busy_until;
  }
  return -1;
}

void World::Step() {
  snapshot_.now_ms += 1000;
  EndMigrations();
  SendReports();
  on_second();
  const std::vector<ShardSurvey> shards = Survey(snapshot_);
  history_.Observe(snapshot_, shards);
  snapshot_.sizes.clear();
  Decision decision = PlanNext(snapshot_, shards, history_, policy);
  while (decision.needs_sizes != kNoShard) {
    const ShardId id = decision.needs_sizes;
    ASSERT_TRUE(snapshot_.sizes.emplace(id, shards_.at(id).sizes).second);
    decision = PlanNext(snapshot_, shards, history_, policy);
  }
  obstacle_ = decision.obstacle;
  if (decision.balanced) history_.NoteBalanced();
  if (!decision.action) return;
  actions_.push_back(Decode<Action>(Encode(*decision.action)).value());
  CarryOut(actions_.back());
  history_.Note(actions_.back(), true, snapshot_.now_ms);
}

void World::EndMigrations() {
  std::erase_if(running_, [this](const Running& running) {
    if (running.end_ms > snapshot_.now_ms) return false;
    shards_[running.action.shard].migrating = shards_[running.action.target].migrating = false;
    if (!fails(running.action)) Commit(running.action);
    return true;
  });
}

void World::Commit(const Action& migration) {
  ASSERT_TRUE(SlotsOf(migration.shard).Contains(migration.slots)) << migration.description;
  Own(migration.shard, SlotsOf(migration.shard) - migration.slots);
  Own(migration.target, SlotsOf(migration.target) | migration.slots);
  SlotMap& slots = snapshot_.directory.slots;
  slots.Assign(migration.slots, migration.target, slots.HighestEpoch() + 1);
  ++snapshot_.directory.version;
}

// The reports are overwritten in place, which keeps a large simulation fast.
void World::SendReports() {
  size_t count = 0;
  for (auto& [id, shard] : shards_) {
    for (auto& [node_id, node] : shard.nodes) {
      if (node.runs && node.reports) node.reported_ms = snapshot_.now_ms;
      if (count == snapshot_.reports.size()) snapshot_.reports.emplace_back();
      ReceivedReport& received = snapshot_.reports[count++];
      received.age_ms = snapshot_.now_ms - node.reported_ms;
      FillReport(id, node_id, &received.report);
    }
  }
  snapshot_.reports.resize(count);
}

void World::FillReport(ShardId id, uint64_t node_id, Report* report) const {
  const Shard& shard = shards_.at(id);
  report->shard = id;
  report->serves = true;
  report->node = node_id;
  report->term = shard.term;
  report->leader = shard.leader;
  report->keys = shard.bytes / 200;
  report->bytes = shard.bytes;
  report->migrating = shard.migrating;
  Vitals& vitals = report->vitals = shard.nodes.at(node_id).vitals;
  if (node_id != shard.leader) return;
  vitals.slots = shard.sizes.bytes.size();
  vitals.data_bytes = shard.bytes;
  vitals.largest_slot_bytes = shard.largest;
  if (Space& limit = vitals.maxmemory; limit.total_bytes != 0) {
    limit.free_bytes = limit.total_bytes - std::min(limit.total_bytes, shard.bytes);
  }
  for (const auto& [other_id, other] : shard.nodes) {
    if (other_id == node_id) continue;
    vitals.followers.push_back({.node = other_id,
                                .heard = other.runs,
                                .caught_up = other.runs && snapshot_.now_ms >= other.caught_up_ms});
  }
}

void World::CarryOut(const Action& action) {
  Shard& shard = shards_.at(action.shard);
  std::vector<NodeInfo>& nodes = InfoOf(action.shard).nodes;
  std::vector<Spare>& spares = snapshot_.directory.spares;
  const auto spare = std::ranges::find(spares, action.spare, &Spare::address);
  const auto member = std::ranges::find(nodes, action.node, &NodeInfo::id);
  switch (action.kind) {
    case ActionKind::kReserveSpare:
      *spare = {action.spare, action.shard, action.node};
      break;
    case ActionKind::kAddLearner:
      snapshot_.spares.at(action.spare).refusal = "it is a member of a cluster";
      AddNode(action.shard, action.spare, false,
              {.vitals = snapshot_.spares.at(action.spare).vitals,
               .caught_up_ms = snapshot_.now_ms + CopyMs(shard.bytes)});
      break;
    case ActionKind::kPromote:
      EXPECT_GE(snapshot_.now_ms, shard.nodes.at(action.node).caught_up_ms);
      member->voter = true;
      break;
    case ActionKind::kRemove:
      EXPECT_NE(action.node, shard.leader);
      EXPECT_TRUE(!member->voter || InfoOf(action.shard).FindNode(action.successor)->voter);
      nodes.erase(member);
      shard.nodes.erase(action.node);
      break;
    case ActionKind::kForgetSpare:
      spares.erase(spare);
      break;
    case ActionKind::kReleaseSpare:
      *spare = {action.spare};
      break;
    case ActionKind::kTransferLeader:
      shard.leader = action.node;
      ++shard.term;
      break;
    case ActionKind::kMigrate:
      EXPECT_FALSE(std::exchange(shard.migrating, true));
      EXPECT_FALSE(std::exchange(shards_.at(action.target).migrating, true));
      running_.push_back({action, snapshot_.now_ms + CopyMs(action.bytes)});
      migrations_at_once_ = std::max(migrations_at_once_, running_.size());
      break;
  }
}

Result<std::vector<Action>> World::PlanAll() {
  SendReports();
  for (const auto& [id, shard] : shards_) snapshot_.sizes[id] = shard.sizes;
  return PlanSlots(snapshot_, policy);
}

std::vector<std::string_view> World::ActionNames() const {
  std::vector<std::string_view> names;
  names.reserve(actions_.size());
  for (const Action& action : actions_) names.push_back(action.name());
  return names;
}

Health World::HealthOf(ShardId shard, uint64_t id) const {
  return Survey(snapshot_).at(shard - 1).Find(id)->health;
}

}  // namespace kiwi::shards
