#include "engine/event_appender.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <array>
#include <utility>

#include "base/text.h"
#include "commands/acl/users.h"
#include "commands/core/budget.h"
#include "commands/core/expiry_args.h"
#include "commands/core/handler_call.h"
#include "commands/keys/events.h"
#include "keyspace/old_rules.h"
#include "keyspace/slot_states.h"
#include "keyspace/types/stream_value.h"
#include "keyspace/types/string_value.h"
#include "net/resp/reply_writer.h"

namespace kiwi::engine {
namespace {

using keyspace::EventLoss;
using keyspace::EventRule;

// The events of one record may take apply-growth-limit, within these bounds. The lower one holds a
// record of expired keys with the longest values.
constexpr int64_t kQueuedEventBytesMin = 4 << 20;
constexpr int64_t kQueuedEventBytesMax = 256 << 20;

std::string_view ExplainLoss(EventLoss::Reason reason) {
  switch (reason) {
    case EventLoss::Reason::kMemory:
      return "it outgrew its share of the memory";
    case EventLoss::Reason::kLargeWrite:
      return "one write raised too many";
    case EventLoss::Reason::kDeleted:
      return "it was deleted or moved";
    case EventLoss::Reason::kStopped:
      return "its rule was stopped";
    case EventLoss::Reason::kAppendFailed:
      break;
  }
  return "its key held another type (WRONGTYPE), or its ids were used up";
}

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
  std::string losses;
  for (const EventRule& rule : keyspace::ReadEventRules(keyspace_.metadata())) {
    const EventLoss loss = EventLoss::Read(keyspace_.metadata(), rule.db, rule.stream);
    if (loss.count == 0) continue;
    losses += fmt::format("{}the stream {} of database {} has lost {} events, last because {}",
                          losses.empty() ? "" : "; ", Printable(rule.stream, 64), rule.db,
                          loss.count, ExplainLoss(loss.reason));
  }
  return losses;
}

std::string EventAppender::DescribeStopped() const {
  std::string stopped;
  for (const EventRule& rule : keyspace::ReadEventRules(keyspace_.metadata())) {
    const std::string_view why = commands::WhyRuleIsStopped(keyspace_.metadata(), rule);
    if (why.empty()) continue;
    stopped += fmt::format(
        "{}the rule that {} added for the stream {} of database {} is stopped, because {}",
        stopped.empty() ? "" : "; ", Printable(rule.author.value_or(""), 64),
        Printable(rule.stream, 64), rule.db, why);
  }
  return stopped;
}

bool EventAppender::Begin(keyspace::StripeSet own, const keyspace::AccessContext& access) {
  if (own.empty()) return false;
  importing_ = keyspace_.import_id() != 0;
  if (list_ != rules_.list()) {
    list_ = rules_.list();
    verdicts_.assign(list_->size(), std::nullopt);
  }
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
  pending_[rule].unacknowledged = keyspace::EstimateUnacknowledged(*found);
}

bool EventAppender::keeps_unread() const { return !Follows(access_, keyspace::old::kCappedEvents); }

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
  // NoteEarlyLosses would not notice that a longer stream has taken the place of a rule's own.
  const auto note_replaced = [this](size_t i) {
    const EventRule& rule = (*list_)[i];
    if (!keeps_unread() || !keyspace_.slots().serves(KeySlot(rule.stream))) return;
    EventLoss::Add(keyspace_.metadata(), rule, std::exchange(pending_[i].unacknowledged, 0),
                   EventLoss::Reason::kDeleted);
  };
  const auto on_event = [&](const commands::ChangedKey& change, keyspace::KeyEvent event) {
    Raise(change.db, change.key, event);
    for (size_t i = 0; (event.event_class == 'o' || !change.exists) && i < list_->size(); ++i) {
      if (std::cmp_equal((*list_)[i].db, change.db) && (*list_)[i].stream == change.key)
        note_replaced(i);
    }
  };
  commands::ForEachKeyEvent(changed_, cause, on_event);
  changed_.clear();
  for (size_t i = 0; !replaced_.empty() && i < list_->size(); ++i) {
    if (std::ranges::count(replaced_, static_cast<int>((*list_)[i].db)) == 0) continue;
    note_replaced(i);
    Queue(i, {.name = cause.command == "swapdb" ? "swapdb" : "flush", .key = {}, .value = {}});
  }
  replaced_.clear();
  DropUnwanted();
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

// Bounds the memory and the work of a script that raises any number of events.
void EventAppender::Queue(size_t rule, Event event) {
  Pending& pending = pending_[rule];
  pending.bytes += event.bytes();
  queued_bytes_ += event.bytes();
  pending.events.push_back(std::move(event));
  if (!keeps_unread()) {
    if (pending.events.size() > (*list_)[rule].length_max) DropOldest(pending);
  } else if (std::cmp_greater(queued_bytes_, kQueuedEventBytesMin)) {
    const int64_t growth = commands::Budget(keyspace_).growth_left();
    const int64_t limit = std::clamp(growth, kQueuedEventBytesMin, kQueuedEventBytesMax);
    while (std::cmp_greater(queued_bytes_, limit))
      DropOldest(*std::ranges::max_element(pending_, {}, &Pending::bytes));
  }
}

void EventAppender::DropOldest(Pending& pending) {
  pending.bytes -= pending.events.front().bytes();
  queued_bytes_ -= pending.events.front().bytes();
  pending.events.pop_front();
  ++pending.trimmed;
}

// This reads the keyspace, so it cannot run while a command is changing a key.
void EventAppender::DropUnwanted() {
  for (size_t i = 0; i < list_->size(); ++i) {
    const EventRule& rule = (*list_)[i];
    if (pending_[i].events.size() <= rule.length_max) continue;
    const keyspace::Stream* const stream = rule.FindStream(keyspace_, access_);
    if (stream != nullptr && !stream->groups().empty()) continue;
    while (pending_[i].events.size() > rule.length_max) DropOldest(pending_[i]);
  }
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
    const bool due = is_due(i);
    if (due && IsStopped(i)) {
      EventLoss::Add(keyspace_.metadata(), (*list_)[i], pending.events.size() + pending.trimmed,
                     EventLoss::Reason::kStopped);
    } else if (due) {
      Append((*list_)[i], pending);
    }
    pending.events.clear();
    pending.bytes = pending.trimmed = pending.entries_added = pending.unacknowledged = 0;
  }
  queued_bytes_ = 0;
}

