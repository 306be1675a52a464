#include "ctl/global_flags.h"

#include <cstdint>
#include <optional>
#include <utility>
#include <vector>

#include "base/numbers.h"
#include "base/process.h"
#include "ctl/output.h"
#include "ctl/url.h"
#include "engine/tier_settings.h"

namespace kiwi::ctl {
namespace {

Result<keyspace::Tier::Handle> OpenTierOf(const GlobalFlags& flags) {
  engine::TierSettings settings{.dir = flags.tier_dir};
  if (flags.tier_memory.empty() && flags.tier_dir.empty()) return keyspace::Tier::Handle();
  if (flags.tier_dir.empty() || !ParseMemorySize(flags.tier_memory, &settings.memory_bytes) ||
      settings.memory_bytes < keyspace::TierOptions::kMemoryBytesMin) {
    return Status(StatusCode::kInvalidArgument,
                  "give both --tier-memory, of at least 16mb, and --tier-dir");
  }
  return engine::OpenTier(settings, datadir::DataDirOptions());
}

// Returns this run's login flags, for use in the kiwi-ctl commands that messages suggest. Omits
// TLS flags that apply only to raft ports or to an import's source.
Words LoginFlags(const GlobalFlags& flags) {
  Words words;
  const auto add = [&words](const char* name, const std::string& value) {
    if (!value.empty()) words.insert(words.end(), {name, value});
  };
  add("--user", flags.user);
  add("--password-file", flags.password_file);
  if (!flags.use_tls) return words;
  words.emplace_back("--tls");
  add("--cacert", flags.tls.cacert);
  add("--cert", flags.tls.cert);
  add("--key", flags.tls.key);
  add("--sni", flags.tls.sni);
  if (flags.tls.insecure) words.emplace_back("--insecure");
  return words;
}

// Parses the values of --node into `nodes`, and returns the first URL among them, if any.
// Errors never quote a value, because it may contain a password.
Result<std::optional<ServerUrl>> ParseNodeFlags(const Words& values, std::vector<Address>* nodes) {
  std::optional<ServerUrl> first;
  for (const std::string& text : values) {
    const std::optional<ServerUrl> url = ParseServerUrl(text);
    const std::optional<Address> node = url ? url->address : ParseClientAddress(text);
    if (!node) {
      return Status(StatusCode::kInvalidArgument,
                    "--node takes HOST[:PORT] or redis[s]://[USER:PASSWORD@]HOST[:PORT]; in a "
                    "password, write a comma as %2C");
    }
    nodes->push_back(*node);
    if (!url) continue;
    if (url->selects_database) {
      return Status(StatusCode::kInvalidArgument,
                    "kiwi-ctl acts on all databases, so end the URL of --node after the port");
    }
    if (!first) first = url;
    if (url->tls != first->tls || url->user != first->user || url->password != first->password) {
      return Status(StatusCode::kInvalidArgument,
                    "all URLs of --node must agree in TLS, user and password");
    }
  }
  return first;
}

// Loads the TLS settings. Refuses TLS flags that no connection uses, because the operator would
// wrongly believe that the traffic is encrypted.
Status CompleteTls(const Subcommand& command, const GlobalFlags& flags,
                   client::ConnectOptions* connect) {
  connect->tls_advice = flags.use_tls
                            ? "leave out --tls and rediss://, or name the node's TLS port"
                            : "pass --tls, and --cacert, --cert and --key if the node needs them";
  connect->ca_advice = "pass the node's CA with --cacert";
  bool used = false;
  if (command.prepare_tls) {
    KIWI_ASSIGN_OR_RETURN(used, command.prepare_tls(flags.tls));
  }
  if (flags.use_tls) return EnableTls(flags.tls, connect);
  if (!flags.tls.given() || used) return {};
  return {StatusCode::kInvalidArgument, "--cacert, --cert, --key, --sni and --insecure need --tls"};
}

Result<Globals> GlobalsFor(const Subcommand& command, GlobalFlags flags) {
  Globals globals{.tls = flags.tls,
                  .yes = flags.yes,
                  .tier_memory = flags.tier_memory,
                  .tier_dir = flags.tier_dir};
  ClusterClientOptions& cluster = globals.cluster;
  ReadSecretVariable("KIWI_CTL_NODE");  // Hides a URL's password from the process list.
  KIWI_ASSIGN_OR_RETURN(const std::optional<ServerUrl> url,
                        ParseNodeFlags(flags.nodes, &cluster.nodes));
  if (url) {
    flags.use_tls |= url->tls;
    if (flags.user.empty()) flags.user = url->user;
    if (flags.password.empty() && flags.password_file.empty()) flags.password = url->password;
  }
  if (flags.timeout_s != 0) {
    cluster.timeout_ms = int64_t{flags.timeout_s} * 1000;
    globals.wait_limit_ms = cluster.timeout_ms;
  }
  cluster.connect.user = flags.user;
  KIWI_ASSIGN_OR_RETURN(cluster.connect.password,
                        FindPassword(flags.password, flags.password_file));
  if (flags.password.empty()) globals.password_file = flags.password_file;
  cluster.login_flags = LoginFlags(flags);
  KIWI_RETURN_IF_ERROR(CompleteTls(command, flags, &cluster.connect));
  return globals;
}

}  // namespace

int RunSubcommand(const Subcommand& command, const GlobalFlags& flags, Words server_args) {
  Result<Globals> globals = GlobalsFor(command, flags);
  if (!globals.ok()) return Fail(globals.status().message());
  globals->server_args = std::move(server_args);
  const Result<keyspace::Tier::Handle> tier = OpenTierOf(flags);
  return tier.ok() ? command.run(*globals) : Fail(tier.status().message());
}

}  // namespace kiwi::ctl
