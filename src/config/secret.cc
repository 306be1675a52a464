#include "config/secret.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <iterator>
#include <sstream>

#include "base/text.h"
#include "base/text_file.h"
#include "config/file.h"

namespace kiwi::config {
namespace {

// A word of this length is too strong to be guessed, even if it was meant as part of a secret.
constexpr size_t kListedSecretBytesMin = 32;

Status SecretError(size_t line, std::string_view why) {
  return {StatusCode::kConfig, fmt::format("line {} {}", line, why)};
}

Status NoSecret() { return {StatusCode::kConfig, "holds no secret"}; }

std::vector<std::string> SplitAtSpaces(std::string_view text) {
  std::istringstream stream{std::string(text)};
  return {std::istream_iterator<std::string>(stream), std::istream_iterator<std::string>()};
}

// Returns true for a full line of `openssl rand -base64` or `base64`, which wrap their output.
bool IsFullBase64Line(std::string_view line) {
  return (line.size() == 64 || line.size() == 76) && !line.ends_with('=') &&
         line.find_first_not_of("0123456789abcdefABCDEF") != std::string_view::npos;
}

Result<std::string> ParseSingleSecret(std::string_view text) {
  std::string secret;
  for (size_t number = 1; !text.empty(); ++number) {
    const std::string_view line = TakeLine(&text);
    if (TrimSpaces(line).empty()) continue;
    if (!secret.empty())
      return SecretError(number,
                         "is a second line; the file must hold only the secret, on one line");
    if (TrimSpaces(line) != line || HasNoBreakSpaceAtEdge(line)) {
      return SecretError(number,
                         "begins or ends with a blank; remove it or, if it belongs to the secret, "
                         "pass the secret in an environment variable");
    }
    secret = line;
  }
  if (secret.empty()) return NoSecret();
  return secret;
}

}  // namespace

bool HasNoBreakSpaceAtEdge(std::string_view text) {
  return text.starts_with("\xc2\xa0") || text.ends_with("\xc2\xa0");
}

Result<std::string> ReadSingleSecret(const std::string& path) {
  KIWI_ASSIGN_OR_RETURN(const std::string text, ReadConfigFile(path));
  Result<std::string> secret = ParseSingleSecret(text);
  if (!secret.ok()) return secret.status().WithContext(path);
  return secret;
}

Result<std::vector<std::string>> ParseSecretList(std::string_view text) {
  std::vector<std::string> secrets = SplitAtSpaces(text);
  if (secrets.empty()) return NoSecret();
  for (size_t number = 1; secrets.size() > 1 && !text.empty(); ++number) {
    const std::string_view line = TrimSpaces(TakeLine(&text));
    for (const std::string& word : SplitAtSpaces(line)) {
      if (word.starts_with('#') || word.starts_with(';') || word.starts_with("---"))
        return SecretError(number, "has a comment, which would be a secret by itself; remove it");
      if (word.size() >= kListedSecretBytesMin) continue;
      return SecretError(
          number, fmt::format("has a word of fewer than {} characters, which would be a secret by "
                              "itself; give one secret without blanks, line breaks or comments, "
                              "or several of at least that length",
                              kListedSecretBytesMin));
    }
    if (IsFullBase64Line(line) && !TrimSpaces(text).empty()) {
      return SecretError(number,
                         "may continue on the next line, as wrapped Base64 does; write one secret "
                         "without line breaks, or several on one line with blanks between them");
    }
  }
  return secrets;
}

Result<std::vector<std::string>> ReadSecretList(const std::string& path) {
  KIWI_ASSIGN_OR_RETURN(const std::string text, ReadConfigFile(path));
  Result<std::vector<std::string>> secrets = ParseSecretList(text);
  if (!secrets.ok()) return secrets.status().WithContext(path);
  return secrets;
}

Status CheckSecretsAreQuoted(std::span<const std::string> secrets, std::string_view text) {
  const std::vector<std::string> spelled = SplitAtSpaces(text);
  const auto is_doubtful = [&spelled](const std::string& secret) {
    return secret.size() < kListedSecretBytesMin && std::ranges::count(spelled, secret) != 0;
  };
  if (secrets.size() < 2 || std::ranges::none_of(secrets, is_doubtful)) return {};
  return {StatusCode::kConfig,
          "each word would be a secret by itself; put quotes around a secret that contains blanks, "
          "or around each of several secrets"};
}

bool RaftPortAdmitsAnyone(FunctionRef<std::string(std::string_view option)> text_of) {
  const bool demands_tls =
      (text_of("tls-cluster") == "yes" || text_of("tls-replication") == "yes") &&
      text_of("tls.cluster-transition") == "no";
  return text_of("raft.port") != "0" && text_of("raft.secret").empty() &&
         text_of("raft.insecure") == "no" && (!demands_tls || text_of("tls.node-names").empty());
}

}  // namespace kiwi::config
