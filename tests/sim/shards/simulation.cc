#include "sim/shards/simulation.h"

#include <algorithm>
#include <utility>

namespace kiwi::shards::sim {

using Verb = ExportDriver::Verb;

namespace {

ShardId WitnessFor(const Step& step) {
  return step.migration.source == kFirstShard ? 2 : kFirstShard;
}

}  // namespace

void Simulation::Shard::Append(Replica next) {
  log.push_back(std::move(next));
  ++index;
}

Simulation::Simulation(uint64_t seed) : random_(seed) {
  const SlotSet all({0, kSlots - 1});
  Replica first;
  first.state.directory.slots.Assign(all, kFirstShard, 1);
  for (ShardId id = 1; id <= kShards; ++id) first.state.directory.shards.push_back({.id = id});
  for (ShardId id = 1; id <= kShards; ++id) {
    first.state.id = id;
    first.state.owned = id == kFirstShard ? all : SlotSet();
    At(id).log.push_back(first);
  }
}

bool Simulation::Serves(const ShardState& state, int key) {
  return state.owned.Contains(SlotOf(key)) && !state.Frozen().Contains(SlotOf(key));
}

bool Simulation::migrating() const {
  return std::ranges::any_of(shards_,
                             [](const Shard& shard) { return shard.now().state.migrating(); });
}

// --- Logs and the network ---

Status Simulation::Apply(ShardId id, const Step& step, const Chunk& chunk) {
  Shard& shard = At(id);
  Replica next = shard.now();
  const bool stores = IsNextChunk(next.state, step);
  const int64_t skew_ms = -10 * int64_t{id};
  KIWI_RETURN_IF_ERROR(
      ApplyStep(next.state, step, {shard.index + 1, now_ms_ + skew_ms, next.last_flush}));
  if (stores) next.values[chunk.key] = chunk.value;
  if (step.kind == StepKind::kActivate && next.state.owned != shard.now().state.owned) {
    ++activations_;
    const SlotMap& known = At(WitnessFor(step)).log.front().state.directory.slots;
    if (known.At(step.migration.slots.ranges().front().first).epoch < step.migration.epoch)
      Fail("slots are active before the witness has logged it");
  }
  shard.Append(std::move(next));
  return {};
}

void Simulation::Propose(ShardId id, const Step& step, const Done& done) {
  in_flight_.push_back({.run = [=, this] {
    const Status status = Apply(id, step, {});
    if (done) done(status);
  }});
}

void Simulation::Send(const Step& step, const Chunk& chunk, const Done& done) {
  in_flight_.push_back({.is_message = true, .run = [=, this] {
                          const ShardId to = step.kind == StepKind::kWitness
                                                 ? WitnessFor(step)
                                                 : step.migration.target;
                          const Status status = Apply(to, step, chunk);
                          if (step.kind != StepKind::kBegin && step.kind != StepKind::kChunk)
                            At(to).Sync();
                          in_flight_.push_back({.is_message = true, .run = [=] { done(status); }});
                        }});
}

// Newer deliveries tend to come first, so that some old ones are very late.
void Simulation::Deliver() {
  if (in_flight_.empty()) return;
  const size_t i = random_.OneIn(4) ? random_.Below(in_flight_.size()) : in_flight_.size() - 1;
  if (in_flight_[i].due_ms > now_ms_) return;
  const Delivery delivery = std::move(in_flight_[i]);
  in_flight_.erase(in_flight_.begin() + static_cast<ptrdiff_t>(i));
  delivery.run();
}

// --- Clients and background work ---

void Simulation::Write() {
  const int key = static_cast<int>(random_.Below(kKeys));
  for (Shard& shard : shards_) {
    if (!Serves(shard.now().state, key)) continue;
    Replica next = shard.now();
    acknowledged_[key] = next.values[key] = random_.OneIn(3) ? 0 : ++last_value_;
    shard.Append(std::move(next));
    shard.Sync();
    for (const auto& attempt : shard.attempts) {
      if (attempt->changed && attempt->named.slots.Contains(SlotOf(key)))
        attempt->changed->insert(key);
    }
  }
}

void Simulation::Flush(ShardId id) {
  Shard& shard = At(id);
  Replica next = shard.now();
  if (!next.state.Frozen().empty() || !next.state.Arriving().empty()) return;
  for (int key = 0; key < kKeys; ++key) {
    if (Serves(next.state, key)) acknowledged_[key] = 0;
  }
  next.values = {};
  next.last_flush = shard.index + 1;
  shard.Append(std::move(next));
  shard.Sync();
  for (const auto& attempt : shard.attempts) attempt->changed.reset();
}

// Deletes garbage keys, and merges the synced slot map of a random shard, as the exchange of
// directories would.
void Simulation::Maintain(ShardId id, bool purges) {
  Replica next = At(id).now();
  for (int key = 0; purges && key < kKeys; ++key) {
    if (next.state.garbage.Contains(SlotOf(key))) next.values[key] = 0;
  }
  if (purges) next.state.garbage = {};
  next.state.directory.slots.Merge(At(AnyShard()).log.front().state.directory.slots);
  if (next.state != At(id).now().state) At(id).Append(std::move(next));
}

void Simulation::Request(ShardId source, ShardId target) {
  const auto first = static_cast<uint16_t>(random_.Below(kSlots));
  const SlotSet wanted({first, static_cast<uint16_t>(first + 1)});
  const SlotSet slots = wanted & At(source).now().state.owned;
  (void)Apply(source, {StepKind::kEnqueue, {.target = target, .slots = slots}}, {});
}

// --- Leaders ---

void Simulation::Lead(ShardId id) {
  Shard& shard = At(id);
  const ShardState& state = shard.now().state;
  std::erase_if(shard.attempts, [&](const auto& attempt) {
    const Migration* const migration = FindMigration(state.exports, attempt->named);
    return migration == nullptr || migration->ended() || (attempt->deposed && random_.OneIn(30));
  });
  for (const Migration& migration : state.exports) {
    const bool waits = migration.phase == Phase::kQueued && &migration != CurrentExport(state);
    const auto leads_it = [&](const auto& a) {
      return !a->deposed && a->named.number == migration.number;
    };
    if (migration.ended() || waits || std::ranges::any_of(shard.attempts, leads_it)) continue;
    shard.attempts.push_back(std::make_shared<Attempt>(Attempt{.named = migration}));
  }
  if (shard.attempts.empty()) return;
  const std::shared_ptr<Attempt> attempt = shard.attempts[random_.Below(shard.attempts.size())];
  if (!attempt->action) {
    Begin(attempt, *attempt->driver.Next(*FindMigration(state.exports, attempt->named)));
  } else if (attempt->action->step.kind == StepKind::kChunk) {
    Copy(attempt);
  }
}

void Simulation::Begin(const std::shared_ptr<Attempt>& attempt,
                       const ExportDriver::Action& action) {
  attempt->action = action;
  const Done done = [attempt, number = ++attempt->actions](const Status& status) {
    if (attempt->action && attempt->actions == number) End(*attempt, status);
  };
  switch (action.verb) {
    case Verb::kLog:
      return Propose(attempt->named.source, action.step, done);
    case Verb::kSend:
      return Send(action.step, {}, done);
    case Verb::kSync:
      At(attempt->named.source).Sync();
      return done({});
    case Verb::kCopy:
      for (int key = 0; key < kKeys; ++key) {
        const bool exists = At(attempt->named.source).now().values[key] != 0;
        if (exists && attempt->named.slots.Contains(SlotOf(key))) attempt->unsent.insert(key);
      }
      return;
    case Verb::kCopyRest:
      if (!attempt->changed) return done({StatusCode::kAborted, "flushed"});
      attempt->unsent = *attempt->changed;
  }
}

// Sends the next key. If none is left, resends an unacknowledged chunk or ends the round.
void Simulation::Copy(const std::shared_ptr<Attempt>& attempt) {
  std::vector<Chunk>& chunks = attempt->chunks;
  auto chunk = std::ranges::find(chunks, false, &Chunk::acknowledged);
  if (!attempt->unsent.empty()) {
    const int key = attempt->unsent.extract(attempt->unsent.begin()).value();
    chunk = chunks.insert(chunks.end(), {key, At(attempt->named.source).now().values[key]});
  } else if (chunk == chunks.end()) {
    return End(*attempt, {});
  } else if (!random_.OneIn(3)) {
    return;
  }
  Step step{StepKind::kChunk, attempt->named};
  step.migration.chunks = static_cast<uint64_t>(chunk - chunks.begin());
  Send(step, *chunk, [attempt, number = step.migration.chunks](const Status& status) {
    attempt->chunks[number].acknowledged |= status.ok();
    const bool copies = attempt->action && attempt->action->step.kind == StepKind::kChunk;
    if (copies && status.code() == StatusCode::kInvalidArgument) End(*attempt, status);
  });
}

void Simulation::End(Attempt& attempt, const Status& status) {
  attempt.driver.OnDone(*std::exchange(attempt.action, std::nullopt), status,
                        attempt.chunks.size());
}

// --- Runs ---

void Simulation::Advance() {
  ++now_ms_;
  const uint64_t choice = random_.Below(20);
  if (choice == 0) {
    Write();
  } else if (choice <= 2) {
    const bool purges = random_.OneIn(purge_one_in_);
    Maintain(AnyShard(), purges);
  } else if (choice <= 9) {
    Deliver();
  } else {
    Lead(AnyShard());
  }
  Check();
}

void Simulation::Inject(Fault fault, ShardId id) {
  Shard& shard = At(id);
  const size_t any = random_.Below(std::max<size_t>(in_flight_.size(), 1));
  switch (fault) {
    case Fault::kPowerCut:
      shard.log.resize(1 + (random_.OneIn(2) ? 0 : random_.Below(shard.log.size())));
      shard.Sync();
      [[fallthrough]];
    case Fault::kLeaderCrash:
      shard.attempts.clear();
      break;
    case Fault::kLeaderDeposed:
      for (const auto& attempt : shard.attempts) attempt->deposed = true;
      break;
    case Fault::kDelay:
      if (in_flight_.empty()) break;
      in_flight_.back().due_ms = now_ms_ + static_cast<int64_t>(random_.Below(60));
      std::ranges::rotate(in_flight_, in_flight_.end() - 1);
      break;
    case Fault::kLoss:
      if (!in_flight_.empty()) in_flight_.erase(in_flight_.begin() + static_cast<ptrdiff_t>(any));
      break;
    case Fault::kTimeout:
      for (const auto& attempt : shard.attempts) {
        if (attempt->action) End(*attempt, {StatusCode::kNetwork, "timeout"});
      }
      break;
    case Fault::kDuplicate:
      if (!in_flight_.empty() && in_flight_[any].is_message)
        in_flight_.insert(in_flight_.begin(), Delivery(in_flight_[any]));
      break;
    case Fault::kCancel:
      Propose(id, {StepKind::kCancel});
      break;
    case Fault::kGiveUp:
      if (const Migration* const import = CurrentImport(shard.now().state))
        Propose(id, {StepKind::kGiveUp, *import});
      break;
    case Fault::kFlush:
      Flush(id);
  }
  Check();
}

void Simulation::RunRandomly(int events) {
  // Each run disables a random subset of the faults, so that the others can lead to rarer states.
  const uint64_t enabled = random_.Next();
  const uint64_t pause = 4 + random_.Below(25);
  for (int i = 0; i < events && violation_.empty(); ++i) {
    if (random_.OneIn(20)) {
      const ShardId source = AnyShard();
      Request(source, AnyShard());
    }
    if (const uint64_t fault = random_.Below(kFaults);
        random_.OneIn(pause) && (enabled >> fault & 1) != 0)
      Inject(static_cast<Fault>(fault), AnyShard());
    Advance();
  }
}

void Simulation::Settle() {
  for (int i = 1; i < 20'000 && violation_.empty() && (migrating() || !in_flight_.empty()); ++i) {
    if (i % 200 == 0) Inject(Fault::kTimeout, AnyShard());  // A reply may have been lost.
    Advance();
  }
  if (migrating()) Fail("a migration never ends");
  for (ShardId id = 1; id <= kShards; ++id) Maintain(id, /*purges=*/true);
  Check();
  for (int key = 0; key < kKeys; ++key) {
    const auto serves = [key](const Shard& shard) { return Serves(shard.now().state, key); };
    const auto hoards = [&](const Shard& shard) {
      return !serves(shard) && shard.now().values[key] != 0;
    };
    if (std::ranges::none_of(shards_, serves)) Fail("no shard serves a slot");
    if (std::ranges::any_of(shards_, hoards)) Fail("a shard keeps a foreign key");
  }
}

void Simulation::Check() {
  std::array<int, kKeys> servers{};
  for (const Shard& shard : shards_) {
    const SlotSet served = shard.now().state.owned - shard.now().state.Frozen();
    for (int key = 0; key < kKeys; ++key) {
      if (!served.Contains(SlotOf(key))) continue;
      if (++servers[key] > 1) Fail("two shards serve a slot");
      if (shard.now().values[key] != acknowledged_[key]) Fail("an acknowledged write is lost");
    }
  }
}

void Simulation::Fail(const std::string& what) {
  if (violation_.empty()) violation_ = what;
}

}  // namespace kiwi::shards::sim
