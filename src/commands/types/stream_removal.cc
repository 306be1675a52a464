#include "commands/types/stream_removal.h"

#include <algorithm>
#include <iterator>
#include <set>

#include "base/numbers.h"
#include "commands/core/budget.h"
#include "commands/core/key_events.h"
#include "commands/core/spec.h"
#include "commands/types/effects.h"
#include "commands/types/stream_args.h"

namespace kiwi::commands {

using keyspace::Cow;
using keyspace::Object;
using keyspace::Stream;
using keyspace::StreamGroup;
using keyspace::StreamId;
using keyspace::StreamTrim;
using keyspace::StreamWriter;

namespace {

// Calls `visit(group, id)` for each of the ascending `ids` that is pending in a group.
template <typename Visit>
void ForEachPending(Context& ctx, const Stream& stream, const std::vector<StreamId>& ids,
                    Visit visit) {
  stream.groups().ForEach([&](const Cow<StreamGroup>& group) {
    Spend(ctx.budget, {.work = kElementWork});
    group->pending().VisitFrom(ids.front(), [&](const keyspace::PendingEntry& entry) {
      if (entry.id > ids.back()) return false;
      Spend(ctx.budget, {.work = kElementWork});
      if (std::ranges::binary_search(ids, entry.id)) visit(*group, entry.id);
      return true;
    });
  });
}

// Returns the ids of the entries that the trim removes, in ascending order.
std::vector<StreamId> ChooseTrimmed(Context& ctx, const Stream& stream, const StreamTrim& trim,
                                    ReferencePolicy policy) {
  keyspace::StreamRange range;
  uint64_t most = stream.size();
  if (trim.by == StreamTrim::By::kLength) {
    most -= std::min(most, trim.length);
  } else {
    range.to = trim.id;
    if (!range.to.Decrement()) return {};
  }
  if (trim.limit > 0) most = std::min(most, trim.limit);
  if (most == 0) return {};

  const bool spares_pending = policy == ReferencePolicy::kAcked;
  stream.groups().ForEach([&](const Cow<StreamGroup>& group) {
    if (spares_pending) range.to = std::min(range.to, group->last_id);
  });
  // The window doubles, so the cost follows the entries that are passed, and not all that are pending.
  std::vector<StreamId> ids;
  for (range.limit = most; ids.size() < most; range.limit *= 2) {
    std::vector<StreamId> window;
    stream.ForEach(range, [&](const keyspace::StreamEntry& entry) { window.push_back(entry.id); });
    if (window.empty() || !spares_pending) return ids.empty() ? window : ids;
    std::vector<StreamId> pending;
    ForEachPending(ctx, stream, window,
                   [&](const StreamGroup&, StreamId id) { pending.push_back(id); });
    std::ranges::sort(pending);
    std::ranges::set_difference(window, pending, std::back_inserter(ids));
    range.from = window.back();
    if (window.size() < range.limit || !range.from.Increment()) break;
  }
  ids.resize(std::min<size_t>(ids.size(), most));
  return ids;
}

// --- XDELEX and XACKDEL ---

struct DeleteArgs {
  ReferencePolicy policy = ReferencePolicy::kKeep;
  Args ids;
};

// Reads the policy and the list of ids from args[at] on. Returns the text of an error, if any.
std::string_view ParseDeleteArgs(Args args, size_t at, DeleteArgs* parsed) {
  bool has_policy = false;
  for (; at < args.size(); ++at) {
    if (const auto policy = ReferencePolicyNamed(args[at]); policy && !has_policy) {
      parsed->policy = *policy;
      has_policy = true;
      continue;
    }
    if (!EqualsIgnoreCase(args[at], "ids") || at + 1 == args.size()) return kSyntaxError;
    int64_t count = 0;
    if (!ParseInt64(args[++at], &count) || count < 1) {
      return "ERR Number of IDs must be a positive integer";
    }
    if (std::cmp_greater(count, args.size() - at - 1)) {
      return "ERR The `numids` parameter must match the number of arguments";
    }
    parsed->ids = args.subspan(at + 1, static_cast<size_t>(count));
    at += parsed->ids.size();
  }
  return parsed->ids.empty() ? "ERR IDS option is required" : "";
}

// The reply has one of these numbers for each id.
enum class DeleteResult : int8_t { kNotFound = -1, kDeleted = 1, kStillReferenced = 2 };

// Decides what XDELEX or XACKDEL does with each id. The stream must not change meanwhile.
class DeletePlanner {
 public:
  // `acknowledging` is the group of XACKDEL, and null for XDELEX.
  DeletePlanner(const Stream& stream, const StreamGroup* acknowledging, ReferencePolicy policy)
      : stream_(stream), entries_(stream), acknowledging_(acknowledging), policy_(policy) {}

