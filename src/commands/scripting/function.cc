// FUNCTION manages the libraries of functions that FCALL calls.
#include "commands/scripting/function.h"

#include <algorithm>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "base/fields.h"
#include "base/glob.h"
#include "base/hash.h"
#include "base/text.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/operator_commands.h"
#include "commands/core/server_view.h"
#include "commands/core/spec.h"
#include "commands/scripting/lua/interpreter.h"
#include "commands/scripting/lua/watch.h"
#include "commands/scripting/script_call.h"
#include "commands/types/effects.h"
#include "keyspace/growing_lock.h"
#include "keyspace/old_rules.h"
#include "keyspace/rdb/format/codes.h"
#include "keyspace/rdb/format/encoding.h"
#include "keyspace/rdb/values/encoder.h"
#include "keyspace/scripts.h"
#include "keyspace/slot_states.h"

namespace kiwi::commands {
namespace {

using keyspace::LibraryRef;
using keyspace::StoredFunction;
using keyspace::StoredLibrary;

// Returns the cost of storing a library's functions and indexing them by name.
Cost CostOfIndex(const StoredLibrary& library) {
  Cost cost;
  for (const StoredFunction& function : library.functions) {
    cost.work += 4 * kElementWork + static_cast<int64_t>(function.name.size());
    cost.growth += ElementGrowth(function.name.size()) +
                   ElementGrowth(function.description ? function.description->size() : 0);
  }
  return cost;
}

// Runs the text of a library, which registers its functions. Returns null and sets *error on a
// failure. Sets *cost in either case.
LibraryRef MakeLibrary(std::string_view text, std::string_view name, size_t heap_bytes_max,
                       uint64_t feature_level, Cost* cost, std::string* error) {
  constexpr int64_t kInterpreterWork = 5000;
  auto library = std::make_shared<StoredLibrary>(text, name);
  std::vector<lua::Function> functions;
  const lua::InterpreterLease interpreter(lua::InterpreterLease::For::kApply);
  *error = interpreter->Load({.id = library->id,
                              .text = library->text,
                              .library = true,
                              .feature_level = feature_level,
                              .heap_bytes_max = heap_bytes_max},
                             &functions, &cost->work);
  cost->work += kInterpreterWork;
  if (!error->empty()) return nullptr;
  for (lua::Function& function : functions) {
    library->functions.push_back({.name = std::move(function.name),
                                  .description = std::move(function.description),
                                  .flags = function.flags});
  }
  cost->growth = CostOfIndex(*library).growth;
  return library;
}

std::string FunctionExistsError(const StoredFunction& function) {
  return "ERR Function " + function.name + " already exists";
}

// A working copy of the function libraries, so that a failed FUNCTION RESTORE changes nothing.
class LibrarySet {
 public:
  LibrarySet() = default;
  explicit LibrarySet(Context& ctx) {
    for (LibraryRef& library : ctx.keyspace.scripts().Libraries()) {
      Spend(ctx.budget, {.work = CostOfIndex(*library).work});
      Insert(std::move(library));
    }
  }

  // Returns null if there is no such library.
  LibraryRef Find(std::string_view name) const {
    const auto found = libraries_.find(name);
    return found == libraries_.end() ? nullptr : found->second;
  }

  // Adds the library, replacing any of the same name. Returns false and sets *error if another
  // library already defines one of its function names.
  bool Add(LibraryRef library, std::string* error) {
    Remove(library->name);
    for (const StoredFunction& function : library->functions) {
      if (!functions_.contains(AsciiLower(function.name))) continue;
      *error = FunctionExistsError(function);
      return false;
    }
    Insert(std::move(library));
    return true;
  }

  std::vector<LibraryRef> All() const {
    std::vector<LibraryRef> all;
    all.reserve(libraries_.size());
    for (const auto& [name, library] : libraries_) all.push_back(library);
    return all;
  }

