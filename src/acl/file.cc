#include "acl/file.h"

#include <spdlog/fmt/fmt.h>

#include "base/split_args.h"
#include "base/text.h"

namespace kiwi::acl {
namespace {

std::string_view Trimmed(std::string_view text) {
  while (!text.empty() && IsSpace(text.front())) text.remove_prefix(1);
  while (!text.empty() && IsSpace(text.back())) text.remove_suffix(1);
  return text;
}

// Splits at every space. Two in a row yield an empty word, which is a rule without effect.
std::vector<std::string_view> SplitAtBlanks(std::string_view line) {
  std::vector<std::string_view> words;
  for (;;) {
    const size_t blank = line.find(' ');
    words.push_back(line.substr(0, blank));
    if (blank == std::string_view::npos) return words;
    line.remove_prefix(blank + 1);
  }
}

// No rule begins with a quote, so a quoted one (QuoteRule) is unambiguous.
std::string Unquoted(std::string_view rule) {
  std::vector<std::string> words;
  const bool quoted = rule.starts_with('"') && SplitArgs(rule, &words) && words.size() == 1;
  return quoted ? words.front() : std::string(rule);
}

// Applies the rules of a line, and returns the errors. It reports every unknown name, but only the
// first other error, and omits that rule because it may hold a password.
std::string ApplyLine(const std::vector<std::string_view>& words, const std::string& where,
                      const AclRuleContext& context, AclUserRules* user) {
  std::vector<std::string> rules;
  if (JoinSelectors(words, &rules) != nullptr) {
    return where + ": Unmatched parenthesis in selector definition.";
  }
  std::string errors;
  bool reported = false;
  for (const std::string& word : rules) {
    const std::string rule = Unquoted(Trimmed(word));
    const AclError error = ApplyAclRule(rule, context, user);
    if (error == AclError::kUnknownName) {
      errors += fmt::format("{}: Error in applying operation '{}': {}. ", where, rule,
                            AclErrorText(error));
    } else if (error != AclError::kNone && !std::exchange(reported, true)) {
      errors += fmt::format("{}: {}. ", where, AclErrorText(error));
    }
  }
  return errors;
}

}  // namespace

std::string ParseAclFile(std::string_view text, const std::string& path,
                         const AclRuleContext& context, AclUserTable* users) {
  std::string errors;
  for (int number = 1; !text.empty(); ++number) {
    const size_t end = text.find('\n');
    const std::string_view line = Trimmed(text.substr(0, end));
    text.remove_prefix(end == std::string_view::npos ? text.size() : end + 1);
    if (line.empty()) continue;
    const std::string where = fmt::format("{}:{}", path, number);
    std::vector<std::string_view> words = SplitAtBlanks(line);
    if (words[0] != "user" || words.size() < 2) {
      errors += where + " should start with user keyword followed by the username. ";
      continue;
    }
    const std::string name(words[1]);
    if (HasBlanks(name)) {
      errors += fmt::format("'{}: username '{}' contains invalid characters. ", where, name);
      continue;
    }
    const auto [user, added] = users->try_emplace(name, NewUser(context));
    if (!added) {
      errors += fmt::format("WARNING: Duplicate user '{}' found on line {}. ", name, number);
      continue;
    }
    words.erase(words.begin(), words.begin() + 2);
    errors += ApplyLine(words, where, context, &user->second);
  }
  if (errors.empty()) return {};
  return errors +
         "WARNING: ACL errors detected, no change to the previously active ACL rules was performed";
}

std::string FormatAclFile(const std::vector<AclUserRef>& users) {
  std::string text;
  for (const AclUserRef& user : users) {
    text += "user " + user->name + " " + user->Describe(AclForm::kSaved) + "\n";
  }
  return text;
}

Status AddConfiguredUser(std::string_view definition, const AclRuleContext& context,
                         AclUserTable* users) {
  std::vector<std::string> words;
  if (!SplitArgs(definition, &words)) {
    return {StatusCode::kInvalidArgument, "unbalanced quotes in the definition of a user"};
  }
  if (words.empty() || HasBlanks(words[0])) {
    return {StatusCode::kInvalidArgument, "a user's name may not be empty or contain blanks"};
  }
  AclUserRules user = NewUser(context);
  std::vector<std::string> rules;
  if (JoinSelectors({words.begin() + 1, words.end()}, &rules) != nullptr) {
    return {StatusCode::kInvalidArgument,
            "unmatched parenthesis in a selector of the user " + words[0]};
  }
  for (const std::string& word : rules) {
    const std::string rule = Unquoted(word);
    const AclError error = ApplyAclRule(rule, context, &user);
    if (error == AclError::kNone) continue;
    const std::string shown = WithoutPassword(rule) == rule ? " '" + rule + "'" : "";
    return {StatusCode::kInvalidArgument,
            fmt::format("wrong rule{} for the user {}: {}", shown, words[0], AclErrorText(error))};
  }
  users->insert_or_assign(words[0], std::move(user));
  return {};
}

std::string FormatConfiguredUser(const AclUser& user) {
  const std::string plain = user.name + " " + user.Describe(AclForm::kSaved);
  std::vector<std::string> words;
  for (const std::string_view word : SplitAtBlanks(plain)) {
    const bool misread = NeedsQuotes(word) || word.starts_with(';');  // It would begin a comment.
    words.push_back(misread ? QuoteRule(word) : std::string(word));
  }
  return fmt::to_string(fmt::join(words, " "));
}

}  // namespace kiwi::acl
