// Translates an applied write into its "effects": commands that make the same change on a Redis
// replica (clients/replicas/feed.h). The original write cannot always be forwarded, because it may
// depend on the time and random seed of its log entry, or be unknown to Redis 7.0.
#pragma once

#include <cstddef>
#include <initializer_list>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "commands/core/command.h"
#include "commands/core/key_events.h"
#include "keyspace/change.h"

namespace kiwi::commands {

// Appends a command in RESP, as a client would send it.
void AppendCommand(std::span<const std::string_view> args, std::string* out);
inline void AppendCommand(std::initializer_list<std::string_view> args, std::string* out) {
  AppendCommand(std::span(args.begin(), args.size()), out);
}

// A list of commands encoded in RESP, with a SELECT wherever the database changes.
class EffectList {
 public:
  void Add(int db, std::span<const std::string_view> args);
  void Clear() { *this = EffectList(); }

  size_t size() const { return size_; }
  size_t bytes() const { return bytes_.size(); }
  int first_db() const { return first_db_; }  // The database to select before the commands run.
  int last_db() const { return last_db_; }    // The database that is selected after they have run.
  // Returns the commands, wrapped in MULTI and EXEC if there are several.
  std::string Encode() const;

 private:
  std::string bytes_;
  size_t size_ = 0;
  int first_db_ = 0;
  int last_db_ = 0;
};

// Appends to `list` the commands to send to Redis replicas for the write in `db.access().cause`.
// Must be called right after that write is applied, while its stripes are still locked.
void AddEffects(const keyspace::Db& db, std::span<const ChangedKey> changes, EffectList* list);

// A command that has just been applied, and the changes that it made.
struct AppliedCommand {
  const keyspace::Db& db;
  const keyspace::Cause& cause;
  std::span<const ChangedKey> changes;

  Args args() const { return cause.args; }
  std::string_view key() const { return cause.args[1]; }
  const keyspace::Object* object() const { return db.FindNoTouch(key()); }  // Null if missing.
  std::string ExpiryOf(const keyspace::Object& of) const {
    return std::to_string(db.access().ToUnixMs(of.expire_at_ms()));
  }
};

// Collects the commands to send to Redis replicas in place of a write.
class EffectWriter {
 public:
  EffectWriter(int db, EffectList* list) : db_(db), list_(*list) {}
  void Add(std::span<const std::string_view> args) { list_.Add(db_, args); }
  void Add(std::initializer_list<std::string_view> args) {
    list_.Add(db_, {args.begin(), args.size()});
  }

 private:
  const int db_;
  EffectList& list_;
};

// Implementations of CommandSpec::effect.
namespace effects {

// Forwards the write unchanged.
void AsSent(const AppliedCommand& done, EffectWriter& out);
// Sends the commands that the handler has passed to NoteEffect.
void AsNoted(const AppliedCommand& done, EffectWriter& out);
// Sends the whole value of each changed key. Correct for every command, but costly for large
// values.
void State(const AppliedCommand& done, EffectWriter& out);
void Delete(const AppliedCommand& done, EffectWriter& out);
void Expiry(const AppliedCommand& done, EffectWriter& out);  // Sends the new expiry of args[1].
// Sends SET for each changed key that exists, and UNLINK for each deleted one. The existing keys
// must hold strings.
void Strings(const AppliedCommand& done, EffectWriter& out);
// Sends all function libraries.
void Functions(const AppliedCommand& done, EffectWriter& out);
// The effect of RESTORE. Defined in keys/dump.cc, next to the RESTORE option parser.
void Restore(const AppliedCommand& done, EffectWriter& out);

}  // namespace effects

// --- for handlers whose row has effects::AsNoted ---

// Returns true if a replica feed or a slot migration is collecting this write's effects, and they
// have not outgrown their limit. Otherwise NoteEffect does nothing.
inline bool WantsEffects(const Context& ctx) {
  const keyspace::Cause* const cause = ctx.db.access().cause;
  return cause != nullptr && cause->effects != nullptr && !cause->effects_dropped;
}

// Implements NoteEffect. Requires WantsEffects.
void AppendEffect(const keyspace::Cause& cause, std::vector<std::string> command);

// Records a command to send to Redis replicas in place of the current write.
template <typename... Words>
void NoteEffect(const Context& ctx, const Words&... words) {
  if (WantsEffects(ctx)) [[unlikely]]
    AppendEffect(*ctx.db.access().cause, {std::string(words)...});
}

// Appends `words` to the command most recently recorded by NoteEffect.
inline void ExtendEffect(const Context& ctx, Args words) {
  if (!WantsEffects(ctx)) return;
  std::vector<std::string>& command = ctx.db.access().cause->effects->back();
  command.insert(command.end(), words.begin(), words.end());
}

}  // namespace kiwi::commands