 private:
  void Remove(std::string_view name) {
    const auto found = libraries_.find(name);
    if (found == libraries_.end()) return;
    for (const StoredFunction& function : found->second->functions)
      functions_.erase(AsciiLower(function.name));
    libraries_.erase(found);
  }

  void Insert(LibraryRef library) {
    for (const StoredFunction& function : library->functions)
      functions_.insert(AsciiLower(function.name));
    const std::string_view name = library->name;
    libraries_.emplace(name, std::move(library));
  }

  // The map keys point into the LibraryRef values.
  std::map<std::string_view, LibraryRef> libraries_;
  std::set<std::string> functions_;  // Names in lower case.
};

// Returns true if a repeated FUNCTION write must succeed, which is the case in a sharded cluster.
// Cluster clients send each such write to every shard, but all shards share the same libraries, so
// every call after the first is a repeat.
bool ToleratesRepeats(const Context& ctx) { return ctx.keyspace.slots().sharded(); }

// Returns true if loading `text` needs REPLACE. `present` is the stored library of the same name,
// or null.
bool IsNameTaken(const Context& ctx, const LibraryRef& present, std::string_view text) {
  return present != nullptr && !(ToleratesRepeats(ctx) && present->text == text);
}

void FunctionLoad(Context& ctx) {
  ArgParser parser(ctx.args.first(ctx.args.size() - 1), 2);
  bool replace = false;
  while (parser.Eat("replace")) replace = true;
  if (!parser.done()) {
    return ctx.reply.Error("ERR Unknown option given: " + std::string(UpToNul(parser.Peek())));
  }
  const std::string_view text = ctx.args.back();
  std::string name;
  if (const std::string error = lua::ParseLibraryHead(text, &name); !error.empty()) {
    return ctx.reply.Error(error);
  }
  keyspace::ScriptStore& scripts = ctx.keyspace.scripts();
  const LibraryRef replaced = scripts.FindLibrary(name);
  if (!replace && IsNameTaken(ctx, replaced, text)) {
    return ctx.reply.Error("ERR Library '" + name + "' already exists");
  }
  if (BudgetWith(ctx, {}).reduced()) return RefuseOverBudget(ctx);
  std::string error;
  Cost cost;
  LibraryRef library = MakeLibrary(text, name, ScriptHeapBytesMax(ctx),
                                   ctx.db.access().feature_level, &cost, &error);
  Spend(ctx.budget, cost);
  if (cost.work > lua::Interpreter::kLoadBudget) NoteOverBudget(ctx);
  if (library == nullptr) return ctx.reply.Error(error);
  for (const StoredFunction& function : library->functions) {
    const LibraryRef owner = scripts.FindFunction(function.name).library;
    if (owner != nullptr && owner != replaced)
      return ctx.reply.Error(FunctionExistsError(function));
  }
  scripts.PutLibrary(std::move(library));
  ctx.reply.Bulk(name);
}

// Remembers recently deleted libraries, so that a repeated FUNCTION DELETE can succeed. If
// `removed` is true, records `name` and returns true. Otherwise returns whether `name` was deleted
// recently.
bool TrackDeletion(keyspace::Metadata& metadata, std::string_view name, bool removed) {
  constexpr std::string_view kDeletedLibrariesItem = "shard:deleted-libraries";
  constexpr size_t kNamesMax = 256;
  using Checksums = std::vector<uint64_t>;
  const keyspace::Metadata::Text text = metadata.Find(kDeletedLibrariesItem);
  Checksums names = text ? kiwi::Decode<Checksums>(*text).value_or(Checksums()) : Checksums();
  if (!removed) return std::ranges::count(names, Checksum64(name)) != 0;
  if (names.size() >= kNamesMax) names.erase(names.begin());
  names.push_back(Checksum64(name));
  metadata.Set(kDeletedLibrariesItem, kiwi::Encode(names));
  return true;
}

void Delete(Context& ctx) {
  bool removed = ctx.keyspace.scripts().RemoveLibrary(ctx.args[2]);
  if (ToleratesRepeats(ctx)) removed = TrackDeletion(ctx.keyspace.metadata(), ctx.args[2], removed);
  removed ? ctx.reply.Ok() : ctx.reply.Error("ERR Library not found");
}

void FunctionFlush(Context& ctx) {
  if (ctx.args.size() > 3) return ReplySubcommandError(ctx, "FUNCTION");
  if (!IsFlushMode(ctx.args, 2)) {
    return ctx.reply.Error("ERR FUNCTION FLUSH only supports SYNC|ASYNC option");
  }
  ctx.keyspace.scripts().SetLibraries({});
  ctx.reply.Ok();
}

// --- DUMP and RESTORE ---

void FunctionDump(Context& ctx) { ctx.reply.Bulk(rdb::DumpFunctions(ctx.keyspace)); }

// Loads the libraries from the body of a FUNCTION RESTORE payload. On failure, sets *error and
// returns false.
bool ReadLibraries(Context& ctx, std::string_view body, std::vector<LibraryRef>* libraries,
                   std::string* error) {
  Budget budget = BudgetWith(ctx, {.growth = static_cast<int64_t>(body.size())});
  const auto take = [&](const Cost& cost) {
    Spend(ctx.budget, cost);
    const bool fits = budget.Take(cost);
    if (!fits || cost.work > lua::Interpreter::kLoadBudget) NoteOverBudget(ctx);
    if (fits) return true;
    *error = kOverBudget;
    return false;
  };
  rdb::Input in(body);
  for (rdb::Opcode opcode{}; in.ReadFixed(&opcode);) {
    if (opcode != rdb::Opcode::kFunction) {
      *error = "ERR given type is not a function";
      return false;
    }
    if (!take({.growth = static_cast<int64_t>(in.NextDecompressedBytes())})) return false;
    std::string text;
    if (!in.ReadString(&text)) {
      *error = "ERR Failed loading library data";
      return false;
    }
    std::string name;
    *error = lua::ParseLibraryHead(text, &name);
    if (!error->empty()) return false;
    Cost cost;
    LibraryRef library = MakeLibrary(text, name, ScriptHeapBytesMax(ctx),
                                     ctx.db.access().feature_level, &cost, error);
    if (!take(cost) || library == nullptr) return false;
    libraries->push_back(std::move(library));
  }
  return true;
}

void FunctionRestore(Context& ctx) {
  if (ctx.args.size() > 4) return ReplySubcommandError(ctx, "FUNCTION");
  ArgParser parser(ctx.args, 3);
  const bool flush = parser.Eat("flush");
  const bool replace = parser.Eat("replace");
  if (!parser.done() && !parser.Eat("append")) {
    return ctx.reply.Error(
        "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.");
  }
  const auto body = rdb::OpenPayload(ctx.args[2]);
  if (!body) {
    return ctx.reply.Error("ERR DUMP payload version or checksum are wrong");
  }
  if (BudgetWith(ctx, {}).reduced()) return RefuseOverBudget(ctx);
  std::string error;
  std::vector<LibraryRef> restored;
  if (!ReadLibraries(ctx, *body, &restored, &error)) return ctx.reply.Error(error);
  LibrarySet libraries = flush ? LibrarySet() : LibrarySet(ctx);
  if (!replace) {
    for (const LibraryRef& library : restored) {
      if (!IsNameTaken(ctx, libraries.Find(library->name), library->text)) continue;
      return ctx.reply.Error("ERR Library " + library->name + " already exists");
    }
  }
  for (LibraryRef& library : restored) {
    if (!libraries.Add(std::move(library), &error)) return ctx.reply.Error(error);
  }
  ctx.keyspace.scripts().SetLibraries(libraries.All());
  ctx.reply.Ok();
}

// --- changes in a sharded cluster ---

// Runs kChange, the handler of a FUNCTION write. In a sharded cluster, submits the write as
// kFunctionCommand instead, so that it reaches all shards.
template <Handler kChange>
void ChangeLibraries(Context& ctx) {
  // No stripe hides the new functions, so their callers must wait for the rest of the transaction.
  keyspace::GrowingLock::NoteMessage();
  if (!ctx.keyspace.slots().sharded()) return kChange(ctx);
  if (ctx.session == nullptr)
    return ctx.reply.Error(
        "ERR functions of a sharded cluster cannot be changed inside a transaction");
  std::vector<std::string_view> args(ctx.args.begin(), ctx.args.end());
  args[0] = kFunctionCommand;
  ctx.reply.buffer() += ctx.server->keyspace->Write(0, args);
}

// --- LIST, STATS and KILL ---

void WriteLibrary(const StoredLibrary& library, bool with_code, resp::ReplyWriter& reply) {
  reply.Map(with_code ? 4 : 3);
  reply.Bulk("library_name");
  reply.Bulk(library.name);
  reply.Bulk("engine");
  reply.Bulk("LUA");
  reply.Bulk("functions");
  reply.Array(library.functions.size());
  for (const StoredFunction& function : library.functions) {
    reply.Map(3);
    reply.Bulk("name");
    reply.Bulk(function.name);
    reply.Bulk("description");
    function.description ? reply.Bulk(*function.description) : reply.Null();
    reply.Bulk("flags");
    const std::vector<std::string_view> flags = lua::FlagNames(function.flags);
    reply.Set(flags.size());
    for (const std::string_view flag : flags) reply.Simple(flag);
  }
  if (!with_code) return;
  reply.Bulk("library_code");
  reply.Bulk(library.text);
}

void List(Context& ctx) {
  bool with_code = false;
  bool named = false;
  std::string_view pattern = "*";
  ArgParser parser(ctx.args, 2);
  while (parser.More()) {
    if (!named && parser.EatFlag("libraryname", &named)) {
      parser.Require(!parser.done(), "ERR library name argument was not given");
      pattern = parser.Next();
    } else if (with_code || !parser.EatFlag("withcode", &with_code)) {
      parser.Reject("ERR Unknown argument " + std::string(UpToNul(parser.Peek())));
    }
  }
  if (!parser.Check(ctx)) return;
  std::vector<LibraryRef> libraries = ctx.keyspace.scripts().Libraries();
  std::erase_if(libraries,
                [&](const LibraryRef& library) { return !GlobMatch(pattern, library->name); });
  ctx.reply.Array(libraries.size());
  for (const LibraryRef& library : libraries) WriteLibrary(*library, with_code, ctx.reply);
}

void Stats(Context& ctx) {
  ctx.reply.Map(2);
  ctx.reply.Bulk("running_script");
  if (const auto running = lua::ScriptWatch::Longest()) {
    ReplyMap(ctx.reply, {{"name", running->name}}, /*further=*/2);
    ctx.reply.Bulk("command");
    ctx.reply.Array(running->command.size());
    for (const std::string& arg : running->command) ctx.reply.Bulk(arg);
    ctx.reply.Bulk("duration_ms");
    ctx.reply.Integer(running->duration_ms);
  } else {
    ctx.reply.Null();
  }
  const std::vector<LibraryRef> libraries = ctx.keyspace.scripts().Libraries();
  size_t functions = 0;
  for (const LibraryRef& library : libraries) functions += library->functions.size();
  ctx.reply.Bulk("engines");
  ctx.reply.Map(1);
  ctx.reply.Bulk("LUA");
  ReplyMap(ctx.reply, {{"libraries_count", libraries.size()}, {"functions_count", functions}});
}

void FunctionKill(Context& ctx) {
  const std::string error = lua::ScriptWatch::Kill(/*functions=*/true);
  error.empty() ? ctx.reply.Ok() : ctx.reply.Error(error);
}

constexpr std::string_view kToAllShards = "request_policy:all_shards response_policy:all_succeeded";

constexpr std::string_view kPerFunction = "O(N) where N is the number of functions";

constexpr CommandSpec kFunctionSubcommands[] = {
    Spec("delete", ChangeLibraries<Delete>, 3, kWrite | kNoScript, kNoKeys,
         {"library", "7.0.0", "O(1)", "Removes a library of functions."},
         {.tips = kToAllShards, .effect = effects::Functions, .audited = {2, 2, 1}}),
    Spec("dump", FunctionDump, 2, kNoScript | kReadsKeyspace, kNoKeys,
         {"", "7.0.0", kPerFunction, "Serializes all function libraries into one payload."}),
    Spec("flush", ChangeLibraries<FunctionFlush>, -2, kWrite | kNoScript, kNoKeys,
         {"[ASYNC | SYNC]", "7.0.0", kPerFunction, "Removes all libraries of functions."},
         {.tips = kToAllShards, .effect = effects::Functions}),
    Help("7.0.0"),
    // kCheap makes FUNCTION KILL run on a net loop, because long-running functions may occupy all
    // workers.
    Spec("kill", FunctionKill, 2, kNoScript | kAllowBusy | kCheap, kNoKeys,
         {"", "7.0.0", "O(1)", "Stops the running function."},
         {.tips = "request_policy:all_shards response_policy:one_succeeded"}),
    Spec("list", List, -2, kNoScript | kReadsKeyspace, kNoKeys,
         {"[LIBRARYNAME pattern] [WITHCODE]", "7.0.0", kPerFunction,
          "Lists the libraries of functions."},
         {.tips = "nondeterministic_output_order"}),
    Spec("load", ChangeLibraries<FunctionLoad>, -3, kWrite | kDenyOom | kNoScript, kNoKeys,
         {"[REPLACE] code", "7.0.0", "O(1)", "Stores a library of functions."},
         {.tips = kToAllShards, .effect = effects::Functions}),
    Spec("restore", ChangeLibraries<FunctionRestore>, -3, kWrite | kDenyOom | kNoScript, kNoKeys,
         {"serialized-value [FLUSH | APPEND | REPLACE]", "7.0.0", kPerFunction,
          "Loads the function libraries in a FUNCTION DUMP payload."},
         {.tips = kToAllShards, .effect = effects::Functions}),
    Spec("stats", Stats, 2, kNoScript | kAllowBusy | kCheap, kNoKeys,
         {"", "7.0.0", "O(1)", "Returns the running function and the available engines."},
         {.tips = "nondeterministic_output request_policy:all_shards response_policy:special"}),
};

constexpr CommandSpec kFunctionCommands[] = {
    Container("function", kFunctionSubcommands, "7.0.0", "Manages libraries of functions."),
};

}  // namespace

Result<std::vector<LibraryRef>> CompileLibraries(const keyspace::ScriptStore& present,
                                                 const std::vector<std::string>& texts,
                                                 uint64_t feature_level) {
  if (Follows(feature_level, keyspace::old::kCheapSharedLibraries))
    feature_level = keyspace::kLevelOfVersion9;
  LibrarySet libraries;
  for (const std::string& text : texts) {
    std::string name;
    std::string error = lua::ParseLibraryHead(text, &name);
    LibraryRef library = present.FindLibrary(name);
    if (Cost cost; error.empty() && (library == nullptr || library->text != text))
      library = MakeLibrary(text, name, lua::Heap::kBytes, feature_level, &cost, &error);
    if (!error.empty() || !libraries.Add(std::move(library), &error))
      return Status(StatusCode::kInvalidArgument, "cannot load the library " + name + ": " + error);
  }
  return libraries.All();
}

void ChangeFunctions(Context& ctx) {
  const auto is = [&](std::string_view name) { return EqualsIgnoreCase(ctx.args[1], name); };
  if (is("load") && ctx.args.size() >= 3) return FunctionLoad(ctx);
  if (is("delete") && ctx.args.size() == 3) return Delete(ctx);
  if (is("flush")) return FunctionFlush(ctx);
  if (is("restore") && ctx.args.size() >= 3) return FunctionRestore(ctx);
  ctx.reply.Error(kSyntaxError);
}

Family FunctionCommands() { return {Group::kScripting, kFunctionCommands}; }

}  // namespace kiwi::commands
