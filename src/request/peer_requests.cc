#include "request/peer_requests.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "base/fields.h"
#include "base/numbers.h"
#include "base/text.h"
#include "clients/pubsub/invalidations.h"
#include "commands/core/args.h"
#include "commands/core/once_call.h"
#include "request/admission.h"
#include "request/command_recorder.h"
#include "request/dispatcher.h"
#include "request/errors.h"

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

}  // namespace

std::optional<Step> PeerLookups::LookUp(Batch& batch, Request& request) {
  if (request.looked_up && batch.lookup == nullptr) return std::nullopt;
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
    default:
      return std::nullopt;
  }
}

Step PeerLookups::Ask(Batch& batch, Request& request, const PeerRequest& lookup) {
  if (batch.has_pending_writes()) return Step::kEndPass;
  request.looked_up = true;
  batch.lookup = peers_.Ask(Encode(lookup), kShortPeerWaitMs);
  batch.pass.needs_worker = true;  // The answers may be large.
  const bool waits = peers_.Await(*batch.lookup, [this, &batch] { dispatcher_.Resume(batch); });
  return waits ? Step::kBlocked : Step::kMoveToWorker;
}

std::optional<Step> PeerLookups::LookUpScripts(Batch& batch, Request& request,
                                               commands::Args shas) {
  if (!request.looked_up) {
    constexpr size_t kShaLength = 40;
    // The request shares its link with forwarded writes, so a client must not choose its size.
    constexpr size_t kShasMax = 1000;
    FindScripts missing;
    for (const std::string_view sha : shas) {
      if (missing.shas.size() == kShasMax) break;
      if (sha.size() != kShaLength || scripts_.Find(sha).script != nullptr) continue;
      std::string lower = AsciiLower(sha);
      if (scripts_.Find(lower).script == nullptr) missing.shas.push_back(std::move(lower));
    }
    if (missing.shas.empty()) return std::nullopt;
    // Catch up first. The script may be in the log, and an earlier flush must not remove the copy.
    if (const std::optional<Step> step = admission_.AdmitRead(batch, request)) return step;
    std::ranges::sort(missing.shas);
    missing.shas.erase(std::unique(missing.shas.begin(), missing.shas.end()), missing.shas.end());
    return Ask(batch, request, missing);
  }
  const std::shared_ptr<peers::Call> call = std::move(batch.lookup);
  for (const auto& [node, answer] : call->outcome().answers) {
    keyspace::ScriptStore::State found;
    if (!keyspace::ScriptStore::Decode(answer.text, &found).ok()) continue;
    for (const keyspace::ScriptRef& script : found.scripts)
      scripts_.Remember(script, answer.number);
  }
  return std::nullopt;
}

std::optional<Step> PeerLookups::LookUpTarget(Batch& batch, Request& request) {
  const uint64_t id = RedirectIdOf(batch.ArgsOf(request));
  if (id == 0 || clients_.Issued(id)) return std::nullopt;
  if (!request.looked_up) return Ask(batch, request, FindRedirectTarget{id});
  const std::shared_ptr<peers::Call> call = std::move(batch.lookup);
  const peers::Outcome& outcome = call->outcome();
  pubsub::RedirectTarget target;
  for (const auto& [node, answer] : outcome.answers) {
    if (answer.number != 0) target = {.id = id, .node = node};
  }
  batch.session().tracking().NoteLocated(target);
  if (target.id != 0 || outcome.silent.empty()) return std::nullopt;
  return recorder_.Reject(batch, request,
                          std::string(kNoRedirectTargetError) + ", or belongs to " +
                              outcome.NameSilent() + ", which did not answer");
}

}  // namespace kiwi::request
