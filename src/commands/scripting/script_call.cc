#include "commands/scripting/script_call.h"

#include <algorithm>
#include <bit>
#include <memory>
#include <optional>
#include <utility>

#include "base/check.h"
#include "base/coding.h"
#include "base/hash.h"
#include "base/memory_account.h"
#include "base/numbers.h"
#include "base/text.h"
#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/runaways.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"
#include "commands/core/subscriber_table.h"
#include "commands/scripting/lua/interpreter.h"
#include "commands/scripting/script_host.h"
#include "keyspace/old_rules.h"
#include "keyspace/write_checksum.h"

namespace kiwi::commands {
namespace {

using keyspace::ScriptStore;

constexpr size_t kShaBytes = 40;

// How a logged call identifies its script or function. EVAL always carries the script's text, so
// that it still runs if a SCRIPT FLUSH precedes it in the log.
enum LoggedKind : uint8_t {
  // By script text. Nodes store the script only if the same text is soon sent again.
  kByText = 't',
  kByStoredText = 'T',  // By script text. All nodes store the script.
  kBySha = 'h',
  kByFunction = 'f',
};
enum LoggedFlag : uint8_t {
  kLoggedOutOfMemory = 1,
  kLoggedClusterMode = 2,
  kLoggedRestricted = 4,
  kLoggedRenames = 8,
  kLoggedAllowAll = 16,
  kLoggedHeadroom = 32,
  kLoggedTierMemory = 64,      // From feature level 4 on.
  kLoggedFullDatabases = 128,  // From feature level 5 on, as maxmemory-per-database.
};

struct LoggedName {
  uint8_t kind = kByText;
  ScriptAdmission admission;
  std::optional<std::string_view> user;  // Absent for an unrestricted user.
  std::string_view body;
};

std::optional<std::string_view> LoggedUser(const acl::AclUser& user) {
  if (user.permissions.unrestricted()) return std::nullopt;
  return user.name;
}

std::string EncodeLoggedName(const LoggedName& name) {
  const ScriptAdmission& admission = name.admission;
  std::string out;
  PutFixed(&out, name.kind);
  PutFixed(
      &out,
      static_cast<uint8_t>(
          (admission.out_of_memory ? kLoggedOutOfMemory : 0) |
          (admission.limit == MemoryLimit::kTierMemory ? kLoggedTierMemory : 0) |
          (admission.full_databases != 0 ? kLoggedFullDatabases : 0) |
          (admission.cluster_mode ? kLoggedClusterMode : 0) |
          (admission.allow_all ? kLoggedAllowAll : 0) | (admission.headroom ? kLoggedHeadroom : 0) |
          (name.user ? kLoggedRestricted : 0) | (admission.renames.empty() ? 0 : kLoggedRenames)));
  PutLengthPrefixed(&out, admission.write_error);
  PutLengthPrefixed(&out, admission.receivers);
  PutLengthPrefixed(&out, name.user.value_or(""));
  if (!admission.renames.empty()) PutLengthPrefixed(&out, admission.renames);
  if (const auto& room = admission.headroom) {
    for (const uint64_t bytes : {room->free, room->reserved, room->overruns})
      PutVarint(&out, bytes);
  }
  if (admission.full_databases != 0) PutVarint(&out, admission.full_databases);
  return out.append(name.body);
}

// Returns false if the text is malformed.
bool ParseLoggedName(std::string_view in, LoggedName* name) {
  ScriptAdmission& admission = name->admission;
  uint8_t flags = 0;
  std::string_view user;
  if (!GetFixed(&in, &name->kind) || !GetFixed(&in, &flags) ||
      !GetLengthPrefixed(&in, &admission.write_error) ||
      !GetLengthPrefixed(&in, &admission.receivers) || !GetLengthPrefixed(&in, &user)) {
    return false;
  }
  if ((flags & kLoggedRenames) != 0 && !GetLengthPrefixed(&in, &admission.renames)) return false;
  if ((flags & kLoggedHeadroom) != 0) {
    Headroom& room = admission.headroom.emplace();
    for (uint64_t* const bytes : {&room.free, &room.reserved, &room.overruns}) {
      if (!GetVarint(&in, bytes)) return false;
    }
  }
  if ((flags & kLoggedFullDatabases) != 0 && !GetVarint(&in, &admission.full_databases))
    return false;
  admission.out_of_memory = (flags & kLoggedOutOfMemory) != 0;
  if ((flags & kLoggedTierMemory) != 0) admission.limit = MemoryLimit::kTierMemory;
  admission.cluster_mode = (flags & kLoggedClusterMode) != 0;
  admission.allow_all = (flags & kLoggedAllowAll) != 0;
  if ((flags & kLoggedRestricted) != 0) name->user = user;
  name->body = in;
  return true;
}

enum class Kind : uint8_t { kText, kSha, kFunction };

struct CallForm {
  Kind kind = Kind::kText;
  bool read_only = false;
};

CallForm FormOf(std::string_view command) {
  static constexpr Keyword<CallForm> kForms[] = {
      {"evalsha", {Kind::kSha}},        {"eval", {Kind::kText}},
      {"fcall", {Kind::kFunction}},     {"evalsha_ro", {Kind::kSha, true}},
      {"eval_ro", {Kind::kText, true}}, {"fcall_ro", {Kind::kFunction, true}}};
  return FindKeyword(command, kForms).value_or(CallForm());
}

ScriptTarget Target(keyspace::ScriptRef script, bool replicated) {
  if (script == nullptr) return {.error = std::string(kUnknownScript)};
  const auto* const found = script.get();
  return {.program = script,
          .script = std::move(script),
          .name = found->sha,
          .flags = found->flags,
          .replicated = replicated};
}

ScriptTarget FunctionTarget(std::string_view name, const ScriptStore& scripts) {
  const ScriptStore::FoundFunction found = scripts.FindFunction(name);
  if (found.library == nullptr) return {.error = "ERR Function not found"};
  return {.program = found.library,
          .name = found.function->name,
          .flags = found.function->flags,
          .replicated = true};
}

// A string or a comment in a script.
struct Literal {
  size_t length = 0;  // Includes the delimiters. 0 means that there is no literal.
  std::string_view content;
};

Literal LongBracketAt(std::string_view text) {
  const size_t open = text.find_first_not_of('=', 1);
  if (!text.starts_with('[') || open == std::string_view::npos || text[open] != '[') return {};
  const std::string close = ']' + std::string(open - 1, '=') + ']';
  const size_t end = std::min(text.find(close, open), text.size());
  return {std::min(end + close.size(), text.size()), text.substr(open + 1, end - open - 1)};
}

Literal LiteralAt(std::string_view text) {
  if (text.starts_with("--")) {
    const size_t block = LongBracketAt(text.substr(2)).length;
    return {.length = block != 0 ? 2 + block : std::min(text.find('\n'), text.size())};
  }
  const char quote = text.front();
  if (quote == '[') return LongBracketAt(text);
  if (quote != '\'' && quote != '"') return {};
  size_t end = 1;
  while (end < text.size() && text[end] != quote) end += text[end] == '\\' ? 2 : 1;
  return {std::min(end + 1, text.size()), text.substr(1, end - 1)};
}

// Returns a hash of the script without its comments, numbers and strings, except for strings that
// name commands. Scripts that a program generates from one template get the same result.
uint64_t ShapeOf(std::string_view text) {
  std::string shape;
  while (!text.empty()) {
    const Literal literal = LiteralAt(text);
    if (literal.length == 0) {
      if (text.front() < '0' || text.front() > '9') shape += text.front();
    } else if (CommandTable::Get().FindByName(literal.content) != nullptr) {
      shape += literal.content;
    }
    text.remove_prefix(std::max<size_t>(literal.length, 1));
  }
  return Checksum64(shape);
}

ScriptTarget TextTarget(std::string_view text, ScriptStore& scripts) {
  ScriptStore::Found found = scripts.FindText(text);
  if (found.script != nullptr) return Target(std::move(found.script), found.replicated);
  uint32_t flags = 0;
  if (std::string error = lua::ParseScriptHead(text, &flags); !error.empty()) {
    return {.error = std::move(error)};
  }
  // A long text takes long to compile, so it must not inherit the habit of being quick.
  auto habits = text.size() <= kSmallValueBytes ? scripts.HabitsOfShape(ShapeOf(text)) : nullptr;
  return Target(
      std::make_shared<keyspace::StoredScript>(text, Sha1Hex(text), flags, std::move(habits)),
      false);
}

ScriptTarget ShaTarget(std::string_view sha, const ScriptStore& scripts) {
  if (sha.size() != kShaBytes) return {.error = std::string(kUnknownScript)};
  ScriptStore::Found found = scripts.Find(sha);
  if (found.script == nullptr) found = scripts.Find(AsciiLower(sha));
  return Target(std::move(found.script), found.replicated);
}

// Finds the program for a kLoggedScript call. Ignores scripts that are cached only on this node, so
// that all nodes get the same result.
ScriptTarget LoggedTarget(const LoggedName& name, ScriptStore& scripts) {
  const std::string_view body = name.body;
  switch (name.kind) {
    case kBySha: {
      ScriptTarget found = ShaTarget(body, scripts);
      return found.replicated ? std::move(found) : Target(nullptr, false);
    }
    case kByText:
    case kByStoredText: {
      ScriptTarget found = TextTarget(body, scripts);
      if (found.script == nullptr || found.replicated) return found;
      return Target(
          name.kind == kByText ? scripts.AddRepeated(found.script) : scripts.Add(found.script),
          false);
    }
    case kByFunction:
      return FunctionTarget(body, scripts);
    default:
      return {.error = "ERR malformed call of a script in the log"};
  }
}

// Parses numkeys. Returns false and sets *error if it is invalid.
bool CountKeys(Args args, bool function, size_t* count, std::string_view* error) {
  int64_t number = 0;
  if (!ParseInt64(args[2], &number)) {
    *error = function ? "ERR Bad number of keys provided" : kNotInteger;
  } else if (number > static_cast<int64_t>(args.size()) - 3) {
    *error = "ERR Number of keys can't be greater than number of args";
  } else if (number < 0) {
    *error = "ERR Number of keys can't be negative";
  } else {
    *count = static_cast<size_t>(number);
    return true;
  }
  return false;
}

bool FindScriptKeys(Args args, std::vector<int>* positions) {
  size_t count = 0;
  std::string_view error;
  if (args.size() < 3 || !CountKeys(args, false, &count, &error)) return false;
  for (size_t i = 0; i < count; ++i) positions->push_back(static_cast<int>(i) + 3);
  return true;
}

// --- the call ---

// Adds the outcome of an applied script (stopped, failed or succeeded) to the keyspace checksum,
// which nodes compare to detect divergence. The script's reply starts at `reply_begin`.
void NoteScriptEnd(const Context& ctx, lua::Stop stop, size_t reply_begin) {
  const bool failed = std::string_view(ctx.reply.buffer()).substr(reply_begin).starts_with('-');
  ctx.keyspace.checksum().AddScriptEnd(ctx.db.access().log_index,
                                       2 * static_cast<uint64_t>(stop) + (failed ? 1 : 0));
}

// Returns why a logged call must not start now, or an empty string.
std::string_view BusyError(const Context& ctx, const ScriptAdmission& admission) {
  const keyspace::Metadata& metadata = ctx.keyspace.metadata();
  if (FollowsRunaways(metadata, ctx.db.access())) return kAfterRunaways;
  if (ctx.budget != nullptr) return {};  // A transaction checks the headroom before it starts.
  return admission.headroom && admission.headroom->IsUsedUp(metadata) ? kHeadroomUsedUp : "";
}

// Runs the program and charges its work to the host's budget. Returns true if the program must be
// run again on a worker, because it exceeded only the smaller budget of a net loop
// (ScriptRun::budget).
bool RunProgram(Context& ctx, const ScriptTarget& target, size_t key_count, size_t heap_bytes_max,
                ScriptHost& host) {
  const bool applied = ctx.session == nullptr;
  const lua::InterpreterLease interpreter(applied ? lua::InterpreterLease::For::kApply
                                                  : lua::InterpreterLease::For::kRead);
  Budget& budget = host.budget();
  // A script may store its arguments. If admission has found no room for them, they must fit the
  // headroom, because a script that deletes first is never refused.
  const ScriptAdmission& admission = host.admission();
  uint64_t grantable =
      admission.headroom && admission.out_of_memory ? admission.headroom->free : UINT64_MAX;
  for (const std::string_view input : ScriptInputs(ctx.args)) {
    const uint64_t bytes = std::min(static_cast<uint64_t>(ElementGrowth(input.size())), grantable);
    grantable -= bytes;
    budget.Grant({.growth = static_cast<int64_t>(bytes)});
  }
  const int64_t limit = budget.work_left();
  const int64_t work = ctx.script != nullptr ? std::min(ctx.script->budget, limit) : limit;
  const size_t begin = ctx.reply.buffer().size();
  memory::Reservation room(memory::Use::kReads);
  const lua::Program program{.id = target.program->id,
                             .text = target.program->text,
                             .library = target.script == nullptr,
                             .hash_seed = ctx.keyspace.hash_seed(),
                             .feature_level = ctx.db.access().feature_level,
                             .heap_bytes_max = heap_bytes_max,
                             .room = applied ? nullptr : &room};
  const bool repeats =
      ctx.budget != nullptr && budget.NoteProgram({target.program, &target.program->text});
  const uint64_t level = applied ? ctx.db.access().feature_level : ctx.server->feature_level();
  const lua::CallResult result =
      interpreter->Call(program,
                        {.name = target.name,
                         .keys = ctx.args.subspan(3, key_count),
                         .args = ctx.args.subspan(3 + key_count),
                         .seed = ctx.seed,
                         .budget = work,
                         .repeats_program = repeats,
                         .guards_library = !Follows(level, keyspace::old::kUnguardedLibraries)},
                        host, ctx.reply);
  if (applied) NoteScriptEnd(ctx, result.stop, begin);
  const bool counted_by_exec = ctx.budget != nullptr && CountsAllRunaways(ctx.db.access());
  if (applied && result.stop == lua::Stop::kBudget && !counted_by_exec)
    NoteRunaway(ctx.keyspace.metadata(), ctx.db.access());
  budget.set_work_left(limit - result.work - result.setup_work - CopyWork(program.text.size()));
  if (result.compiled && !target.replicated && target.script != nullptr) {
    ctx.keyspace.scripts().Remember(target.script);
  }
  if (result.stop != lua::Stop::kAbandoned) {
    target.program->habits->slow.store(result.work > kQuickScriptWork, std::memory_order_relaxed);
  }
  return result.stop == lua::Stop::kBudget && work < limit;
}

// Runs a logged program within its headroom, if it has one, and records its growth. The reduced
// budget also holds for the rest of a transaction, whose scripts have all seen the same free
// memory.
void RunLoggedProgram(Context& ctx, const ScriptTarget& target, size_t key_count,
                      const ScriptAdmission& admission, ScriptHost& host) {
  Budget& budget = host.budget();
  size_t heap_bytes_max = ScriptHeapBytesMax(ctx);
  if (admission.headroom) {
    constexpr uint64_t kHeapBytesMin = 4 << 20;  // Lets a script delete on a full node.
    const uint64_t allowance = admission.headroom->Allowance();
    budget.LimitGrowth(allowance);
    // A power of two, because a script is compiled again for each limit of its heap.
    heap_bytes_max =
        std::min<size_t>(heap_bytes_max, std::bit_floor(std::max(allowance, kHeapBytesMin)));
  }
  const int64_t allowed = std::max<int64_t>(budget.growth_left(), 0);
  const size_t begin = ctx.reply.buffer().size();
  RunProgram(ctx, target, key_count, heap_bytes_max, host);
  const auto bytes = static_cast<uint64_t>(std::max<int64_t>(allowed - budget.growth_left(), 0));
  if (admission.headroom) admission.headroom->Settle(bytes, ctx.keyspace.metadata());

  // A refused call says nothing about the next one.
  if ((admission.out_of_memory || admission.full_databases != 0) &&
      std::string_view(ctx.reply.buffer()).substr(begin).starts_with('-'))
    return;
  auto& extra_bytes = target.program->habits->extra_bytes;
  const uint64_t last = extra_bytes.load(std::memory_order_relaxed);
  extra_bytes.store(last == kUnknownGrowth ? bytes : std::max(bytes, last / 8 * 7),
                    std::memory_order_relaxed);
}

void RunScript(Context& ctx) {
  const bool logged = ctx.args[0] == kLoggedScript;
  const bool applied = ctx.session == nullptr;
  ScriptStore& scripts = ctx.keyspace.scripts();
  LoggedName name;
  if (logged && !ParseLoggedName(ctx.args[1], &name)) {
    return ctx.reply.Error("ERR malformed call of a script in the log");
  }
  ScriptTarget own;
  if (ctx.script == nullptr) {
    own = logged ? LoggedTarget(name, scripts) : FindScript(ctx.args, scripts);
  }
  const ScriptTarget& target = ctx.script != nullptr ? ctx.script->target : own;
  const bool function = target.script == nullptr && target.program != nullptr;
  const CallForm form = logged ? CallForm() : FormOf(ctx.args[0]);
  size_t key_count = 0;
  std::string_view count_error;
  const bool counted =
      CountKeys(ctx.args, function || form.kind == Kind::kFunction, &key_count, &count_error);
  // Match Redis's order of errors: an unknown function is reported first, then a wrong numkeys,
  // then an unknown script.
  if (!counted && (target.program != nullptr || target.error == kUnknownScript)) {
    return ctx.reply.Error(count_error);
  }
  if (target.program == nullptr) return ctx.reply.Error(target.error);
  if (const std::string_view busy = applied ? BusyError(ctx, name.admission) : ""; !busy.empty())
    return ctx.reply.Error(busy);

  const bool declared = (target.flags & lua::kUndeclared) == 0;
  const bool no_writes = (target.flags & lua::kNoWrites) != 0;
  if (form.read_only && declared && !no_writes) {
    return ctx.reply.Error("ERR Can not execute a script with write flag using *_ro command.");
  }
  lua::WatchedCall watched(target.name, ctx.args, function, /*killable=*/!applied);
  const acl::AclUserRef logged_user =
      name.user ? acl::UserInMetadata(ctx.keyspace.metadata(), *name.user) : nullptr;
  if (name.user && logged_user == nullptr) {
    return ctx.reply.Error("NOPERM The user who called the script was deleted");
  }
  const acl::AclUser* user = logged_user.get();
  if (ctx.session != nullptr)
    user = LoggedUser(ctx.session->user()) ? &ctx.session->user() : nullptr;
  ScriptHost host(ctx, target,
                  {.may_write = applied,
                   .read_only = form.read_only || no_writes,
                   .admission = ctx.script != nullptr ? ctx.script->admission : name.admission,
                   .keys = ctx.args.subspan(3, key_count),
                   .user = user == nullptr || user->permissions.unrestricted() ? nullptr : user,
                   .run = ctx.script},
                  watched);
  host.budget().LimitWork(applied ? ctx.db.access().user_limit.work
                                  : ctx.session->user().rules.work_limit);
  const size_t begin = ctx.reply.buffer().size();
  if (applied) {
    RunLoggedProgram(ctx, target, key_count, name.admission, host);
  } else if (RunProgram(ctx, target, key_count, ScriptHeapBytesMax(ctx), host)) {
    ctx.reply.buffer().resize(begin);
    ctx.script->end = ScriptRun::End::kSlow;
  }
  if (ctx.script != nullptr && ctx.script->end == ScriptRun::End::kAnswered) host.WriteLog();
}

constexpr std::string_view kKeysNote =
    "We cannot tell how the keys will be used so we assume the worst, RW and UPDATE";
constexpr std::string_view kReadKeysNote =
    "We cannot tell how the keys will be used so we assume the worst, RO and ACCESS";
constexpr uint16_t kAnyUse = kKeyRW | kKeyAccess | kKeyUpdate;
constexpr uint16_t kReadUse = kKeyRO | kKeyAccess;

constexpr KeySpec kScriptKeys[] = {
    {.flags = kAnyUse, .begin = 2, .last = -1, .notes = kKeysNote, .numbered = true}};
constexpr KeySpec kShaKeys[] = {{.flags = kAnyUse, .begin = 2, .last = -1, .numbered = true}};
constexpr KeySpec kScriptReadKeys[] = {
    {.flags = kReadUse, .begin = 2, .last = -1, .notes = kReadKeysNote, .numbered = true}};
constexpr KeySpec kShaReadKeys[] = {{.flags = kReadUse, .begin = 2, .last = -1, .numbered = true}};

// kCheap lets a net loop try the script with a small budget (kQuickScriptWork). A longer script
// reruns on a worker.
constexpr Flags kScriptFlags = kNoScript | kStale | kSkipMonitor | kNoMandatoryKeys | kMovableKeys |
                               kScript | kAllStripes | kCheap;

constexpr std::string_view kScriptCost = "Depends on the script that is executed.";
constexpr std::string_view kFunctionCost = "Depends on the function that is executed.";

constexpr CommandSpec kEvalCommands[] = {
    Spec("eval", RunScript, -3, kScriptFlags | kLogged,
         {.key_specs = kScriptKeys, .find_keys = FindScriptKeys},
         {"script numkeys [key...] [arg...]", "2.6.0", kScriptCost, "Runs a Lua script."},
         {.cost = MeteredCost}),
    Spec("evalsha", RunScript, -3, kScriptFlags | kLogged,
         {.key_specs = kShaKeys, .find_keys = FindScriptKeys},
         {"sha1 numkeys [key...] [arg...]", "2.6.0", kScriptCost,
          "Runs a stored Lua script by its SHA-1."},
         {.special = Special::kEvalSha, .audited = {1, 1, 1}, .cost = MeteredCost}),
    Spec("eval_ro", RunScript, -3, kScriptFlags | kReadOnly,
         {.key_specs = kScriptReadKeys, .find_keys = FindScriptKeys},
         {"script numkeys [key...] [arg...]", "7.0.0", kScriptCost,
          "Runs a Lua script that only reads."},
         {.cost = MeteredCost}),
    Spec("evalsha_ro", RunScript, -3, kScriptFlags | kReadOnly,
         {.key_specs = kShaReadKeys, .find_keys = FindScriptKeys},
         {"sha1 numkeys [key...] [arg...]", "7.0.0", kScriptCost,
          "Runs a stored Lua script that only reads, by its SHA-1."},
         {.special = Special::kEvalSha, .audited = {1, 1, 1}, .cost = MeteredCost}),
    Spec("fcall", RunScript, -3, kScriptFlags | kLogged,
         {.key_specs = kScriptKeys, .find_keys = FindScriptKeys},
         {"function numkeys [key...] [arg...]", "7.0.0", kFunctionCost, "Calls a function."},
         {.audited = {1, 1, 1}, .cost = MeteredCost}),
    Spec("fcall_ro", RunScript, -3, kScriptFlags | kReadOnly,
         {.key_specs = kScriptReadKeys, .find_keys = FindScriptKeys},
         {"function numkeys [key...] [arg...]", "7.0.0", kFunctionCost,
          "Calls a function that only reads."},
         {.audited = {1, 1, 1}, .cost = MeteredCost}),
    Spec(kLoggedScript, RunScript, -3, kWrite | kInternal | kScript | kAllStripes,
         {.find_keys = FindScriptKeys},
         {"", "7.0.0", kScriptCost, "A call of a script or function, as the log holds it."},
         {.cost = MeteredCost}),
    Spec(kRefreshSubscribersCommand, RefreshSubscribers, 3, kWrite | kFast | kInternal, kNoKeys,
         {"", "7.0.0", "O(N) where N is the number of changes",
          "Stores a node's subscriber counts for its scripts."}),
};

}  // namespace

ScriptTarget FindScript(Args args, ScriptStore& scripts) {
  switch (FormOf(args[0]).kind) {
    case Kind::kText:
      return TextTarget(args[1], scripts);
    case Kind::kSha:
      return ShaTarget(args[1], scripts);
    case Kind::kFunction:
      return FunctionTarget(args[1], scripts);
  }
  return {};
}

keyspace::StripeSet NamedStripes(Args args) {
  keyspace::StripeSet stripes;
  std::vector<int> positions;
  (void)FindScriptKeys(args, &positions);
  for (const int i : positions) stripes.AddKey(args[static_cast<size_t>(i)]);
  return stripes;
}

bool MayPublish(Args args, const ScriptTarget& target) {
  return target.program == nullptr || target.program->mentions_publish ||
         std::ranges::any_of(ScriptInputs(args), [](std::string_view input) {
           return EqualsIgnoreCase(input, "publish") || EqualsIgnoreCase(input, "spublish");
         });
}

std::string LoggedScriptName(Args args, const ScriptTarget& target, const acl::AclUser& user,
                             const ScriptAdmission& admission) {
  LoggedName name{.admission = admission, .body = args[1]};
  name.user = LoggedUser(user);
  switch (FormOf(args[0]).kind) {
    case Kind::kFunction:
      name.kind = kByFunction;
      break;
    case Kind::kText:
      name.kind = target.replicated ? kByStoredText : kByText;
      break;
    case Kind::kSha:
      // Log the SHA-1 if the script is replicated, or if it is unknown: it may still be loaded
      // before the call is applied. If only this node has cached the script, log its text instead.
      name.kind = target.program == nullptr || target.replicated ? kBySha : kByStoredText;
      if (name.kind == kByStoredText) name.body = target.program->text;
  }
  return EncodeLoggedName(name);
}

std::string WithLoggedUser(std::string_view logged_name, const acl::AclUser& user) {
  LoggedName name;
  KIWI_CHECK(ParseLoggedName(logged_name, &name), "the text is not a logged name");
  name.user = LoggedUser(user);
  return EncodeLoggedName(name);
}

std::string_view LoggedProgram(std::string_view logged_name) {
  LoggedName name;
  return ParseLoggedName(logged_name, &name) ? name.body : std::string_view();
}

std::string LoggedProgramName(std::string_view logged_name) {
  LoggedName name;
  if (!ParseLoggedName(logged_name, &name)) return {};
  if (name.kind == kByFunction || name.kind == kBySha) return AsciiLower(name.body);
  return Sha1Hex(name.body);
}

bool NamesFunction(std::string_view logged_name) {
  LoggedName name;
  return ParseLoggedName(logged_name, &name) && name.kind == kByFunction;
}

bool WillNotStart(const Context& ctx, std::string_view logged_name) {
  LoggedName name;
  if (!ParseLoggedName(logged_name, &name)) return false;
  return ((name.kind == kBySha || name.kind == kByFunction) &&
          LoggedTarget(name, ctx.keyspace.scripts()).program == nullptr) ||
         !BusyError(ctx, name.admission).empty();
}

std::optional<Headroom> LoggedHeadroom(Args args) {
  LoggedName name;
  if (args[0] != kLoggedScript || !ParseLoggedName(args[1], &name)) return std::nullopt;
  return name.admission.headroom;
}

std::vector<std::string_view> LoggedScriptArgs(Args args, std::string_view logged_name) {
  std::vector<std::string_view> logged(args.begin(), args.end());
  logged[0] = kLoggedScript;
  logged[1] = logged_name;
  return logged;
}

size_t ScriptHeapBytesMax(const Context& ctx) {
  constexpr size_t kBytesMin = 16 << 20;
  const int64_t limit = ctx.keyspace.Get(&keyspace::KeyspaceOptions::apply_growth_limit);
  if (limit == 0 || Follows(ctx.db, keyspace::old::kFullLuaHeap)) return lua::Heap::kBytes;
  return std::clamp(static_cast<size_t>(limit), kBytesMin, lua::Heap::kBytes);
}

Family EvalCommands() { return {Group::kScripting, kEvalCommands}; }

}  // namespace kiwi::commands
