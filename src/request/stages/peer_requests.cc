#include "request/stages/peer_requests.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "base/numbers.h"
#include "base/text.h"
#include "clients/pubsub/invalidations.h"
#include "commands/core/args.h"
#include "commands/core/once_call.h"
#include "engine/errors.h"
#include "engine/thread_state.h"
#include "request/stages/admission.h"

namespace kiwi::request {

using commands::Special;

namespace {

// Returns the id after REDIRECT in a CLIENT TRACKING command, or 0 if there is no valid one.
uint64_t RedirectIdOf(commands::Args args) {
  for (size_t i = 3; i + 1 < args.size(); ++i) {
    if (commands::EqualsIgnoreCase(args[i], "prefix")) {
      ++i;
    } else if (commands::EqualsIgnoreCase(args[i], "redirect")) {
      int64_t id = 0;
      return ParseInt64(args[i + 1], &id) && id > 0 ? static_cast<uint64_t>(id) : 0;
    }
  }
  return 0;
}

// Returns the later access, with the higher of the two counters. Adding them would count each write
// once for each node.
keyspace::Access CombineAccesses(keyspace::Access own, keyspace::Access other, uint32_t now_s,
                                 const keyspace::KeyspaceOptions& options) {
  if (other.bits() == 0) return own;
  if (own.bits() == 0) return other;
  const keyspace::FrequencyScale scale = keyspace::CountsAccesses(options.eviction_policy())
                                             ? options.frequency_scale()
                                             : keyspace::FrequencyScale{.decay_minutes = 0};
  const uint32_t last_s = now_s - std::min(own.IdleSeconds(now_s), other.IdleSeconds(now_s));
  return keyspace::Access(last_s,
                          std::max(own.Frequency(last_s, scale), other.Frequency(last_s, scale)));
}

}  // namespace

std::optional<Step> PeerLookups::LookUp(Batch& batch, Request& request) {
  if (request.looked_up) {
    if (!batch.finish_lookup) return std::nullopt;
    if (engine::CurrentLoop() != nullptr) return Step::kMoveToWorker;  // The replies may be large.
    return std::exchange(batch.finish_lookup, nullptr)();
  }
  const commands::Args args = batch.ArgsOf(request);
  switch (request.command->spec->special) {
    case Special::kEvalSha:
      return LookUpScripts(batch, request, args.subspan(1, 1));
    case Special::kScriptShas:
      return LookUpScripts(batch, request, args.subspan(2));
    case Special::kOnce: {
      const std::optional<commands::InnerCall> inner = FindInnerCall(*request.command, args);
      if (!inner || !inner->command.Is(Special::kEvalSha)) return std::nullopt;
      return LookUpScripts(batch, request, inner->args.subspan(1, 1));
    }
    case Special::kTracking:
      return LookUpTarget(batch, request);
    case Special::kAccessTime:
      return LookUpAccesses(batch, request);
    default:
      return std::nullopt;
  }
}

Event PeerLookups::BeginRound(Batch& batch, Request& request, runtime::Future<Status> ended,
                              std::function<std::optional<Step>()> finish) {
  request.looked_up = true;
  batch.finish_lookup = std::move(finish);
  return {std::move(ended)};
}

std::optional<Step> PeerLookups::LookUpScripts(Batch& batch, Request& request,
                                               commands::Args shas) {
  constexpr size_t kShaLength = 40;
  // The request shares its link with other requests, so a client must not choose its size.
  constexpr size_t kShasMax = 1000;
  std::vector<std::string> missing;
  for (const std::string_view sha : shas) {
    if (missing.size() == kShasMax) break;
    if (sha.size() != kShaLength || scripts_.Find(sha).script != nullptr) continue;
    std::string lower = AsciiLower(sha);
    if (scripts_.Find(lower).script == nullptr) missing.push_back(std::move(lower));
  }
  if (missing.empty()) return std::nullopt;
  // Catch up first. The script may be in the log, and an earlier flush must not remove the copy.
  if (const std::optional<Step> step = admission_.AdmitRead(batch, request)) return step;
  std::ranges::sort(missing);
  missing.erase(std::unique(missing.begin(), missing.end()), missing.end());
  return batch.Await([this, &batch, &request, missing = std::move(missing)] {
    return AskForScripts(batch, request, missing);
  });
}

Event PeerLookups::AskForScripts(Batch& batch, Request& request,
                                 const std::vector<std::string>& missing) {
  const peers::Round<FoundScripts> round = peers_.CallAll(kFindScripts, missing);
  return BeginRound(batch, request, round.ended, [this, outcome = round.outcome] {
    for (const auto& [node, reply] : outcome->replies) {
      keyspace::ScriptStore::State found;
      if (!keyspace::ScriptStore::Decode(reply.scripts, &found).ok()) continue;
      for (const keyspace::ScriptRef& script : found.scripts)
        scripts_.Remember(script, reply.as_of);
    }
    return std::nullopt;
  });
}

std::optional<Step> PeerLookups::LookUpTarget(Batch& batch, Request& request) {
  const uint64_t id = RedirectIdOf(batch.ArgsOf(request));
  if (id == 0 || clients_.Issued(id)) return std::nullopt;
  return batch.Await([this, &batch, &request, id] { return AskForTarget(batch, request, id); });
}

Event PeerLookups::AskForTarget(Batch& batch, Request& request, uint64_t id) {
  const peers::Round<ClientCount> round = peers_.CallAll(kFindRedirectTarget, id);
  const auto finish = [&batch, id, outcome = round.outcome]() -> std::optional<Step> {
    pubsub::RedirectTarget target;
    for (const auto& [node, reply] : outcome->replies) {
      if (reply.count != 0) target = {.id = id, .node = node};
    }
    batch.session().tracking().NoteLocated(target);
    if (target.id != 0 || outcome->silent.empty()) return std::nullopt;
    return batch.Reject(std::string(engine::kNoRedirectTargetError) + ", or belongs to " +
                        outcome->NameSilent() + ", which did not answer");
  };
  return BeginRound(batch, request, round.ended, finish);
}

std::optional<Step> PeerLookups::LookUpAccesses(Batch& batch, Request& request) {
  // The request shares its link with other requests, so a client must not choose its size.
  constexpr size_t kKeyBytesMax = 64 << 10;
  if (!server_.keyspace->SharesAccessTimes()) return std::nullopt;
  if (batch.ArgsOf(request)[2].size() > kKeyBytesMax)
    return batch.Reject("ERR the other nodes cannot be asked about a key of more than 64 KB");
  if (const std::optional<Step> step = admission_.AdmitRead(batch, request)) return step;
  return batch.Await([this, &batch, &request] {
    const peers::Round<KeyAccesses> round =
        peers_.CallAll(kFindAccesses, std::string(batch.ArgsOf(request)[2]));
    return BeginRound(batch, request, round.ended,
                      [this, &batch, &request, outcome = round.outcome] {
                        return AdoptAccesses(batch, request, *outcome);
                      });
  });
}

// Records the other members' accesses in this node's key, where the handler then finds them.
std::optional<Step> PeerLookups::AdoptAccesses(Batch& batch, Request& request,
                                               const peers::Outcome<KeyAccesses>& outcome) {
  if (!outcome.silent.empty()) {
    return batch.Reject("TRYAGAIN " + outcome.NameSilent() +
                        " did not answer, and may have served reads of this key");
  }
  const std::string_view key = batch.ArgsOf(request)[2];
  keyspace::StripeSet stripes;
  stripes.AddKey(key);
  for (const auto& [node, reply] : outcome.replies) {
    if (reply.locked) {
      constexpr uint16_t kRetriesMax = 100;  // The pauses add up to five seconds.
      if (request.retries >= kRetriesMax)
        return batch.Reject("TRYAGAIN another node is busy with a long write to this key");
      request.looked_up = false;
      return batch.RetryAfter((request.retries + 1) * 1ms);
    }
    for (const KeyAccesses::InDatabase& found : reply.found) {
      if (std::cmp_greater_equal(found.db, keyspace_.databases())) continue;
      server_.keyspace->Read(static_cast<int>(found.db), stripes, [&](keyspace::Db& db) {
        const keyspace::Object* const object = db.FindNoTouch(key);
        if (object == nullptr) return;
        object->NoteAccess(CombineAccesses(object->access(), keyspace::Access::FromBits(found.bits),
                                           static_cast<uint32_t>(db.display_ms() / 1000),
                                           keyspace_.options()));
      });
    }
  }
  return std::nullopt;
}

}  // namespace kiwi::request