  DeleteResult Add(StreamId id) {
    const bool repeated = !seen_.insert(id).second;
    if (acknowledging_ != nullptr) {
      if (repeated || acknowledging_->pending().Find(id) == nullptr) return DeleteResult::kNotFound;
      removal_.acknowledged[acknowledging_->name].push_back(id);
    }
    if (policy_ == ReferencePolicy::kAcked && IsReferenced(id))
      return DeleteResult::kStillReferenced;
    if (repeated) return DeleteResult::kNotFound;
    if (policy_ == ReferencePolicy::kDelete) AcknowledgeInOtherGroups(id);
    const bool exists = entries_.Find(id) != nullptr;
    if (exists) removal_.deleted.push_back(id);
    return exists || acknowledging_ != nullptr ? DeleteResult::kDeleted : DeleteResult::kNotFound;
  }

  const StreamRemoval& removal() const { return removal_; }

 private:
  bool IsPendingElsewhere(const StreamGroup& group, StreamId id) const {
    return &group != acknowledging_ && group.pending().Find(id) != nullptr;
  }

  bool IsReferenced(StreamId id) const {
    bool referenced = false;
    stream_.groups().ForEach([&](const Cow<StreamGroup>& group) {
      referenced = referenced || group->last_id < id || IsPendingElsewhere(*group, id);
    });
    return referenced;
  }

  void AcknowledgeInOtherGroups(StreamId id) {
    stream_.groups().ForEach([&](const Cow<StreamGroup>& group) {
      if (IsPendingElsewhere(*group, id)) removal_.acknowledged[group->name].push_back(id);
    });
  }

  const Stream& stream_;
  keyspace::StreamLookup entries_;
  const StreamGroup* const acknowledging_;
  const ReferencePolicy policy_;
  std::set<StreamId> seen_;
  StreamRemoval removal_;
};

template <bool kAcknowledges>
void DeleteEntries(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], keyspace::Type::kStream, &object)) return;
  DeleteArgs args;
  const std::string_view error = ParseDeleteArgs(ctx.args, kAcknowledges ? 3 : 2, &args);
  if (!error.empty()) return ctx.reply.Error(error);
  const StreamGroup* const group =
      kAcknowledges && object != nullptr ? StreamOf(*object).FindGroup(ctx.args[2]) : nullptr;

  std::vector<DeleteResult> results(args.ids.size(), DeleteResult::kNotFound);
  if (kAcknowledges ? group != nullptr : object != nullptr) {
    DeletePlanner planner(StreamOf(*object), group, args.policy);
    for (size_t i = 0; i < results.size(); ++i) {
      StreamId id;
      if (!StreamIdArg(ctx, args.ids[i], &id)) return;
      results[i] = planner.Add(id);
    }
    if (const StreamRemoval& removal = planner.removal(); !removal.empty()) {
      const bool deletes = removal.entries() > 0;
      StreamWriter stream(ctx.db, ctx.args[1],
                          deletes ? StreamWriter::Of::kEntries : StreamWriter::Of::kGroups);
      ApplyRemoval(ctx, removal, stream);
      if (deletes) AddKeyEvent(ctx, "xdel");
    }
  }
  ctx.reply.Array(results.size());
  for (const DeleteResult result : results) ctx.reply.Integer(static_cast<int64_t>(result));
}

