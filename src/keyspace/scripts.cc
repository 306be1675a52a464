#include "keyspace/scripts.h"

#include <algorithm>
#include <utility>

#include "base/fields.h"
#include "base/hash.h"
#include "base/memory_usage.h"
#include "base/text.h"
#include "keyspace/memory.h"

namespace kiwi::keyspace {
namespace {

constexpr size_t kProgramOverhead = 256;

uint64_t NextProgramId() {
  static std::atomic<uint64_t> next{1};
  return next.fetch_add(1, std::memory_order_relaxed);
}

size_t BytesOfText(std::string_view text) { return AllocationSize(text.size() + 1); }

size_t BytesOfProgram(const StoredProgram& program) {
  return BytesOfText(program.text) + kProgramOverhead;
}

// A short text can register many functions with long names and descriptions. Each name is stored a
// second time, as the key of the index.
size_t BytesOfLibrary(const StoredLibrary& library) {
  size_t bytes = BytesOfProgram(library) + 2 * BytesOfText(library.name);
  for (const StoredFunction& function : library.functions) {
    bytes += 2 * BytesOfText(function.name) + kProgramOverhead;
    if (function.description) bytes += BytesOfText(*function.description);
  }
  return bytes;
}

// Returns true if each `redis` or `server` in lower-case `text` begins a call like
// `redis.call('get', key)`, or names a member that runs no command.
bool SpellsOutCommands(std::string_view text) {
  std::string_view rest;
  const auto skip = [&rest](std::string_view token) {
    rest.remove_prefix(std::min(rest.size(), rest.find_first_not_of(" \t\r\n")));
    const bool found = rest.starts_with(token);
    if (found) rest.remove_prefix(token.size());
    return found;
  };
  constexpr std::string_view kTables[] = {"redis", "server"};
  for (const std::string_view table : kTables) {
    for (size_t at = text.find(table); at != std::string_view::npos;
         at = text.find(table, at + 1)) {
      rest = text.substr(at + table.size());
      if (!skip(".") || skip("--")) return false;
      if (!skip("call") && !skip("pcall")) continue;
      if (!skip("(") || !(skip("'") || skip("\""))) return false;
      rest.remove_prefix(
          std::min(rest.size(), rest.find_first_not_of("abcdefghijklmnopqrstuvwxyz._")));
      if (!(skip("'") || skip("\"")) || !(skip(",") || skip(")"))) return false;
    }
  }
  return true;
}

struct ScriptImage {
  std::string_view sha;
  uint32_t flags = 0;
  std::string_view text;
  static auto Fields(auto& s) { return std::tie(s.sha, s.flags, s.text); }
};

struct LibraryImage {
  std::string_view name;
  std::string_view text;
  std::vector<StoredFunction> functions;
  static auto Fields(auto& l) { return std::tie(l.name, l.text, l.functions); }
};

}  // namespace

StoredProgram::StoredProgram(std::string_view t, std::shared_ptr<ProgramHabits> shared)
    : id(NextProgramId()),
      text(t),
      mentions_publish(AsciiLower(t).find("publish") != std::string::npos),
      spells_out_commands(SpellsOutCommands(AsciiLower(t))),
      habits(shared != nullptr ? std::move(shared) : std::make_shared<ProgramHabits>()) {}

// --- scripts ---

ScriptStore::Found ScriptStore::Find(std::string_view sha) const {
  ReaderLock lock(mu_);
  const auto found = scripts_.find(sha);
  if (found == scripts_.end()) return {};
  return {.script = found->second.script, .replicated = found->second.replicated};
}

ScriptStore::Found ScriptStore::FindText(std::string_view text) const {
  ReaderLock lock(mu_);
  const auto found = by_text_.find(Checksum64(text));
  if (found == by_text_.end()) return {};
  const Entry& entry = *found->second;
  if (entry.script->text != text) return {};
  return {.script = entry.script, .replicated = entry.replicated};
}

ScriptStore::Entry& ScriptStore::Insert(const ScriptRef& script) {
  Entry& entry = scripts_[script->sha];
  if (entry.script != nullptr) return entry;
  entry.script = script;
  by_text_[Checksum64(script->text)] = &entry;
  bytes_ += BytesOfProgram(*script);
  return entry;
}

void ScriptStore::Erase(const Entry& entry) {
  const auto known = by_text_.find(Checksum64(entry.script->text));
  if (known != by_text_.end() && known->second == &entry) by_text_.erase(known);
  bytes_ -= BytesOfProgram(*entry.script);
}

void ScriptStore::ForgetRemembered() {
  std::erase_if(scripts_, [&](const auto& item) KIWI_NO_THREAD_SAFETY_ANALYSIS {
    if (item.second.replicated) return false;
    Erase(item.second);
    return true;
  });
  remembered_ = 0;
  remembered_bytes_ = 0;
}

void ScriptStore::ClearScripts() {
  for (const auto& [sha, entry] : scripts_) Erase(entry);
  scripts_.clear();
  seen_once_.clear();
  shapes_.clear();
  remembered_ = 0;
  remembered_bytes_ = 0;
}

void ScriptStore::Remember(const ScriptRef& script, uint64_t as_of) {
  if (Find(script->sha).script != nullptr) return;
  WriterLock lock(mu_);
  if (as_of < flushed_index_) return;
  static const uint64_t bytes_max =
      std::min<uint64_t>(kRememberedBytesMax, memory::LimitBytes() / 64);
  if (remembered_ >= kRememberedMax || remembered_bytes_ > bytes_max) ForgetRemembered();
  Insert(script);
  ++remembered_;
  remembered_bytes_ += BytesOfProgram(*script);
}

size_t ScriptStore::script_count() const {
  ReaderLock lock(mu_);
  return scripts_.size();
}

std::shared_ptr<ProgramHabits> ScriptStore::HabitsOfShape(uint64_t shape) {
  WriterLock lock(mu_);
  if (const auto found = shapes_.find(shape); found != shapes_.end()) return found->second;
  if (shapes_.size() == kShapesMax) shapes_.clear();
  return shapes_[shape] = std::make_shared<ProgramHabits>();
}

ScriptRef ScriptStore::Add(const ScriptRef& script) {
  WriterLock lock(mu_);
  return AddLocked(script);
}

ScriptRef ScriptStore::AddLocked(const ScriptRef& script) {
  Entry& entry = Insert(script);
  entry.replicated = true;
  return entry.script;
}

ScriptRef ScriptStore::AddRepeated(const ScriptRef& script) {
  WriterLock lock(mu_);
  const auto found = scripts_.find(script->sha);
  if (found != scripts_.end() && found->second.replicated) return found->second.script;
  const auto seen = std::find(seen_once_.begin(), seen_once_.end(), script->sha);
  if (seen != seen_once_.end()) {
    seen_once_.erase(seen);
    return AddLocked(script);
  }
  if (seen_once_.size() == kSeenOnceMax) seen_once_.pop_front();
  seen_once_.push_back(script->sha);
  return found == scripts_.end() ? script : found->second.script;
}

void ScriptStore::Flush(uint64_t log_index) {
  WriterLock lock(mu_);
  ClearScripts();
  flushed_index_ = log_index;
}

// --- libraries ---

ScriptStore::FoundFunction ScriptStore::FindFunction(std::string_view name) const {
  ReaderLock lock(mu_);
  auto found = functions_.find(name);
  if (found == functions_.end()) found = functions_.find(AsciiLower(name));
  return found == functions_.end() ? FoundFunction{} : found->second;
}

std::vector<LibraryRef> ScriptStore::Libraries() const {
  ReaderLock lock(mu_);
  std::vector<LibraryRef> libraries;
  libraries.reserve(libraries_.size());
  for (const auto& [name, library] : libraries_) libraries.push_back(library);
  return libraries;
}

void ScriptStore::SetLibraries(std::vector<LibraryRef> libraries) {
  WriterLock lock(mu_);
  ReplaceLibraries(std::move(libraries));
}

void ScriptStore::ReplaceLibraries(std::vector<LibraryRef> libraries) {
  for (const auto& [name, library] : libraries_) bytes_ -= BytesOfLibrary(*library);
  libraries_.clear();
  functions_.clear();
  for (LibraryRef& library : libraries) InsertLibrary(std::move(library));
}

LibraryRef ScriptStore::FindLibrary(std::string_view name) const {
  ReaderLock lock(mu_);
  const auto found = libraries_.find(name);
  return found == libraries_.end() ? nullptr : found->second;
}

void ScriptStore::PutLibrary(LibraryRef library) {
  WriterLock lock(mu_);
  InsertLibrary(std::move(library));
}

bool ScriptStore::RemoveLibrary(std::string_view name) {
  WriterLock lock(mu_);
  return EraseLibrary(name);
}

void ScriptStore::InsertLibrary(LibraryRef library) {
  EraseLibrary(library->name);
  bytes_ += BytesOfLibrary(*library);
  for (const StoredFunction& function : library->functions) {
    functions_[AsciiLower(function.name)] = {.library = library, .function = &function};
  }
  LibraryRef& place = libraries_[library->name];
  place = std::move(library);
}

bool ScriptStore::EraseLibrary(std::string_view name) {
  const auto found = libraries_.find(name);
  if (found == libraries_.end()) return false;
  const StoredLibrary& library = *found->second;
  bytes_ -= BytesOfLibrary(library);
  for (const StoredFunction& function : library.functions)
    functions_.erase(AsciiLower(function.name));
  libraries_.erase(found);
  return true;
}

// --- checkpoints ---

ScriptStore::State ScriptStore::Capture() const {
  State state;
  {
    ReaderLock lock(mu_);
    for (const auto& [sha, entry] : scripts_) {
      if (entry.replicated) state.scripts.push_back(entry.script);
    }
    state.seen_once.assign(seen_once_.begin(), seen_once_.end());
  }
  state.libraries = Libraries();
  return state;
}

void ScriptStore::TakeState(State state) {
  WriterLock lock(mu_);
  ClearScripts();
  for (const ScriptRef& script : state.scripts) AddLocked(script);
  seen_once_.assign(state.seen_once.begin(), state.seen_once.end());
  ReplaceLibraries(std::move(state.libraries));
}

std::string ScriptStore::Encode(const State& state) {
  std::vector<ScriptImage> scripts;
  scripts.reserve(state.scripts.size());
  for (const ScriptRef& s : state.scripts) scripts.push_back({s->sha, s->flags, s->text});
  std::vector<LibraryImage> libraries;
  libraries.reserve(state.libraries.size());
  for (const LibraryRef& l : state.libraries) libraries.push_back({l->name, l->text, l->functions});
  return kiwi::Encode(scripts) + kiwi::Encode(libraries) + kiwi::Encode(state.seen_once);
}

Status ScriptStore::Decode(std::string_view in, State* state) {
  std::vector<ScriptImage> scripts;
  std::vector<LibraryImage> libraries;
  if (!Get(&in, &scripts) || !Get(&in, &libraries) || !Get(&in, &state->seen_once) || !in.empty()) {
    return {StatusCode::kCorruption, "checkpoint: malformed scripts"};
  }
  for (const ScriptImage& image : scripts) {
    state->scripts.push_back(std::make_shared<StoredScript>(image.text, image.sha, image.flags));
  }
  for (LibraryImage& image : libraries) {
    auto library = std::make_shared<StoredLibrary>(image.text, image.name);
    library->functions = std::move(image.functions);
    state->libraries.push_back(std::move(library));
  }
  return {};
}

}  // namespace kiwi::keyspace
