#include "engine/once.h"

#include <algorithm>
#include <optional>

#include "base/coding.h"
#include "base/hash.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/cluster_mode.h"
#include "commands/core/handler_call.h"
#include "commands/core/once_call.h"
#include "commands/core/runaways.h"
#include "commands/core/spec.h"
#include "commands/scripting/script_call.h"
#include "keyspace/change.h"
#include "keyspace/slot_states.h"
#include "keyspace/types/string_value.h"
#include "net/resp/reply_check.h"

namespace kiwi::commands {
namespace {

// The prefix of every ONCE receipt. No UTF-8 text begins with it, so ordinary strings are not
// mistaken for receipts.
constexpr std::string_view kReceiptMagic = "\xffonce1";
constexpr size_t kFingerprintBytes = 20;

// --- keys and memory ---

// Appends the argument positions of the receipt key and of the inner call's keys. The arguments of
// `inner` are the tail of `args`.
void AddOnceKeys(Args args, const std::optional<InnerCall>& inner, std::vector<int>* positions) {
  positions->push_back(1);
  if (!inner) return;
  std::vector<int> keys;
  CommandTable::KeyPositions(inner->command, inner->args, &keys);
  const auto begin = static_cast<int>(args.size() - inner->args.size());
  for (const int key : keys) positions->push_back(begin + key);
  if (CommandTable::Stripes(inner->command, inner->args).bits() == ~uint64_t{0})
    positions->push_back(kUnnamedKeys);
}

bool FindOnceKeys(Args args, std::vector<int>* positions) {
  if (args.size() < kOnceArgs) return false;
  AddOnceKeys(args, FindWrappable(args.subspan(kOnceArgs)), positions);
  return true;
}

std::optional<InnerCall> FindLoggedInner(Args args) {
  const Args inner = args.subspan(kLoggedOnceArgs);
  if (inner.empty() || inner[0] != kLoggedScript) return FindWrappable(inner);
  const Command& script = *CommandTable::Get().Find(inner);
  if (!CommandTable::ArityOk(script, inner.size())) return std::nullopt;
  return InnerCall{script, inner};
}

bool FindLoggedOnceKeys(Args args, std::vector<int>* positions) {
  if (args.size() < kLoggedOnceArgs) return false;
  AddOnceKeys(args, FindLoggedInner(args), positions);
  return true;
}

// Estimates the memory of the inner call and its receipt. The reply stored in the receipt is
// unknown and not counted.
uint64_t OnceGrowth(Args args, const keyspace::Db* db) {
  const uint64_t receipt = GrowthOfArgs(args.first(kOnceArgs));
  const std::optional<InnerCall> inner = FindWrappable(args.subspan(kOnceArgs));
  const uint64_t growth = inner ? GrowthOf(inner->command, inner->args, db) : 0;
  return std::min(growth, kUnknownGrowth - receipt) + receipt;
}

std::string_view OnceClusterModeError(Args args) {
  const std::optional<InnerCall> inner = FindWrappable(args.subspan(kOnceArgs));
  return inner ? ClusterModeError(inner->command, inner->args) : std::string_view();
}

// --- apply ---

// Answers a retry with the reply stored in its receipt. The receipt is fully validated, because
// clients can overwrite its key.
void ReplyFromReceipt(Context& ctx, const keyspace::Object& object, const LoggedOnce& logged) {
  constexpr std::string_view kNoReceipt = "ERR the receipt key of ONCE holds no valid receipt";
  if (!IsReceipt(object)) return ctx.reply.Error(kNoReceipt);
  keyspace::StringScratch scratch;
  std::string_view rest = keyspace::StringBytes(object, scratch).substr(kReceiptMagic.size());
  if (!rest.starts_with(logged.fingerprint)) {
    return ctx.reply.Error(
        "ERR the receipt key of ONCE was used for another command or protocol version");
  }
  rest.remove_prefix(logged.fingerprint.size());
  if (rest.empty())
    return ctx.reply.Error("NOREPLY the command has run, but its reply was too large to keep");
  if (rest.size() > kReceiptReplyBytesMax || !resp::IsOneReply(rest, logged.resp_version))
    return ctx.reply.Error(kNoReceipt);
  ctx.reply.buffer().append(rest);
}

// Runs a call inside ONCE. No part of its reply is deferred, because the size of the reply decides
// whether the receipt stores it.
void CallNested(Context& ctx, const InnerCall& call, resp::ReplyWriter& reply) {
  CallHandler(ctx.keyspace, call.command,
              {.args = call.args,
               .db = ctx.db.index(),
               .access = ctx.db.access(),
               .seed = ctx.seed,
               .client_id = ctx.db.access().cause->client_id},
              reply);
}

// Stores the receipt with an ordinary SET, so that listeners and Redis replicas do not need to
// understand ONCE.
void StoreReceipt(Context& ctx, std::string_view fingerprint, std::string_view reply) {
  std::string receipt(kReceiptMagic);
  receipt.append(fingerprint);
  if (reply.size() <= kReceiptReplyBytesMax) receipt.append(reply);
  const std::string_view args[] = {"set", ctx.args[1], receipt, "ex", ctx.args[2]};
  std::string ignored;
  resp::ReplyWriter writer(&ignored, 2);
  CallNested(ctx, {*CommandTable::Get().Find(args), args}, writer);
}

void RunOnce(Context& ctx) {
  if (!ctx.keyspace.slots().serves(KeySlot(ctx.args[1]))) return ctx.reply.Error(kSlotMovingError);
  const LoggedOnce logged{.resp_version = ctx.args[3] == "3" ? 3 : 2,
                          .fingerprint = ctx.args[4],
                          .refusal = ctx.args[5]};
  if (const keyspace::Object* const receipt = ctx.db.FindNoTouch(ctx.args[1]))
    return ReplyFromReceipt(ctx, *receipt, logged);
  if (!logged.refusal.empty()) return ctx.reply.Error(logged.refusal);
  const std::optional<InnerCall> inner = FindLoggedInner(ctx.args);
  if (!inner) return ctx.reply.Error(kSyntaxError);

  // Store no receipt for NOSCRIPT or BUSY, because the client will retry with the same receipt key.
  const bool runs = inner->args[0] != kLoggedScript || !WillNotStart(ctx, inner->args[1]);
  // Use the logged protocol version, not that of ctx.reply, so that all nodes store the same reply.
  // For the same reason, a reply that a receipt can hold needs no reservation.
  std::string& replies = ctx.reply.buffer();
  const size_t begin = replies.size();
  resp::ReplyWriter reply(&replies, logged.resp_version, ctx.reply.reply_memory(),
                          kReceiptReplyBytesMax);
  if (ctx.reply.discards()) reply.DiscardAfter(begin + kReceiptReplyBytesMax);
  CallNested(ctx, *inner, reply);
  const std::string_view text = std::string_view(replies).substr(begin);
  // An error is complete even if the handler wrote a long reply first, and then took it back.
  // Taking a reply back does not reset discarded_bytes, so a handler may replace its reply only
  // with an error. Any other replacement would be stored only by the node that discards nothing.
  const bool complete = reply.discarded_bytes() == 0 || text.starts_with('-');
  const bool busy = inner->args[0] != kLoggedScript && text.starts_with('-') &&
                    text.substr(1).starts_with(kAfterRunaways);
  if (runs && !busy) StoreReceipt(ctx, logged.fingerprint, complete ? text : std::string_view());
}

constexpr KeySpec kOnceKeys[] = {
    {.flags = kKeyRW | kKeyAccess | kKeyInsert, .begin = 1},
    {.flags = kKeyRW | kKeyAccess | kKeyUpdate,
     .notes = "The keys of the inner command follow from its own specifications",
     .unknown = true},
};

constexpr CommandSpec kOnceCommands[] = {
    // ONCE is not flagged kDenyOom, because a retry must find its receipt even if the server is out
    // of memory.
    Spec("once", nullptr, -4, kWrite | kNoScript | kNoMulti | kMovableKeys,
         {.keys = {1, 1, 1}, .key_specs = kOnceKeys, .find_keys = FindOnceKeys},
         {"receipt-key seconds command [arg...]", "7.0.0", "That of the inner command",
          "Runs a write or a script once, and returns the stored reply on a retry."},
         {.categories = kCatSlow,
          .growth = OnceGrowth,
          .special = Special::kOnce,
          .cluster_mode_error = OnceClusterModeError,
          .cost = NoCost}),
    Spec(kLoggedOnce, RunOnce, -static_cast<int>(kLoggedOnceArgs), kWrite | kInternal,
         {.find_keys = FindLoggedOnceKeys},
         {"", "7.0.0", "That of the inner command", "A call of ONCE, as the log holds it."}),
};

}  // namespace

std::string OnceFingerprint(Args args, int resp_version) {
  std::string request(1, static_cast<char>(resp_version));
  for (const std::string_view arg : args) PutLengthPrefixed(&request, arg);
  return Sha1Hex(request).substr(0, kFingerprintBytes);
}

std::vector<std::string_view> LoggedOnceArgs(Args args, const LoggedOnce& logged) {
  const std::string_view version = logged.resp_version == 3 ? "3" : "2";
  std::vector<std::string_view> out = {kLoggedOnce,        args[1],       args[2], version,
                                       logged.fingerprint, logged.refusal};
  out.insert(out.end(), logged.inner.begin(), logged.inner.end());
  return out;
}

std::vector<std::string_view> RefusedOnceArgs(Args logged, std::string_view refusal) {
  std::vector<std::string_view> out(logged.begin(), logged.begin() + kLoggedOnceArgs);
  out.back() = refusal;
  return out;
}

bool IsReceipt(const keyspace::Object& object) {
  keyspace::StringScratch scratch;
  return object.type() == keyspace::Type::kString && !object.cold() &&
         keyspace::StringBytes(object, scratch).starts_with(kReceiptMagic);
}

Family OnceCommands() { return {Group::kGeneric, kOnceCommands}; }

}  // namespace kiwi::commands
