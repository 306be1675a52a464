#include "request/event_appender.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <array>
#include <utility>

#include "base/text.h"
#include "commands/core/expiry_args.h"
#include "commands/core/handler_call.h"
#include "keyspace/slot_states.h"
#include "keyspace/types/stream_value.h"
#include "keyspace/types/string_value.h"
#include "net/resp/reply_writer.h"

namespace kiwi::request {
namespace {

using keyspace::EventRule;

bool Selects(const EventRule& rule, keyspace::KeyEvent event) {
  // "new", "overwritten" and "type_changed" only accompany another event.
  if (rule.events.empty())
    return std::string_view("noc").find(event.event_class) == std::string_view::npos;
  return std::ranges::count(rule.events, event.name) != 0;
}

// Returns null if `object` is null or of another type.
const keyspace::Stream* AsStream(const keyspace::Object* object) {
  return object != nullptr && object->type() == keyspace::Type::kStream ? &StreamOf(*object)
                                                                        : nullptr;
}

std::string IdText(keyspace::StreamId id) { return fmt::format("{}-{}", id.ms, id.seq); }

}  // namespace

std::string EventAppender::fault() const {
  MutexLock lock(mu_);
  for (const auto& [record, text] : faults_) {
    if (keyspace_.records().Find(record) != nullptr) return text;
  }
  return {};
}

bool EventAppender::Begin(keyspace::StripeSet own, const keyspace::AccessContext& access) {
  if (own.empty()) return false;
  importing_ = keyspace_.import_id() != 0;
  list_ = rules_.list();
  access_ = access;
  access_.hashed_key = nullptr;
  pending_.resize(list_->size());
  if (importing_) return true;
  for (size_t i = 0; i < list_->size() && (own.bits() & rules_.stripes().bits()) != 0; ++i) {
    const EventRule& rule = (*list_)[i];
    if (commands::HasDatabase(keyspace_, rule.db)) Remember(i, DbOf(rule).FindNoTouch(rule.stream));
  }
  keyspace_.set_event_listener(this);
  return true;
}

void EventAppender::Remember(size_t rule, const keyspace::Object* stream) {
  const keyspace::Stream* const found = AsStream(stream);
  if (found == nullptr || found->entries_added < pending_[rule].entries_added) return;
  pending_[rule].entries_added = found->entries_added;
  pending_[rule].last_id = found->last_id;
}

// --- collecting ---

void EventAppender::OnKeyChanged(const keyspace::KeyChange& change) {
  commands::AddChange(change, &changed_);
}

void EventAppender::OnKeyExpired(int db, const keyspace::Object& object, bool by_own_time) {
  for (size_t i = 0; i < list_->size(); ++i) {
    if (std::cmp_equal((*list_)[i].db, db) && (*list_)[i].stream == object.key())
      Remember(i, &object);
  }
  if (by_own_time) return Raise(db, object.key(), {'x', "expired"}, &object);
  OnFieldsExpired(db, object.key());
  Raise(db, object.key(), {'g', "del"});
}

void EventAppender::OnFieldsExpired(int db, std::string_view key) {
  Raise(db, key, {'h', "hexpired"});
}

void EventAppender::OnCommandDone(const keyspace::Cause& cause) {
  commands::ForEachKeyEvent(changed_, cause,
                            [this](const commands::ChangedKey& change, keyspace::KeyEvent event) {
                              Raise(change.db, change.key, event);
                            });
  changed_.clear();
  for (size_t i = 0; !replaced_.empty() && i < list_->size(); ++i) {
    if (std::ranges::count(replaced_, static_cast<int>((*list_)[i].db)) != 0)
      Queue(i, {.name = cause.command == "swapdb" ? "swapdb" : "flush", .key = {}, .value = {}});
  }
  replaced_.clear();
}

void EventAppender::Raise(int db, std::string_view key, keyspace::KeyEvent event,
                          const keyspace::Object* expired) {
  for (size_t i = 0; i < list_->size(); ++i) {
    const EventRule& rule = (*list_)[i];
    if (std::cmp_not_equal(rule.db, db) || !key.starts_with(rule.prefix) || !Selects(rule, event) ||
        rules_.IsStream(db, key))
      continue;
    keyspace::StringScratch scratch;
    const bool has_value =
        rule.values && expired != nullptr && expired->type() == keyspace::Type::kString;
    const std::string_view value = has_value ? StringBytes(*expired, scratch) : std::string_view();
    Queue(i, {.name = event.name,
              .key = std::string(key.substr(0, EventRule::kTextBytesMax)),
              .value = has_value
                           ? std::optional(std::string(value.substr(0, EventRule::kTextBytesMax)))
                           : std::nullopt,
              .truncated = std::max(key.size(), value.size()) > EventRule::kTextBytesMax});
  }
}

// The rule's cap also bounds the memory and the work of a script that raises any number of events.
void EventAppender::Queue(size_t rule, Event event) {
  Pending& pending = pending_[rule];
  pending.events.push_back(std::move(event));
  if (pending.events.size() <= (*list_)[rule].length_max) return;
  pending.events.pop_front();
  ++pending.trimmed;
}

// --- appending ---

void EventAppender::End() {
  // An import raises one event at its end, instead of one for each key.
  for (size_t i = 0; importing_ && keyspace_.import_id() == 0 && i < list_->size(); ++i)
    Queue(i, {.name = "import", .key = {}, .value = {}});
  const auto is_due = [this](size_t i) {
    const EventRule& rule = (*list_)[i];
    // A stream on another shard gets its events there.
    return (!pending_[i].events.empty() || pending_[i].entries_added != 0) &&
           commands::HasDatabase(keyspace_, rule.db) &&
           (!keyspace_.slots().sharded() || keyspace_.slots().serves(KeySlot(rule.stream)));
  };
  // OnKeyExpired saves the sequence of a stream whose own time has come.
  for (size_t i = 0; i < list_->size(); ++i) {
    const EventRule& rule = (*list_)[i];
    if (is_due(i) && DbOf(rule).HoldsExpired(rule.stream))
      Call(rule, std::array<std::string_view, 2>{commands::kExpireCommand, rule.stream});
  }
  keyspace_.set_event_listener(nullptr);
  for (size_t i = 0; i < list_->size(); ++i) {
    Pending& pending = pending_[i];
    if (is_due(i)) Append((*list_)[i], pending);
    pending.events.clear();
    pending.trimmed = pending.entries_added = 0;
  }
}

// The stream itself holds the sequence, which therefore migrates and is backed up with it. So a
// deleted stream comes back empty.
uint64_t EventAppender::ResumeSequence(const EventRule& rule, const Pending& pending) {
  const keyspace::Db db = DbOf(rule);
  const keyspace::Stream* stream = AsStream(db.FindNoTouch(rule.stream));
  const uint64_t present = stream != nullptr ? stream->entries_added : 0;
  const uint64_t wanted = std::max(present, pending.entries_added) + pending.trimmed;
  if (wanted == present) return wanted;
  if (stream == nullptr) {
    // A stream whose ids are used up begins them again.
    const bool continues = pending.entries_added != 0 && pending.last_id.ms != UINT64_MAX;
    const std::string id = continues ? IdText(pending.last_id) : "*";
    if (!Call(rule,
              std::array<std::string_view, 7>{"xadd", rule.stream, "maxlen", "0", id, "", ""}))
      return wanted;
    stream = AsStream(db.FindNoTouch(rule.stream));
  }
  const std::string id = IdText(stream->last_id);
  const std::string count = std::to_string(wanted);
  Call(rule, std::array<std::string_view, 5>{"xsetid", rule.stream, id, "entriesadded", count});
  return wanted;
}

void EventAppender::Append(const EventRule& rule, const Pending& pending) {
  uint64_t sequence = ResumeSequence(rule, pending);
  if (pending.events.empty()) return;
  const std::string length_max = std::to_string(rule.length_max);
  bool appended = true;
  for (const Event& event : pending.events) {
    const std::string number = std::to_string(++sequence);
    std::array<std::string_view, 15> args = {"xadd",     rule.stream, "maxlen", length_max,
                                             "*",        "seq",       number,   "event",
                                             event.name, "key",       event.key};
    size_t size = 11;
    const auto add = [&](std::string_view field, std::string_view value) {
      args[size++] = field;
      args[size++] = value;
    };
    if (event.value) add("value", *event.value);
    if (event.truncated) add("truncated", "1");
    appended = Call(rule, commands::Args(args).first(size));
    if (!appended) break;
  }
  MutexLock lock(mu_);
  if (appended && faults_.empty()) [[likely]]
    return;
  const std::string record = EventRule::RecordName(rule.db, rule.stream);
  if (appended) return void(faults_.erase(record));
  faults_[record] =
      fmt::format("events for the stream {} of database {} are lost: {}",
                  Printable(rule.stream, 64), rule.db, reply_.substr(1, reply_.size() - 3));
}

bool EventAppender::Call(const EventRule& rule, commands::Args args) {
  reply_.clear();
  resp::ReplyWriter reply(&reply_, 2);
  commands::CallHandler(keyspace_, *commands::CommandTable::Get().Find(args),
                        {.args = args, .db = rule.db, .access = access_}, reply);
  return !reply_.starts_with('-');
}

}  // namespace kiwi::request
