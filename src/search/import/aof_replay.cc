#include "search/import/aof_replay.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <memory>
#include <span>
#include <string_view>

#include "base/display.h"
#include "base/status.h"
#include "base/text.h"
#include "commands/core/handler_call.h"
#include "commands/shared_state.h"
#include "keyspace/metadata.h"
#include "net/resp/reply_writer.h"
#include "search/index/document.h"
#include "search/language/schema.h"
#include "search/node/catalog.h"

namespace kiwi::search {
namespace {

// Replays one command. The verb of FT.CREATE, FT._CREATEIFNX and _FT.CREATE is "create".
class LoggedIndexChange {
 public:
  LoggedIndexChange(const std::vector<std::string>& words, keyspace::Db* db)
      : db_(*db),
        name_(words[1]),
        rest_(words.begin() + 2, words.end()),
        index_(commands::ResolveIndexName(db->keyspace().metadata(), name_)),
        definition_(db->keyspace().metadata().Find(std::string(commands::kIndexItems) + index_)) {}

  // Returns kNotFound for an unknown verb.
  Status Apply(std::string_view verb) {
    if (verb == "create") return Create();
    if (verb == "alter") return Alter();
    if (verb == "drop") return Drop(/*deletes=*/rest_.empty() || rest_[0].empty());
    if (verb == "dropindex") return Drop(!rest_.empty() && EqualsLower(rest_[0], "dd"));
    if (verb == "aliasdel") return index_ == name_ ? Status() : Run({name_, "", "DEL"});
    if ((verb == "aliasadd" || verb == "aliasupdate") && rest_.size() == 1)
      return Run({name_, rest_[0], "UPDATE"});
    if (verb.starts_with("syn") || verb.starts_with("dict"))
      return Refuse("Kiwi has neither synonyms nor dictionaries");
    return {StatusCode::kNotFound, "unknown verb"};
  }

 private:
  static Status Refuse(std::string_view why) {
    return {StatusCode::kInvalidArgument, std::string(why)};
  }

  Status Run(std::vector<std::string_view> args) {
    args.insert(args.begin(), commands::kIndexCommand);
    std::string text;
    resp::ReplyWriter reply(&text, 2);
    commands::CallHandler(db_.keyspace(), *commands::CommandTable::Get().Find(args),
                          {.args = args, .access = db_.access()}, reply);
    return text.starts_with('-') ? Refuse(text.substr(1, text.size() - 3)) : Status();
  }

  Status Create() {
    if (db_.index() != 0) return Refuse("only database 0 can have indexes");
    if (definition_ != nullptr && index_ == name_) return {};
    const auto schema = ParseSchema(rest_);
    if (!schema.ok()) return Refuse(schema.status().message());
    return Run({name_, EncodeDefinition(**schema)});
  }

  Status Alter() {
    if (definition_ == nullptr) return Refuse("the index is missing");
    if (rest_.size() < 2 || !EqualsLower(rest_[0], "schema"))
      return Refuse("only SCHEMA ADD is supported");
    KIWI_ASSIGN_OR_RETURN(const auto present, DecodeDefinition(*definition_));
    const std::vector<std::string> stored = PrintSchema(*present);
    std::vector<std::string_view> args(stored.begin(), stored.end());
    args.insert(args.end(), rest_.begin() + 2, rest_.end());
    const auto schema = ParseSchema(args);
    if (!schema.ok()) return Refuse(schema.status().message());
    return Run({index_, EncodeDefinition(**schema), "ALTER", *definition_});
  }

  // Newer servers log the deletion of each document instead.
  Status Drop(bool deletes) {
    if (definition_ == nullptr || db_.index() != 0)
      return deletes ? Refuse("the index is missing, so its documents were not deleted") : Status();
    if (deletes) {
      KIWI_ASSIGN_OR_RETURN(const auto schema, DecodeDefinition(*definition_));
      std::vector<std::string> keys;
      db_.ForEach([&](const keyspace::Object& object) {
        if (IsCovered(*schema, object)) keys.emplace_back(object.key());
      });
      for (const std::string& key : keys) db_.Delete(key);
    }
    return Run({index_});
  }

  keyspace::Db& db_;
  const std::string_view name_;
  const std::vector<std::string_view> rest_;
  const std::string index_;                    // Differs from name_ for an alias.
  const keyspace::Metadata::Text definition_;  // Null for an unknown index.
};

}  // namespace

bool ReplayIndexCommand(const std::vector<std::string>& words, keyspace::Db& db,
                        std::map<std::string, std::string>* losses) {
  std::string verb = AsciiLower(words[0]);
  std::erase(verb, '_');
  if (!verb.starts_with("ft.") || words.size() < 2) return false;
  verb = verb.substr(0, std::min(verb.find("ifnx"), verb.find("ifx"))).substr(3);
  const Status applied = LoggedIndexChange(words, &db).Apply(verb);
  if (applied.code() == StatusCode::kNotFound) return false;
  if (verb.starts_with("drop") || verb == "aliasdel") losses->erase(words[1]);
  if (!applied.ok()) {
    losses->emplace(words[1], fmt::format("{} {} was not applied to the search indexes: {}",
                                          words[0], QuoteText(words[1]), applied.message()));
  }
  return true;
}

}  // namespace kiwi::search
