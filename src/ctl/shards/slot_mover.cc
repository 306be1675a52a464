#include "ctl/shards/slot_mover.h"

#include <algorithm>
#include <cstdint>
#include <set>
#include <utility>

namespace kiwi::ctl {
namespace {

constexpr int kMigrationAttemptsMax = 10;

bool IsExport(const Value& migration) { return migration["operation"].text == "EXPORT"; }

bool HasEnded(const Value& migration) {
  const std::string& state = migration["state"].text;
  return state == "success" || state == "failed" || state == "cancelled";
}

// An Attempt asks the source for one migration, and follows it to its end.
class Attempt {
 public:
  Attempt(DirectoryClient* directory, Shard source, Shard target, shard::SlotSet slots)
      : directory_(*directory),
        source_(std::move(source)),
        target_(std::move(target)),
        slots_(std::move(slots)) {}

  // Returns kNotLeader if the migration has failed and either shard has had an election meanwhile.
  Status Run(FunctionRef<void(const std::string&)> report) {
    KIWI_ASSIGN_OR_RETURN(const int64_t term, Term());
    KIWI_ASSIGN_OR_RETURN(const Value before, Migrations());
    for (const Value& migration : before.items) earlier_.insert(migration["name"].text);

    // A request whose reply was lost is sent again and then refused, so only the list tells the outcome.
    const Status asked = directory_.Tell(source_, Request()).status();
    if (!asked.ok() && asked.code() != StatusCode::kInvalidArgument) return asked;
    KIWI_ASSIGN_OR_RETURN(const Value migration, AwaitEnd(report));
    if (migration["state"].text == "success") return {};
    if (migration["state"].text == "cancelled") {
      return {StatusCode::kAborted, "somebody has cancelled the migration"};
    }
    if (contended_) return {StatusCode::kBusy, "another migration has come first"};

    KIWI_ASSIGN_OR_RETURN(const bool elected, HasElected(term));
    return {elected ? StatusCode::kNotLeader : StatusCode::kUnavailable,
            asked.ok() ? "the migration has failed: " + migration["message"].text
                       : std::string(asked.message())};
  }

 private:
  Result<int64_t> Term() {
    KIWI_ASSIGN_OR_RETURN(const Value status, directory_.Tell(source_, {"RAFT.STATUS"}));
    return status["term"].number();
  }

  // The target may be unreachable, so only the first shard is asked about it.
  Result<bool> HasElected(int64_t source_term) {
    KIWI_ASSIGN_OR_RETURN(const int64_t term, Term());
    KIWI_ASSIGN_OR_RETURN(const Topology topology, directory_.Read());
    const Shard* const target = topology.Find(target_.id);
    return term != source_term ||
           (target != nullptr && target->ok && target->leader != target_.leader);
  }

  Result<Value> Migrations() { return directory_.Tell(source_, {"CLUSTER", "GETSLOTMIGRATIONS"}); }

  std::vector<std::string> Request() const {
    std::vector<std::string> words = {"CLUSTER", "MIGRATESLOTS", "SLOTSRANGE"};
    for (const shard::SlotRange& range : slots_.ranges()) {
      words.insert(words.end(), {std::to_string(range.first), std::to_string(range.last)});
    }
    words.insert(words.end(), {"NODE", target_.nodes.front().name});
    return words;
  }

  // Returns this attempt's entry in the source's list, or an empty value. Notes the entries of others.
  Result<Value> Look() {
    KIWI_ASSIGN_OR_RETURN(const Value migrations, Migrations());
    Value own;
    for (const Value& migration : migrations.items) {
      const bool is_new = !earlier_.contains(migration["name"].text);
      if (is_new && !own.list && IsOwn(migration)) {
        own = migration;
      } else if (is_new || !HasEnded(migration)) {
        contended_ = true;
      }
    }
    return own;
  }

  bool IsOwn(const Value& migration) const {
    const Result<shard::SlotSet> slots = ParseSlots(migration["slot_ranges"].text);
    return IsExport(migration) && slots.ok() && *slots == slots_;
  }

  Result<Value> AwaitEnd(FunctionRef<void(const std::string&)> report) {
    Result<Value> own = Value();
    std::string reported;
    const auto ended = [&](const Topology&) {
      own = Look();
      if (!own.ok() || !own->list || HasEnded(*own)) return true;
      const std::string& state = (*own)["state"].text;
      // The state stays "aborting" for as long as the target is unreachable.
      if (state == "aborting") return true;
      if (std::exchange(reported, state) != state) report(state);
      return false;
    };
    KIWI_RETURN_IF_ERROR(directory_.Await(ended).status());
    return own;
  }

  DirectoryClient& directory_;
  const Shard source_;
  const Shard target_;
  const shard::SlotSet slots_;
  std::set<std::string> earlier_;  // These migrations were listed before the request.
  bool contended_ = false;
};

bool HasArrived(const Topology& topology, const SlotMove& move) {
  const Shard* const source = topology.Find(move.source);
  return source == nullptr || !source->slots.Overlaps(move.slots);
}

}  // namespace

std::vector<Value> RunningExports(const Value& migrations) {
  std::vector<Value> running = migrations.items;
  std::erase_if(running, [](const Value& entry) { return !IsExport(entry) || HasEnded(entry); });
  return running;
}

Result<Topology> AwaitNoMigration(DirectoryClient* directory) {
  return directory->Await([](const Topology& topology) {
    return std::ranges::none_of(topology.shards, &Shard::migrating);
  });
}

Status MoveSlots(DirectoryClient* directory, const SlotMove& move,
                 FunctionRef<void(const std::string&)> report) {
  for (int attempt = 1;; ++attempt) {
    KIWI_ASSIGN_OR_RETURN(const Topology topology, AwaitNoMigration(directory));
    const Shard* const source = topology.Find(move.source);
    const Shard* const target = topology.Find(move.target);
    if (target != nullptr && target->slots.Contains(move.slots)) return {};
    if (source == nullptr || target == nullptr || !source->slots.Contains(move.slots)) {
      return {StatusCode::kBusy, "the slots have moved meanwhile"};
    }
    Status status = Attempt(directory, *source, *target, move.slots).Run(report);
    if (status.ok()) break;
    // The balancer may have been faster.
    if (const Result<Topology> now = directory->Read(); now.ok() && HasArrived(*now, move))
      continue;
    if (status.code() != StatusCode::kNotLeader || attempt == kMigrationAttemptsMax) return status;
    report(std::string(status.message()) + "; trying again");
  }
  return directory->Await([&move](const Topology& now) { return HasArrived(now, move); }).status();
}

}  // namespace kiwi::ctl