// Each id may be looked up in each group.
Cost CostOfGroupLookups(const Command& /*command*/, Args args, const keyspace::Db& db) {
  const Object* const object = db.FindNoTouch(args[1]);
  if (object == nullptr || object->type() != keyspace::Type::kStream) return {};
  return {.work = static_cast<int64_t>(args.size() * StreamOf(*object).groups().size()) *
                  (kElementWork / 10)};
}

constexpr CommandSpec kStreamRemovalCommands[] = {
    Spec("xdelex", DeleteEntries<false>, -5, kWrite | kFast, kDeletesFromKey,
         {"key [KEEPREF | DELREF | ACKED] IDS numids id...", "8.2.0",
          "O(log(N)) for each id and group",
          "Removes entries from a stream, with regard to the groups that refer to them."},
         {.events = {'t'}, .effect = effects::AsNoted, .excess = CostOfGroupLookups}),
    Spec("xackdel", DeleteEntries<true>, -6, kWrite | kFast,
         OneKey(kKeyRW | kKeyUpdate | kKeyDelete),
         {"key group [KEEPREF | DELREF | ACKED] IDS numids id...", "8.2.0",
          "O(log(N)) for each id and group",
          "Acknowledges entries for a group and removes them from the stream."},
         {.events = {'t'}, .effect = effects::AsNoted, .excess = CostOfGroupLookups}),
};

}  // namespace

std::optional<ReferencePolicy> ReferencePolicyNamed(std::string_view option) {
  if (EqualsIgnoreCase(option, "keepref")) return ReferencePolicy::kKeep;
  if (EqualsIgnoreCase(option, "delref")) return ReferencePolicy::kDelete;
  if (EqualsIgnoreCase(option, "acked")) return ReferencePolicy::kAcked;
  return std::nullopt;
}

StreamRemoval PlanTrim(Context& ctx, const Stream& stream, const StreamTrim& trim,
                       ReferencePolicy policy) {
  const std::vector<StreamId> ids = ChooseTrimmed(ctx, stream, trim, policy);
  StreamRemoval removal;
  if (ids.empty()) return removal;
  if (policy == ReferencePolicy::kDelete) {
    ForEachPending(ctx, stream, ids, [&](const StreamGroup& group, StreamId id) {
      removal.acknowledged[group.name].push_back(id);
    });
  }
  // The first entries go by a trim, which leaves no gap. Those behind an entry that stays do.
  uint64_t visited = 0;
  stream.ForEach({.limit = ids.size()}, [&](const keyspace::StreamEntry& entry) {
    if (removal.trimmed == visited++ && entry.id == ids[removal.trimmed]) ++removal.trimmed;
  });
  removal.deleted.assign(ids.begin() + static_cast<std::ptrdiff_t>(removal.trimmed), ids.end());
  return removal;
}

void ApplyRemoval(Context& ctx, const StreamRemoval& removal, StreamWriter& stream) {
  const std::string_view key = ctx.args[1];
  for (const auto& [name, ids] : removal.acknowledged) {
    for (const StreamId id : ids) {
      stream->ChangeGroup(name, [id](StreamGroup& group) { group.RemovePending(id); });
      NoteEffect(ctx, "xack", key, name, StreamIdText(id));
    }
  }
  if (removal.trimmed > 0) {
    stream.Trim({.by = StreamTrim::By::kLength, .length = stream->size() - removal.trimmed});
    NoteEffect(ctx, "xtrim", key, "MAXLEN", "=", std::to_string(stream->size()));
  }
  for (const StreamId id : removal.deleted) {
    stream->Remove(id);
    NoteEffect(ctx, "xdel", key, StreamIdText(id));
  }
}

Family StreamRemovalCommands() { return {Group::kStream, kStreamRemovalCommands}; }

}  // namespace kiwi::commands