bool EventAppender::IsStopped(size_t rule) {
  const EventRule& checked = (*list_)[rule];
  // A shard gets its rules from the first shard, whose feature level may be higher.
  if (!checked.author || access_.feature_level < keyspace::kLevelOfVersion14) return false;
  const keyspace::Metadata& metadata = keyspace_.metadata();
  keyspace::Metadata::Text author = metadata.Find(std::string(acl::kUserItems) + *checked.author);
  std::optional<Verdict>& verdict = verdicts_[rule];
  if (!verdict || verdict->author != author)
    verdict = Verdict{std::move(author), !commands::WhyRuleIsStopped(metadata, checked).empty()};
  return verdict->stopped;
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

// Records the events that are lost before anything is appended.
void EventAppender::NoteEarlyLosses(const EventRule& rule, const Pending& pending) {
  if (pending.trimmed == 0 && pending.entries_added == 0) return;
  const keyspace::Stream* const stream = rule.FindStream(keyspace_, access_);
  if ((stream != nullptr ? stream->entries_added : 0) < pending.entries_added)
    EventLoss::Add(keyspace_.metadata(), rule, pending.unacknowledged, EventLoss::Reason::kDeleted);
  uint64_t lost = pending.trimmed;
  if (stream == nullptr || stream->groups().empty())
    lost = std::min(lost,
                    rule.length_max - std::min<uint64_t>(rule.length_max, pending.events.size()));
  EventLoss::Add(keyspace_.metadata(), rule, lost, EventLoss::Reason::kLargeWrite);
}

size_t EventAppender::AddEntries(const EventRule& rule, const std::deque<Event>& events,
                                 uint64_t sequence, uint64_t length_max) {
  const std::string length = std::to_string(length_max);
  size_t added = 0;
  for (const Event& event : events) {
    const std::string number = std::to_string(++sequence);
    std::array<std::string_view, 15> args = {"xadd",     rule.stream, "maxlen", length,
                                             "*",        "seq",       number,   "event",
                                             event.name, "key",       event.key};
    size_t size = 11;
    const auto add = [&](std::string_view field, std::string_view value) {
      args[size++] = field;
      args[size++] = value;
    };
    if (event.value) add("value", *event.value);
    if (event.truncated) add("truncated", "1");
    if (!Call(rule, commands::Args(args).first(size))) break;
    ++added;
  }
  return added;
}

void EventAppender::Append(const EventRule& rule, const Pending& pending) {
  if (keeps_unread()) NoteEarlyLosses(rule, pending);
  const uint64_t sequence = ResumeSequence(rule, pending);
  const size_t count = pending.events.size();
  if (count == 0) return;
  if (!keeps_unread()) return void(AddEntries(rule, pending.events, sequence, rule.length_max));
  const keyspace::Stream* const stream = rule.FindStream(keyspace_, access_);
  const uint64_t length = stream != nullptr ? rule.RetainedLength(*stream, count) : rule.length_max;
  const size_t lost = count - AddEntries(rule, pending.events, sequence, length);
  EventLoss::Add(keyspace_.metadata(), rule, lost, EventLoss::Reason::kAppendFailed);
}

bool EventAppender::Call(const EventRule& rule, commands::Args args) {
  reply_.clear();
  resp::ReplyWriter reply(&reply_, 2);
  commands::CallHandler(keyspace_, *commands::CommandTable::Get().Find(args),
                        {.args = args, .db = rule.db, .access = access_}, reply);
  return !reply_.starts_with('-');
}

}  // namespace kiwi::engine
