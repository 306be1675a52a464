#include "search/import/index_copier.h"

#include <algorithm>
#include <cstddef>
#include <initializer_list>

#include "base/display.h"
#include "base/text.h"
#include "net/resp/reply_check.h"
#include "search/language/schema.h"

namespace kiwi::search {
namespace {

using InfoWords = std::vector<std::string>;

bool IsAmong(std::string_view word, std::initializer_list<std::string_view> words) {
  return std::ranges::count(words, word) != 0;
}

// Appends the texts of a field's description. Some servers nest its options in named lists, whose
// names are left out.
void FlattenAttribute(const client::Value& list, InfoWords* words) {
  for (size_t i = 0; i < list.items.size(); ++i) {
    if (list.items[i].list) {
      FlattenAttribute(list.items[i], words);
    } else if (i + 1 == list.items.size() || !list.items[i + 1].list) {
      words->push_back(list.items[i].text);
    }
  }
}

// Returns the keyword of FT.CREATE for a name in FT.INFO.
std::string KeywordOfInfoName(const std::string& name) {
  std::string keyword = AsciiUpper(name);
  if (IsAmong(keyword, {"DATA_TYPE", "VECTOR_TYPE"})) return "VECTOR_TYPE";
  if (keyword == "DIMENSIONS") return "DIM";
  if (keyword == "NAME") return "ALGORITHM";
  if (IsAmong(keyword, {"CASE_SENSITIVE", "NO_STEM", "WITH_SUFFIX_TRIE"})) std::erase(keyword, '_');
  return keyword;
}

// Appends the arguments of FT.CREATE for one field.
Status AppendAttribute(const client::Value& attribute, bool on_json, InfoWords* args) {
  InfoWords words;
  FlattenAttribute(attribute, &words);
  std::map<std::string, std::string> head;
  InfoWords vector;
  InfoWords options;
  for (size_t i = 0; i < words.size(); ++i) {
    const std::string keyword = KeywordOfInfoName(words[i]);
    const std::string value = i + 1 < words.size() ? words[i + 1] : "";
    if (IsAmong(keyword, {"SORTABLE", "UNF", "NOSTEM", "NOINDEX", "CASESENSITIVE", "INDEXEMPTY",
                          "INDEXMISSING", "WITHSUFFIXTRIE"})) {
      // RediSearch lists the flags that are set. Other servers give each flag a value.
      if (value != "0") options.push_back(keyword);
      if (value != "0" && value != "1") continue;
    } else if (IsAmong(keyword, {"SEPARATOR", "WEIGHT"})) {
      if (!value.empty()) options.insert(options.end(), {keyword, value});
    } else if (IsAmong(keyword, {"VECTOR_TYPE", "DIM", "DISTANCE_METRIC", "M", "EF_CONSTRUCTION",
                                 "EF_RUNTIME", "EPSILON"})) {
      vector.insert(vector.end(), {keyword == "VECTOR_TYPE" ? "TYPE" : keyword, value});
    } else if (IsAmong(keyword, {"IDENTIFIER", "ATTRIBUTE", "TYPE", "ALGORITHM"})) {
      head[keyword] = value;
    } else if (!IsAmong(keyword, {"SIZE", "CAPACITY", "BLOCK_SIZE", "USER_INDEXED_MEMORY"})) {
      return {StatusCode::kInvalidArgument, "Kiwi lacks the option " + QuoteText(words[i]) +
                                                " of the field " + QuoteText(head["IDENTIFIER"])};
    }
    ++i;
  }
  const std::string& identifier = head["IDENTIFIER"];
  head.try_emplace("ATTRIBUTE", identifier);
  // Kvrocks takes the name of a member in place of a path.
  const bool is_member = on_json && !identifier.starts_with('$') && !identifier.starts_with('.');
  args->insert(args->end(),
               {is_member ? "$." + identifier : identifier, "AS", head["ATTRIBUTE"], head["TYPE"]});
  if (!vector.empty())
    args->insert(args->end(), {head["ALGORITHM"], std::to_string(vector.size())});
  args->insert(args->end(), vector.begin(), vector.end());
  args->insert(args->end(), options.begin(), options.end());
  return {};
}

void AppendCountedList(const char* keyword, const client::Value& list, InfoWords* args) {
  args->insert(args->end(), {keyword, std::to_string(list.items.size())});
  for (const client::Value& item : list.items) args->push_back(item.text);
}

// Returns the arguments of FT.CREATE after the name, or the reason why Kiwi would refuse them.
Result<InfoWords> DefinitionOfInfo(const client::Value& info) {
  if (info.error) return Status(StatusCode::kInvalidArgument, info.text);
  const client::Value& rule = info["index_definition"];
  const bool on_json = !EqualsLower(rule["key_type"].text, "hash");
  InfoWords args = {"ON", on_json ? "JSON" : "HASH"};
  if (!rule["prefixes"].items.empty()) AppendCountedList("PREFIX", rule["prefixes"], &args);
  constexpr std::pair<std::string_view, std::string_view> kRuleOptions[] = {
      {"default_language", "LANGUAGE"},     {"default_score", "SCORE"},
      {"language_field", "LANGUAGE_FIELD"}, {"score_field", "SCORE_FIELD"},
      {"payload_field", "PAYLOAD_FIELD"},   {"filter", "FILTER"}};
  for (const auto& [name, keyword] : kRuleOptions) {
    const std::string& value = rule[name].text;
    // Old versions of RediSearch show these names although FT.CREATE had no such option.
    if (!IsAmong(value, {"", "__language", "__score", "__payload"}))
      args.insert(args.end(), {std::string(keyword), value});
  }
  for (const client::Value& option : info["index_options"].items) args.push_back(option.text);
  for (const char* const name : {"stopwords_list", "stop_words"}) {
    if (info[name].list) AppendCountedList("STOPWORDS", info[name], &args);
  }
  args.emplace_back("SCHEMA");
  for (const client::Value& field : info[info["fields"].list ? "fields" : "attributes"].items)
    KIWI_RETURN_IF_ERROR(AppendAttribute(field, on_json, &args));
  KIWI_ASSIGN_OR_RETURN(const auto schema,
                        ParseSchema(std::vector<std::string_view>(args.begin(), args.end())));
  return PrintSchema(*schema);
}

}  // namespace

bool ChangesDefinition(std::string_view command_name) {
  if (command_name.find('.') == std::string_view::npos) return false;
  const std::string name = AsciiLower(command_name.substr(command_name.starts_with('_') ? 1 : 0));
  return IsAmong(name, {"ft.create", "ft._createifnx", "ft.alter", "ft._alterifnx", "ft.drop",
                        "ft._dropifx", "ft.dropindex", "ft._dropindexifx", "ft.internal_update"});
}

Status IndexCopier::Read() {
  KIWI_ASSIGN_OR_RETURN(const client::Value names, source_({"FT._LIST"}));
  if (names.error && !wanted_.empty())
    return {StatusCode::kUnavailable, "the source no longer lists its indexes: " + names.text};
  // Any other error means that the source has no search.
  if (names.error_code() == "NOPERM") ReportOnce("the search indexes", names.text);
  Definitions wanted;
  for (const client::Value& name : names.items) {
    KIWI_ASSIGN_OR_RETURN(const client::Value info, source_({"FT.INFO", name.text}));
    Result<InfoWords> command = DefinitionOfInfo(info);
    if (!command.ok()) {
      ReportOnce("the index " + QuoteText(name.text), command.status().message());
      continue;
    }
    command->insert(command->begin(), {"FT.CREATE", name.text});
    wanted[name.text] = *std::move(command);
  }
  wanted_ = std::move(wanted);
  return {};
}

Status IndexCopier::Copy() {
  const auto drop = [this](const std::string& name) -> Status {
    KIWI_ASSIGN_OR_RETURN(const client::Value reply, kiwi_({"FT.DROPINDEX", name}));
    if (reply.error && reply.text != "Unknown index name")
      ReportOnce("the index " + QuoteText(name), reply.text);
    return {};
  };
  const Definitions before = std::exchange(copied_, wanted_);
  for (const auto& [name, create] : before) {
    if (!wanted_.contains(name)) KIWI_RETURN_IF_ERROR(drop(name));
  }
  for (const auto& [name, create] : wanted_) {
    if (const auto copy = before.find(name); copy == before.end() || copy->second != create)
      KIWI_RETURN_IF_ERROR(drop(name));
    // Create an unchanged index too, because a replayed FLUSHALL may have dropped it.
    KIWI_ASSIGN_OR_RETURN(const client::Value reply, kiwi_(create));
    if (reply.error && reply.text != "Index already exists")
      ReportOnce("the index " + QuoteText(name), reply.text);
  }
  return {};
}

void IndexCopier::ReportOnce(const std::string& what, std::string_view why) {
  if (reported_.insert(what).second) report_(what, std::string(resp::WithoutErrPrefix(why)));
}

}  // namespace kiwi::search
