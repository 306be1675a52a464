// Takes secrets from files and variables. A part of a secret must never become a secret by itself,
// and a stray blank or line must never become a part of one, so ambiguous text is refused. Errors
// are kConfig, and never quote the text.
#pragma once

#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"

namespace kiwi::config {

// Returns true if the text begins or ends with U+00A0, which web pages put in place of a blank.
bool HasNoBreakSpaceAtEdge(std::string_view text);

// Returns the only line of a file that is not empty. An error begins with the path.
Result<std::string> ReadSingleSecret(const std::string& path);

// Returns the secrets of a list such as raft.secret, which white space separates. There is at least
// one. An error of ReadSecretList begins with the path.
Result<std::vector<std::string>> ParseSecretList(std::string_view text);
Result<std::vector<std::string>> ReadSecretList(const std::string& path);

// Checks a list of `secrets` that a configuration file spells as `text`. Among several, the short
// ones must be quoted, because they may be the words of a passphrase or of a comment.
Status CheckSecretsAreQuoted(std::span<const std::string> secrets, std::string_view text);

// Returns true if the node has a raft port that lets any process in, although the operator has not
// agreed to that. A client password would then protect nothing. `text_of` returns an option's
// value.
bool RaftPortAdmitsAnyone(FunctionRef<std::string(std::string_view option)> text_of);
inline constexpr std::string_view kPasswordNeedsSecret =
    "a cluster with a client password needs a raft.secret, because any process that reaches "
    "raft.port could otherwise read or erase the data; restart all nodes with the same raft.secret "
    "(openssl rand -hex 32)";

}  // namespace kiwi::config
