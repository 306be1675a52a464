// The command line of kiwi-ctl.
#include <spdlog/fmt/fmt.h>
#include <sys/stat.h>
#include <unistd.h>

#include <CLI/CLI.hpp>
#include <algorithm>
#include <cctype>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <fstream>
#include <functional>
#include <iterator>
#include <map>
#include <memory>
#include <nlohmann/json.hpp>
#include <optional>
#include <set>
#include <span>
#include <sstream>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "backup/location.h"
#include "base/build.h"
#include "base/log.h"
#include "base/numbers.h"
#include "base/process.h"
#include "config/command_line.h"
#include "config/file.h"
#include "config/nearest.h"
#include "ctl/archiver.h"
#include "ctl/backup.h"
#include "ctl/cluster_client.h"
#include "ctl/import/import.h"
#include "ctl/keys.h"
#include "ctl/local_cluster.h"
#include "ctl/member.h"
#include "ctl/offline/commands.h"
#include "ctl/ok_to_stop.h"
#include "ctl/output.h"
#include "ctl/recovery/addresses.h"
#include "ctl/recovery/membership.h"
#include "ctl/recovery/recover.h"
#include "ctl/restore_keys.h"
#include "ctl/shards/resharding.h"
#include "ctl/shards/topology.h"
#include "ctl/status.h"
#include "ctl/top.h"
#include "ctl/url.h"
#include "engine/tier_settings.h"
#include "server/tables.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {
namespace {

constexpr char kHelpFooter[] =
    "Run kiwi-ctl SUBCOMMAND --help for its arguments. Flags may appear in any position.\n"
    "The flags above, except --yes, can be set in the environment: KIWI_CTL_NODE, KIWI_CTL_TLS=1, "
    "...\n"
    "Exit codes: 0 success, 1 refused, 2 outcome unknown (the command may have taken effect).";
constexpr char kSubcommandFooter[] =
    "kiwi-ctl --help lists the global flags, such as --node, --json and --yes.\n";

using Words = std::vector<std::string>;

// Commands that load data often run beside a node. If the memory runs out, the kernel should kill
// them, although the node is larger.
void VolunteerForOomKiller() { std::ofstream("/proc/self/oom_score_adj") << 1000; }

// Runs a command that uses the server's code, and hides that code's informational log lines.
// Returns the exit code.
int RunOffline(const std::function<Status()>& command) {
  LogLevels levels;
  levels.fill(LogLevel::kWarn);
  SetLogLevels(levels);
  // Ignore SIGPIPE (as from `| head`), so that the temporary copy of the log is still removed.
  std::signal(SIGPIPE, SIG_IGN);
  const Status status = command();
  std::fflush(stdout);
  return ExitCode(status);
}

// Returns the path of the program `name` in the same directory as kiwi-ctl.
std::string SiblingProgram(const std::string& name) {
  return storage::ParentPath(storage::CanonicalPath("/proc/self/exe")) + "/" + name;
}

int StartLocalCluster(LocalClusterOptions options, const client::ConnectOptions& connect) {
  options.connect = connect;
  options.tls |= connect.tls != nullptr;
  return ExitCode(RunLocalCluster(options, &SystemClock()));
}

int Restore(const std::string& file, const std::string& dir, const storage::KeySource& keys,
            const Words& server_args) {
  Words args = {SiblingProgram("kiwi-server"), "--dir", dir, "--restore-from", file};
  if (!keys.file.empty()) args.insert(args.end(), {"--key-file", keys.file});
  if (!keys.command.empty()) args.insert(args.end(), {"--key-command", keys.command});
  args.insert(args.end(), server_args.begin(), server_args.end());
  // Translate the key flags here, because those after DIR have bypassed kiwi-ctl's parser.
  for (std::string& arg : args) {
    const std::string name = arg.substr(0, arg.find('='));
    if (name == "--key-file" || name == "--key-command") arg.insert(2, "storage.encryption-");
  }
  std::vector<char*> argv;
  for (std::string& arg : args) argv.push_back(arg.data());
  argv.push_back(nullptr);
  // Emit an event now, because after execv this process can no longer print its JSON result.
  if (JsonEnabled()) PrintEvent("", {{"event", "starting"}, {"dir", dir}});
  execv(argv[0], argv.data());
  return Fail("cannot start " + args[0]);
}

// Runs the archiver. SIGINT and SIGTERM exit immediately, which is safe because the archive on disk
// is consistent at all times.
int Archive(const ArchiverOptions& options) {
  for (const int number : {SIGINT, SIGTERM}) std::signal(number, [](int) { _exit(0); });
  return RunOffline([&options] { return RunArchiver(options, &SystemClock()); });
}

// --- subcommands that send one command ---

enum class Recipient : uint8_t {
  kLeader,  // Sent to the leader of the cluster or shard that --node belongs to.
  kGivenNode,
  kAllShards,  // The server passes the command to the first shard, which decides for all.
};

// A Forwarder is a subcommand that appends its arguments to a server command and prints the reply.
struct Forwarder {
  const char* name;
  const char* description;
  const char* command;
  Recipient recipient;
  const char* args_syntax = "";
  int args_min = 0;
  int args_max = 0;
  // Determines whether the command is still needed, and whether the operator must confirm it. If
  // null, the command is always sent without confirmation.
  Preview (*preview)(const Value& status, const Words& args) = nullptr;
  std::optional<size_t> client_address_at = {};  // The argument whose port may be omitted.
};

Preview PreviewLoadUsers(const Value& status, const Words& /*args*/) {
  return {.loss = fmt::format(
              "This will replace all users of {} with those in the aclfile of node {}.\n"
              "Users that are not in the file are deleted, and their clients disconnected.",
              NameCluster(status), MemberLabel(status, status["node_id"]))};
}

Preview PreviewSkipPoison(const Value& status, const Words& args) {
  return {.loss = fmt::format("This will skip the record {} on all nodes of {}.\n"
                              "If a node has finished it, an acknowledged write may be undone.\n"
                              "To retry the record instead, restart the nodes; see "
                              "docs/guides/recover.md#poison-records.",
                              args.front(), NameShard(status))};
}

constexpr int kMany = 64;
constexpr Forwarder kRaftForwarders[] = {
    {"add", "Add an uninitialized node as a new member", "RAFT.NODE ADD", Recipient::kLeader,
     "ID RAFT-HOST:PORT [CLIENT-HOST[:PORT]]", 2, 3, PreviewAdd, 2},
    {"join", "Join --node, which must be uninitialized, to a cluster", "RAFT.CLUSTER JOIN",
     Recipient::kGivenNode, "RAFT-HOST:PORT...", 1, kMany, PreviewJoin},
    {"promote", "Promote a learner to voter immediately", "RAFT.NODE PROMOTE", Recipient::kLeader,
     "ID [force]", 1, 2, PreviewPromote},
    {"remove", "Remove a member permanently", "RAFT.NODE REMOVE", Recipient::kLeader, "ID [force]",
     1, 2, PreviewRemove},
    {"transfer", "Transfer leadership to another member", "RAFT.TRANSFER_LEADER",
     Recipient::kLeader, "[ID]", 0, 1},
    {"checkpoint", "Write a checkpoint on --node and compact its log", "RAFT.CHECKPOINT",
     Recipient::kGivenNode},
    {"unban", "Lift the ban on the call of a skipped poison record", "RAFT.UNBAN",
     Recipient::kLeader, "INDEX:RECORD", 1, 1},
    {"load-users", "Replace the users on all nodes with the aclfile of --node", "ACL LOAD",
     Recipient::kGivenNode, "", 0, 0, PreviewLoadUsers},
};
constexpr Forwarder kSkipPoison = {"", "", "RAFT.SKIP_POISON", Recipient::kLeader, "",
                                   1,  1,  PreviewSkipPoison};
constexpr Forwarder kFaultForwarders[] = {
    {"inject", "Inject a fault", "FAULT.INJECT", Recipient::kGivenNode,
     "KIND [ARGUMENT...] [node ID] [for MS]", 1, kMany},
    {"list", "Show the active faults", "FAULT.LIST", Recipient::kGivenNode, "[node ID]", 0, 2},
    {"clear", "Clear one fault or all faults", "FAULT.CLEAR", Recipient::kGivenNode,
     "[ID] [node ID|*]", 0, 3},
    {"log", "Show the history of faults", "FAULT.LOG", Recipient::kGivenNode, "[COUNT] [node ID]",
     0, 3},
};
constexpr Forwarder kShardForwarders[] = {
    {"drain", "Mark a shard to be drained of its slots, or cancel that", "SHARD DRAIN",
     Recipient::kAllShards, "ID [cancel]", 1, 2},
};
constexpr Forwarder kBalancerForwarders[] = {
    {"on", "Start the balancer", "SHARD BALANCER ON", Recipient::kAllShards},
    {"off", "Stop the balancer; a running migration continues", "SHARD BALANCER OFF",
     Recipient::kAllShards},
    {"plan", "Show what the balancer would do next", "SHARD PLAN", Recipient::kAllShards},
};
constexpr Forwarder kSpareForwarders[] = {
    {"add", "Register a running, uninitialized node as a spare", "SHARD SPARE ADD",
     Recipient::kAllShards, "RAFT-HOST:PORT", 1, 1},
    {"remove", "Unregister a spare", "SHARD SPARE REMOVE", Recipient::kAllShards, "RAFT-HOST:PORT",
     1, 1},
    {"list", "Show the spares", "SHARD SPARE LIST", Recipient::kAllShards},
};

// Tells the user that the command acts only on the shard of --node. Fails if the given nodes belong
// to several shards, because node ids are unique only within a shard.
Status AnnounceShard(const ClusterClientOptions& options) {
  std::set<shards::ShardId> shards;
  for (const Address& node : options.nodes) {
    const Result<Topology> topology = PeekTopology(node, options);
    if (topology.ok() && topology->sharded()) shards.insert(topology->own);
  }
  if (shards.size() > 1) {
    return {StatusCode::kInvalidArgument, "this command acts on one shard: name only its nodes"};
  }
  for (const shards::ShardId id : shards)
    PrintNote("acting only on " + shards::ShardName(id) + ", to which --node belongs");
  return {};
}

// Prints a reply that is either a single value or a list of maps.
void PrintReply(const Value& reply) {
  if (!reply.list)
    return Print(reply.text + "\n",
                 {{"reply", reply.integer ? Json(reply.number()) : Json(reply.text)}});
  std::string text;
  Json maps = Json::array();
  for (const Value& map : reply.items) {
    text += (text.empty() ? "" : "\n") + DescribeMap(map);
    maps.push_back(JsonOfMap(map));
  }
  Print(text, {{"reply", maps}});
}

Status Forward(const ClusterClientOptions& options, const Forwarder& forwarder, const Words& args,
               bool yes) {
  const bool to_leader = forwarder.recipient == Recipient::kLeader;
  if (to_leader) KIWI_RETURN_IF_ERROR(AnnounceShard(options));
  ClusterClient cluster(options, &SystemClock());
  const auto send = [&](const Words& command) -> Result<Value> {
    KIWI_ASSIGN_OR_RETURN(Value reply,
                          to_leader ? cluster.SendToLeader(command) : cluster.SendToAny(command));
    if (reply.error) return ErrorOf(reply);
    return reply;
  };
  if (forwarder.preview != nullptr) {
    const Result<Value> status = send({"RAFT.STATUS"});
    // Never report kUnknownOutcome here, because the command itself has not been sent yet.
    if (!status.ok()) return {StatusCode::kUnavailable, std::string(status.status().message())};
    const Preview preview = forwarder.preview(*status, args);
    if (!preview.done.empty()) {
      Print(preview.done + "\n", {{"reply", "OK"}});
      return {};
    }
    if (!preview.loss.empty()) KIWI_RETURN_IF_ERROR(Confirm(preview.loss, yes));
    cluster.Pin(*status);
  }
  std::istringstream text(forwarder.command);
  Words command(std::istream_iterator<std::string>(text), {});
  for (size_t i = 0; i < args.size(); ++i) {
    const std::optional<Address> address =
        forwarder.client_address_at == i ? ParseClientAddress(args[i]) : std::nullopt;
    command.push_back(address ? address->ToString() : args[i]);
  }
  KIWI_ASSIGN_OR_RETURN(const Value reply, send(command));
  PrintReply(reply);
  return {};
}

// --- the tree of subcommands ---

std::vector<const CLI::App*> Subcommands(const CLI::App& command) {
  return command.get_subcommands([](const CLI::App*) { return true; });
}

const CLI::App* FindSubcommand(const CLI::App& command, const std::string& name) {
  const auto found =
      command.get_subcommands([&name](const CLI::App* each) { return each->get_name() == name; });
  return found.empty() ? nullptr : found.front();
}

// Returns the flag `word` of `command` or of one of its subcommands that takes the most values, or
// null if none of them has that flag.
const CLI::Option* FindFlag(const CLI::App& command, const std::string& word) {
  const CLI::Option* found = command.get_option_no_throw(word);
  for (const CLI::App* const each : Subcommands(command)) {
    const CLI::Option* const other = FindFlag(*each, word);
    if (other != nullptr &&
        (found == nullptr || other->get_items_expected_max() > found->get_items_expected_max())) {
      found = other;
    }
  }
  return found;
}

// Returns the full name of `command`, such as "kiwi-ctl shard add".
std::string PathOf(const CLI::App& command) {
  const CLI::App* const parent = command.get_parent();
  return (parent != nullptr ? PathOf(*parent) + " " : "") + command.get_name();
}

// Offers all subcommands below `command`, its direct ones first.
void OfferSubcommands(const CLI::App& command, config::Nearest* nearest) {
  for (const CLI::App* const each : Subcommands(command))
    nearest->Offer(each->get_name(), PathOf(*each));
  for (const CLI::App* const each : Subcommands(command)) OfferSubcommands(*each, nearest);
}

std::string Suggestion(config::Nearest nearest) {
  const std::string name = nearest.Take();
  return name.empty() ? "" : "; did you mean \"" + name + "\"?";
}

// Returns the error for a `word` that stands where `command` expects a subcommand. The error does
// not quote the word, which may be a misplaced password.
std::string UnknownSubcommand(const CLI::App& root, const CLI::App& command,
                              const std::string& word) {
  config::Nearest nearest(word);
  OfferSubcommands(command, &nearest);
  OfferSubcommands(root, &nearest);
  return "unknown subcommand" + Suggestion(std::move(nearest));
}

std::string UnknownFlag(const CLI::App& command, const std::string& flag) {
  config::Nearest nearest(flag.substr(2));
  for (const CLI::App* each = &command; each != nullptr; each = each->get_parent()) {
    for (const CLI::Option* const option : each->get_options()) {
      for (const std::string& name : option->get_lnames()) nearest.Offer(name, "--" + name);
    }
  }
  return "unknown flag " + flag + Suggestion(std::move(nearest));
}

// The command line, split into subcommand names and the remaining words. The names are passed to
// CLI11 first, because it accepts a flag only after the subcommand that declares it.
struct SortedWords {
  Words names;                        // For example "shard", "add".
  const CLI::App* command = nullptr;  // The innermost one of `names`, or the root.
  // The word that stands in place of a subcommand of `command`, but names none.
  std::optional<std::string> unknown_name;
  Words rest;
  // The trailing arguments, which are passed to kiwi-server. They are kept from CLI11, which would
  // interpret words such as "[::1]" and "-h".
  Words server_args;
};

SortedWords SortWords(const CLI::App& root, const Words& words) {
  SortedWords sorted;
  const CLI::App* command = &root;
  size_t positionals = 0;
  bool flags_are_known = true;  // After an unknown flag, a word may be that flag's value.
  for (auto word = words.begin(); word != words.end(); ++word) {
    const std::string top = sorted.names.empty() ? "" : sorted.names.front();
    if ((top == "restore" && positionals == 2) || (top == "cluster" && *word == "--")) {
      sorted.server_args.assign(*word == "--" ? word + 1 : word, words.end());
      break;
    }
    if (word->starts_with("-")) {
      sorted.rest.push_back(*word);
      flags_are_known &= FindFlag(root, word->substr(0, word->find('='))) != nullptr;
      const CLI::Option* const flag = FindFlag(root, *word);
      if (flag != nullptr && flag->get_items_expected_max() > 0 && word + 1 != words.end())
        sorted.rest.push_back(*++word);
    } else if (const CLI::App* const named =
                   positionals == 0 ? FindSubcommand(*command, *word) : nullptr) {
      sorted.names.push_back(*word);
      command = named;
    } else if (*word == "help" && command == &root) {
      sorted.rest.emplace_back("--help");
    } else {
      if (positionals == 0 && flags_are_known && !Subcommands(*command).empty())
        sorted.unknown_name = *word;
      sorted.rest.push_back(*word);
      ++positionals;
    }
  }
  sorted.command = command;
  return sorted;
}

std::string FlagsOf(const CLI::App& command) {
  std::string flags;
  for (const CLI::Option* const option : command.get_options()) {
    for (const std::string& name : option->get_lnames()) flags += " --" + name;
  }
  return flags;
}

// Appends the completion script's patterns and cases for `command` and its subcommands. `path` is
// the full name of `command`, such as "kiwi-ctl shard".
void DescribeForBash(const CLI::App& command, const std::string& path, std::string* patterns,
                     std::string* cases) {
  std::string names;
  for (const CLI::App* const each : Subcommands(command)) {
    names += " " + each->get_name();
    DescribeForBash(*each, path + " " + each->get_name(), patterns, cases);
  }
  *patterns += fmt::format("{}'{}'", patterns->empty() ? "" : "|", path);
  *cases += fmt::format("    '{}') names='{}' flags='{}' ;;\n", path, names, FlagsOf(command));
}

std::string BashCompletion(const CLI::App& root) {
  std::string patterns;
  std::string cases;
  DescribeForBash(root, "kiwi-ctl", &patterns, &cases);
  return fmt::format(R"bash(_kiwi_ctl() {{
  local command=kiwi-ctl current=${{COMP_WORDS[COMP_CWORD]}} word names flags
  for word in "${{COMP_WORDS[@]:1:COMP_CWORD-1}}"; do
    case "$command $word" in {}) command="$command $word" ;; esac
  done
  case $command in
{}  esac
  [[ $current == -* ]] && names="$flags{}"
  mapfile -t COMPREPLY < <(compgen -W "$names" -- "$current")
}}
complete -o default -F _kiwi_ctl kiwi-ctl
)bash",
                     patterns, cases, FlagsOf(root));
}

// A heading of kiwi-ctl --help, and the names of the subcommands that are listed under it.
struct HelpGroup {
  const char* heading;
  const char* names;
};

// Every top-level subcommand must appear here once, which ctl_conventions_test.py checks.
constexpr HelpGroup kHelpGroups[] = {
    {"Start a cluster", "cluster create import"},
    {"Inspect a cluster", "status top trace"},
    {"Maintain nodes", "ok-to-stop transfer checkpoint"},
    {"Change the members", "add join promote remove replace address"},
    {"Manage shards", "shard rebalance"},
    {"Back up and restore", "backup archive restore check log"},
    {"Repair after a failure", "recover salvage unban"},
    {"Manage users and encryption keys", "load-users key rotate-key"},
    {"Rehearse failures", "fault"},
    {"Set up your shell", "completion"},
};

// Lists the subcommands in the order of kHelpGroups. CLI11's own groups would appear in the order
// in which the subcommands are declared.
class GroupedHelp : public CLI::Formatter {
 public:
  std::string make_subcommands(const CLI::App* app, CLI::AppFormatMode /*mode*/) const override {
    std::string text;
    for (const HelpGroup& group : kHelpGroups) {
      text += fmt::format("\n{}:\n", group.heading);
      std::istringstream names(group.names);
      for (std::string name; names >> name;) text += make_subcommand(app->get_subcommand(name));
    }
    return text;
  }
};

// Declares the same TLS flags as redis-cli, with `prefix` in front of each name.
void AddTlsFlags(CLI::App* app, const std::string& prefix, TlsFlags* flags) {
  const auto add = [&](const char* name, std::string* value, const char* text, const char* help) {
    app->add_option(prefix + name, *value, help)->option_text(text)->take_last();
  };
  add("cacert", &flags->cacert, "FILE", "Trust these CAs instead of the system's");
  add("cert", &flags->cert, "FILE", "Present this client certificate");
  add("key", &flags->key, "FILE", "Private key for the certificate (password: $KIWI_CTL_KEY_PASS)");
  add("sni", &flags->sni, "NAME", "Expect this name in certificates instead of the host");
  app->add_flag(prefix + "insecure", flags->insecure, "Accept any certificate; only for tests");
}

// CommandLine declares the options and subcommands, and runs the subcommand that the user selects.
class CommandLine {
 public:
  CommandLine() {
    app_.require_subcommand(0, 1);
    app_.fallthrough();  // Subcommands inherit this setting, and so accept the global flags.
    AddGlobalOptions();
    AddInspection();
    AddOkToStop();
    for (const Forwarder& forwarder : kRaftForwarders) AddForwarder(&app_, forwarder);
    AddShards();
    AddBackup();
    AddRestore();
    AddArchive();
    AddCreateAndReplace();
    AddAddress();
    AddRecover();
    AddKeyCommands();
    AddOffline();
    AddImport();
    AddFault();
    AddLocalCluster();
    AddCompletion();
    // Subcommands would inherit the footer and the formatter if these were set earlier.
    app_.footer(kHelpFooter);
    app_.formatter(std::make_shared<GroupedHelp>());
  }

  // Returns the exit code. `argv` does not include the program's name.
  int Run(std::span<char*> argv) {
    const Words given(argv.begin(), argv.end());
    const SortedWords sorted = SortWords(app_, given);
    local_.server_args = sorted.server_args;
    OverwriteArguments(argv, MaskPasswords(given));
    OverwriteArguments(argv.last(sorted.server_args.size()),
                       MaskPasswords(config::MaskSecrets(sorted.server_args)));

    Words words = sorted.names;
    words.insert(words.end(), sorted.rest.begin(), sorted.rest.end());
    std::string error;
    try {
      if (sorted.unknown_name) {
        error = UnknownSubcommand(app_, *sorted.command, *sorted.unknown_name);
      } else {
        // CLI11 expects the arguments in reverse order.
        app_.parse(Words(words.rbegin(), words.rend()));
      }
    } catch (const CLI::CallForHelp&) {
      std::fputs((app_.help() + (sorted.names.empty() ? "" : kSubcommandFooter)).c_str(), stdout);
      return 0;
    } catch (const CLI::ParseError& failure) {
      error = DescribeMistake(*sorted.command, failure);
    }
    if (json_ || std::ranges::count(words, "--json") != 0) EnableJson();
    if (error.empty()) return FinishOutput(RunAction());
    error += error.ends_with('?') ? " See " : "; see ";
    return FinishOutput(Fail(error + PathOf(*sorted.command) + " --help"));
  }

 private:
  using Action = std::function<int()>;

  CLI::App* Add(CLI::App* parent, const char* name, const char* description, Action action) {
    CLI::App* const command = parent->add_subcommand(name, description);
    return command->callback([this, selected = std::move(action)] { action_ = selected; });
  }

  // Returns the message for a parse error. For unexpected arguments, CLI11's own message is not
  // used, because it would print them, and one may be a password.
  std::string DescribeMistake(const CLI::App& command, const CLI::ParseError& failure) const {
    for (const std::string& word : app_.remaining(/*recurse=*/true)) {
      if (word.starts_with("--") && word != "--")
        return UnknownFlag(command, word.substr(0, word.find('=')));
    }
    if (dynamic_cast<const CLI::ExtrasError*>(&failure) == nullptr) return failure.what();
    return "unexpected arguments";
  }

  int RunAction() {
    if (version_) {
      Print(fmt::format("kiwi-ctl {} build={}\n", kKiwiVersion, BuildId()),
            {{"version", kKiwiVersion}, {"build", BuildId()}});
      return 0;
    }
    if (!action_) {
      std::fputs(app_.help().c_str(), stderr);
      return Fail("name a subcommand");
    }
    if (const Status status = CompleteConnection(); !status.ok()) return Fail(status.message());
    const Result<keyspace::Tier::Handle> tier = OpenTier();
    return tier.ok() ? action_() : Fail(tier.status().message());
  }

  Result<keyspace::Tier::Handle> OpenTier() const {
    engine::TierSettings settings{.dir = tier_dir_};
    if (tier_memory_.empty() && tier_dir_.empty()) return keyspace::Tier::Handle();
    if (tier_dir_.empty() || !ParseMemorySize(tier_memory_, &settings.memory_bytes) ||
        settings.memory_bytes < keyspace::TierOptions::kMemoryBytesMin) {
      return Status(StatusCode::kInvalidArgument,
                    "give both --tier-memory, of at least 16mb, and --tier-dir");
    }
    return engine::OpenTier(settings, datadir::DataDirOptions());
  }

  // Returns this run's login flags, for use in the kiwi-ctl commands that messages suggest. Omits
  // TLS flags that apply only to raft ports or to an import's source.
  Words LoginFlags() const {
    Words flags;
    const auto add = [&flags](const char* name, const std::string& value) {
      if (!value.empty()) flags.insert(flags.end(), {name, value});
    };
    add("--user", connection_.connect.user);
    add("--password-file", password_file_);
    if (!tls_) return flags;
    flags.emplace_back("--tls");
    add("--cacert", tls_flags_.cacert);
    add("--cert", tls_flags_.cert);
    add("--key", tls_flags_.key);
    add("--sni", tls_flags_.sni);
    if (tls_flags_.insecure) flags.emplace_back("--insecure");
    return flags;
  }

  // Parses the values of --node into `connection_`, and returns the first URL among them, if any.
  // Errors never quote a value, because it may contain a password.
  Result<std::optional<ServerUrl>> ParseNodes() {
    std::optional<ServerUrl> first;
    for (const std::string& text : nodes_) {
      const std::optional<ServerUrl> url = ParseServerUrl(text);
      const std::optional<Address> node = url ? url->address : ParseClientAddress(text);
      if (!node) {
        return Status(StatusCode::kInvalidArgument,
                      "--node takes HOST[:PORT] or redis[s]://[USER:PASSWORD@]HOST[:PORT]; in a "
                      "password, write a comma as %2C");
      }
      connection_.nodes.push_back(*node);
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

  Status CompleteConnection() {
    ReadSecretVariable("KIWI_CTL_NODE");  // Hides a URL's password from the process list.
    KIWI_ASSIGN_OR_RETURN(const std::optional<ServerUrl> url, ParseNodes());
    if (url) {
      tls_ |= url->tls;
      if (connection_.connect.user.empty()) connection_.connect.user = url->user;
      if (password_.empty() && password_file_.empty()) password_ = url->password;
    }
    connection_.timeout_ms = int64_t{timeout_s_} * 1000;
    KIWI_ASSIGN_OR_RETURN(connection_.connect.password, FindPassword(password_, password_file_));
    connection_.login_flags = LoginFlags();
    return CompleteTls();
  }

  // Loads the TLS settings. Refuses TLS flags that no connection uses, because the operator would
  // wrongly believe that the traffic is encrypted.
  Status CompleteTls() {
    const bool source_tls = IsTlsUrl(import_.source);
    import_.source_connect.tls_advice =
        source_tls ? "use redis:// for the source" : "use rediss:// for the source";
    connection_.connect.tls_advice =
        tls_ ? "leave out --tls and rediss://, or name the node's TLS port"
             : "pass --tls, and --cacert, --cert and --key if the node needs them";
    import_.source_connect.ca_advice = "pass the source's CA with --source-cacert";
    connection_.connect.ca_advice = "pass the node's CA with --cacert";
    if (source_tls_flags_.given() && !source_tls) {
      return {StatusCode::kInvalidArgument, "the --source- flags need a rediss:// source"};
    }
    if (source_tls) {
      const TlsFlags& flags = source_tls_flags_.given() ? source_tls_flags_ : tls_flags_;
      KIWI_RETURN_IF_ERROR(EnableTls(flags, &import_.source_connect));
    }
    if (tls_) return EnableTls(tls_flags_, &connection_.connect);
    const bool flags_are_used = (uses_raft_ports_ && poison_position_.empty()) ||
                                (source_tls && !source_tls_flags_.given());
    if (!tls_flags_.given() || flags_are_used) return {};
    return {StatusCode::kInvalidArgument,
            "--cacert, --cert, --key, --sni and --insecure need --tls"};
  }

  void AddGlobalOptions() {
    app_.add_option("--node", nodes_,
                    "Any member, or its redis[s]:// URL (default 127.0.0.1:6379); may be repeated")
        ->option_text("HOST[:PORT]")
        ->delimiter(',')
        ->allow_extra_args(false);
    app_.add_option("--user", connection_.connect.user, "Log in as this ACL user")
        ->option_text("NAME")
        ->take_last();
    app_.add_option("-a,--password", password_,
                    "Prefer --password-file, or set KIWI_CTL_PASSWORD or REDISCLI_AUTH")
        ->option_text("PASSWORD")
        ->take_last();
    app_.add_option("--password-file", password_file_, "Read the password from this file")
        ->option_text("FILE")
        ->take_last();
    app_.add_flag("--tls", tls_, "Connect to Kiwi with TLS");
    AddTlsFlags(&app_, "--", &tls_flags_);
    app_.add_option("--timeout", timeout_s_,
                    "How long to retry while no node accepts a command (default 30)")
        ->option_text("SECONDS")
        ->check(CLI::Range(1, 86'400))
        ->take_last();
    app_.add_option("--tier-memory", tier_memory_,
                    "When loading data, move values beyond this size to --tier-dir")
        ->option_text("SIZE")
        ->take_last();
    app_.add_option("--tier-dir", tier_dir_, "An empty directory for those values")
        ->option_text("DIR")
        ->take_last();
    app_.add_flag("--json", json_, "Print JSON objects, one per line; the last is the result");
    BindToEnvironment();
    // --yes is declared after BindToEnvironment so that it gets no environment variable, which
    // would silently confirm every command.
    app_.add_flag("-y,--yes", yes_, "Do not ask before deleting data or lowering redundancy");
    app_.add_flag("--version", version_, "Print the version and exit");
  }

  // Binds each global flag to an environment variable, such as KIWI_CTL_PASSWORD_FILE for
  // --password-file. --password is skipped, because FindPassword reads its variable.
  void BindToEnvironment() {
    for (CLI::Option* const option : app_.get_options()) {
      std::string name = option->get_lnames().front();
      if (name == "help" || name == "password") continue;
      std::ranges::transform(name, name.begin(), [](char c) {
        return c == '-' ? '_' : static_cast<char>(std::toupper(c));
      });
      option->envname("KIWI_CTL_" + name);
    }
  }

  void AddCompletion() {
    CLI::App* const command = Add(&app_, "completion", "Print a shell completion script", [this] {
      const std::string script = BashCompletion(app_);
      Print(script, {{"script", script}});
      return 0;
    });
    command->add_option("shell", "The shell")
        ->option_text("bash")
        ->check(CLI::IsMember({"bash"}))
        ->required();
    command->footer(
        "The package installs this script. Elsewhere: source <(kiwi-ctl completion bash)");
  }

  // A replay grows with the data, so --wait has no limit unless the operator names one.
  std::optional<int64_t> WaitLimitMs() const {
    if (app_.count("--timeout") == 0) return std::nullopt;
    return connection_.timeout_ms;
  }

  void AddOkToStop() {
    CLI::App* const command =
        Add(&app_, "ok-to-stop", "Check that a node can stop without costing the quorum", [this] {
          const Status one = AnnounceShard(connection_);
          return ExitCode(one.ok() ? OkToStop(connection_, args_, wait_ ? WaitLimitMs() : 0) : one);
        });
    command->add_option("id", args_, "The members that are to stop together (default: --node)");
    command->add_flag("--wait", wait_,
                      "Wait until they may stop, or until --timeout if it is given");
    command->footer(
        "Exit codes: 0 yes, 1 no. The answer reserves nothing, so ask again before each stop.");
  }

  void AddInspection() {
    CLI::App* const status =
        Add(&app_, "status",
            "Show the members, their conditions, and whether the cluster is healthy", [this] {
              if (!wait_) return ShowStatus(connection_, only_own_shard_, &SystemClock());
              return AwaitSettled(connection_, only_own_shard_, WaitLimitMs(), &SystemClock());
            });
    status->footer(
        "Exit codes: 0 healthy, 3 degraded, 1 down (some writes cannot commit) or unreachable.\n"
        "With --wait: 0 once every member serves, 1 if --timeout is given and has "
        "passed.");
    status->add_flag("--wait", wait_, "Wait until every member serves and has applied the log");
    status->add_flag("--local", only_own_shard_, "Report only on the shard of --node");

    Add(&app_, "top", "Show which keys, commands and clients take the cluster's memory and time",
        [this] { return ExitCode(ShowTop(connection_, &SystemClock())); })
        ->footer("On a terminal, it runs until Ctrl-C. Otherwise it prints one complete report.");

    CLI::App* const trace = Add(&app_, "trace", "Show the steps of traced requests on all nodes",
                                [this] { return ExitCode(ShowTrace(connection_, trace_id_)); });
    trace->add_option("id", trace_id_, "The id that a client set with CLIENT TRACE")->required();
  }

  void AddForwarder(CLI::App* parent, const Forwarder& forwarder) {
    CLI::App* const command = Add(parent, forwarder.name, forwarder.description, [this, forwarder] {
      return ExitCode(Forward(connection_, forwarder, args_, yes_));
    });
    if (forwarder.args_max == 0) return;
    command->add_option("argument", args_)
        ->option_text(forwarder.args_syntax)
        ->expected(std::max(forwarder.args_min, 1), forwarder.args_max)
        ->required(forwarder.args_min > 0);
  }

  void AddForwarders(CLI::App* parent, const char* name, const char* description,
                     std::span<const Forwarder> forwarders) {
    CLI::App* const group = parent->add_subcommand(name, description);
    for (const Forwarder& forwarder : forwarders) AddForwarder(group, forwarder);
    group->require_subcommand(1);
  }

  CLI::App* AddResharding(CLI::App* parent, const char* name, const char* description,
                          std::function<Status(DirectoryClient*)> run) {
    CLI::App* const command = Add(parent, name, description, [this, reshard = std::move(run)] {
      DirectoryClient directory(connection_, &SystemClock());
      return ExitCode(reshard(&directory));
    });
    command->add_flag("--dry-run", dry_run_, "Show the plan without changing anything");
    command->footer("It is safe to interrupt this command and run it again.");
    return command;
  }

  void AddShardAdd(CLI::App* group) {
    CLI::App* const add = AddResharding(
        group, "add", "Create a shard from uninitialized nodes and move slots to it",
        [this](DirectoryClient* d) { return AddShard(d, shard_nodes_, !no_rebalance_, dry_run_); });
    add->add_option("nodes", shard_nodes_, "The Raft addresses of all nodes of the new shard")
        ->required();
    add->add_flag("--no-rebalance", no_rebalance_,
                  "Do not move slots now; leave that to the balancer")
        ->excludes("--dry-run");
  }

  void AddShardRemove(CLI::App* group) {
    CLI::App* const remove =
        AddResharding(group, "remove", "Move all slots off a shard and remove it",
                      [this](DirectoryClient* d) -> Status {
                        if (shard_id_ != shards::kNoShard)
                          return RemoveShard(d, shard_id_, dry_run_, yes_);
                        if (shard_node_.empty()) {
                          return {StatusCode::kInvalidArgument, "name a shard, or give --at"};
                        }
                        KIWI_ASSIGN_OR_RETURN(const Address node, ParseAddress(shard_node_));
                        return RemoveShardAt(d, node, dry_run_, yes_);
                      });
    CLI::Option* const id = remove->add_option("id", shard_id_, "The number of the shard");
    remove->add_option("--at", shard_node_, "Remove the shard that contains this node, if any")
        ->option_text("RAFT-HOST:PORT")
        ->excludes(id);
  }

  void AddShards() {
    CLI::App* const group = app_.add_subcommand("shard", "Add, remove and balance shards");
    group->require_subcommand(1);
    AddShardAdd(group);
    AddShardRemove(group);
    for (const Forwarder& forwarder : kShardForwarders) AddForwarder(group, forwarder);
    AddForwarders(group, "balancer", "Control the balancer", kBalancerForwarders);
    AddForwarders(group, "spare", "Manage the nodes that replace dead members", kSpareForwarders);
    AddResharding(&app_, "rebalance", "Move slots until the shards hold equal amounts of data",
                  [this](DirectoryClient* d) { return Rebalance(d, dry_run_); });
  }

  void AddKeyOptions(CLI::App* command) {
    command
        ->add_option("--key-file", key_source_.file,
                     "The master keys of encrypted data (default: $KIWI_KEY_FILE)")
        ->option_text("FILE");
    command->add_option("--key-command", key_source_.command, "A command that prints those keys")
        ->option_text("COMMAND");
  }

  // Loads the master keys into `source_`, and runs `action`.
  int WithKeys(const Action& action) {
    const char* const file = std::getenv("KIWI_KEY_FILE");
    if (key_source_.empty() && file != nullptr) key_source_.file = file;
    const auto keys = storage::Keyring::Load(key_source_);
    if (!keys.ok()) return Fail(keys.status().message());
    source_.keys = *keys;
    return action();
  }

  // Declares a subcommand that connects to raft ports.
  CLI::App* AddOnRaftPorts(const char* name, const char* description, Action run) {
    CLI::App* const command = Add(&app_, name, description, [this, act = std::move(run)] {
      raft_.cluster = connection_;
      raft_.tls = tls_flags_;
      return WithKeys(act);
    });
    command->add_option("address", raft_.addresses, "The nodes (default: ask --node)")
        ->option_text("RAFT-HOST:PORT...");
    command
        ->add_option("--secret-file", raft_.secret_file,
                     "The nodes' raft.secret (default: $KIWI_RAFT_SECRET[_FILE])")
        ->option_text("FILE");
    command->add_flag("--plain-raft", raft_.plain,
                      "Do not use TLS on Raft ports, even with --cert");
    command->footer(
        "If tls-cluster is enabled, pass a node's certificate with --cert, --key and --cacert.\n"
        "It is safe to interrupt this command and run it again.");
    command->preparse_callback([this](size_t) { uses_raft_ports_ = true; });
    return command;
  }

  void AddAddress() {
    CLI::App* const command =
        AddOnRaftPorts("address", "Reconnect nodes that have moved to new addresses", [this] {
          if (NamesOneMember(raft_.addresses)) {
            if (const Status one = AnnounceShard(connection_); !one.ok()) return ExitCode(one);
          }
          return RunOffline([this] { return ChangeAddresses(raft_); });
        });
    command->footer(
        "Name the new Raft addresses of all nodes that have moved, in any shard.\n"
        "Given ID RAFT-HOST:PORT, it tells only the shard of --node, and verifies nothing.\n" +
        command->get_footer());
  }

  void AddCreateAndReplace() {
    CLI::App* const create = AddOnRaftPorts(
        "create", "Bootstrap a cluster from uninitialized nodes, if none exists",
        [this] { return RunOffline([this] { return CreateCluster(raft_, create_, yes_); }); });
    create
        ->add_option("--record", create_.record_file,
                     "Save the bootstrap record here, to prevent a second bootstrap")
        ->option_text("FILE");
    create
        ->add_flag("--record-only", create_.record_only,
                   "Only write the record file; do not change any node")
        ->needs("--record");
    create
        ->add_option("--shards", create_.shards,
                     "Divide the named nodes, in their order, into this many shards")
        ->option_text("N");

    CLI::App* const replace =
        Add(&app_, "replace", "Fence a member's disk and replace it with a new one", [this] {
          const Status one = AnnounceShard(connection_);
          return ExitCode(one.ok() ? ReplaceMember(connection_, args_, yes_) : one);
        });
    replace->add_option("argument", args_)
        ->option_text("ID [RAFT-HOST:PORT] | RAFT-HOST:PORT")
        ->expected(1, 2)
        ->required();
    replace->footer("Given only an address, it also brings back a node that has been removed.");
  }

  void AddRecover() {
    CLI::App* const command = AddOnRaftPorts(
        "recover", "Recover from quorum or data loss, or roll back to a backup", [this] {
          if (!poison_position_.empty())
            return ExitCode(Forward(connection_, kSkipPoison, {poison_position_}, yes_));
          recover_.yes = yes_ && recover_.plan.empty();
          recover_.keys = source_.keys;
          VolunteerForOomKiller();
          return RunOffline([this] { return Recover(raft_, recover_); });
        });
    const auto add = [command](const char* name, auto& value, const char* text, const char* help) {
      return command->add_option(name, value, help)->option_text(text)->allow_extra_args(false);
    };
    add("--shard", recover_.shard, "N", "Recover only this shard");
    add("--lost", recover_.lost, "N",
        "Continue although this shard is unreachable; may be repeated");
    add("--from", recover_.from, "PATH", "Roll back to this backup or archive; may be repeated");
    add("--until-index", recover_.until_index, "INDEX[:RECORD]", "Stop before this command")
        ->needs("--from");
    add("--until-time", recover_.until_time, "TIME", "Stop before a time like 2026-03-01T12:00:00Z")
        ->needs("--from");
    command
        ->add_flag("--keep-ttl", recover_.keep_ttl,
                   "Give keys the TTL that remained at the restore point")
        ->needs("--from");
    add("--from-node", recover_.from_node, "ID", "Recover from the data of this member")
        ->excludes("--from");
    command->add_flag("--empty", recover_.empty, "Recover with an empty keyspace")
        ->excludes("--from", "--from-node");
    add("--set-password-file", recover_.password_file, "FILE",
        "Give the default user this password, and delete all other users");
    add("--generation", recover_.generation, "N",
        "Refuse to recover a generation later than this one")
        ->check(CLI::Range(1, 10'000));
    command->add_flag("--waive", recover_.waive, "Let a shard serve without its witness")
        ->excludes("--from", "--from-node", "--empty", "--set-password-file");

    add("--plan", recover_.plan, "HASH", "Run the plan only if it has this hash; overrides --yes");
    add("--skip-poison", poison_position_, "INDEX:RECORD",
        "Skip the record at which the cluster is stuck, even if it was acknowledged")
        ->excludes("--from", "--from-node", "--empty", "--set-password-file", "--waive")
        ->excludes("--shard", "--lost", "--generation", "--plan", "address");
    command->add_flag("--cancel", recover_.cancel, "Cancel the recovery that the nodes have stored")
        ->excludes("--from", "--from-node", "--empty", "--set-password-file", "--waive")
        ->excludes("--shard", "--lost", "--generation", "--plan", "--skip-poison");
    AddKeyOptions(command);
  }

  void AddKeyCommands() {
    CLI::App* const group = app_.add_subcommand("key", "Create, add and retire master keys");
    group->require_subcommand(1);
    const auto add_command = [&](const char* name, const char* description,
                                 std::function<Status(const KeyOptions&)> run) {
      CLI::App* const command = Add(group, name, description, [this, edit = std::move(run)] {
        return RunOffline([&] { return edit(key_); });
      });
      command->add_option("file", key_.file, "The key file")->required();
      command->footer("docs/guides/security.md describes the whole procedure.");
      return command;
    };
    add_command("create", "Create a key file with a new key, unless it already has keys",
                CreateKeyFile);
    CLI::App* const add =
        add_command("add", "Add a new key as the first key, for use by rotate-key", AddKeys);
    CLI::Option* const named =
        add->add_option("id", key_.names,
                        "Instead of a new key, use the file's key with this id, or none")
            ->expected(1);
    add->add_option("--from", key_.from, "Add the keys of this file instead of a new key")
        ->option_text("FILE")
        ->excludes(named);
    add->add_flag("--decrypt-only", key_.decrypt_only,
                  "Add the keys last, so that they only decrypt");
    CLI::App* const retire = add_command(
        "retire", "Move keys that no member needs to FILE.retired",
        [this](const KeyOptions& key) { return RetireKeys(key, connection_, &SystemClock()); });
    retire->add_option("id", key_.names, "The keys to retire (default: all but the first)");
    retire
        ->add_option("--keep-for", key_.keep_for,
                     "Refuse if these backups, archives or data directories need the keys")
        ->option_text("PATH...");
    add_command("list", "Show the ids of the keys", ListKeyFile);

    Add(&app_, "rotate-key", "Re-encrypt the data of --node with the first key in its key file",
        [this] { return ExitCode(RotateKey(connection_, &SystemClock())); });
  }

  void AddBackup() {
    CLI::App* const backup = Add(&app_, "backup", "Save a backup of the cluster", [this] {
      return WithKeys([this] {
        backup_.keys = source_.keys;
        VolunteerForOomKiller();
        return ExitCode(Backup(connection_, backup_, &SystemClock()));
      });
    });
    backup
        ->add_option("file", backup_.path,
                     "A new file, a new directory for shards, or s3://BUCKET/NAME")
        ->required();
    backup->add_flag("--local", backup_.local, "Save only the shard of --node, into a file");
    backup->add_flag("--stale", backup_.stale,
                     "Back up the node's data even if it may lack acknowledged writes");
    AddKeyOptions(backup);
  }

  int RunRestore() {
    if (restore_.patterns.empty() && dir_.empty())
      return Fail("give --match to restore keys, or a new directory to start a clone");
    if (!dir_.empty()) {
      Words args = local_.server_args;
      if (!restore_.until_index.empty())
        args.insert(args.end(), {"--until-index", restore_.until_index});
      if (!restore_.until_time.empty())
        args.insert(args.end(), {"--until-time", restore_.until_time});
      if (restore_.keep_ttl) args.emplace_back("--keep-ttl");
      if (!tier_dir_.empty()) {
        args.insert(args.end(),
                    {"--storage.tier-memory", tier_memory_, "--storage.tier-dir", tier_dir_});
      }
      return Restore(restore_.source, dir_, key_source_, args);
    }
    return WithKeys([this] {
      restore_.keys = source_.keys;
      restore_.yes = yes_;
      return RunOffline([this] { return RestoreKeys(connection_, restore_, &SystemClock()); });
    });
  }

  void AddRestore() {
    CLI::App* const restore =
        Add(&app_, "restore", "Copy keys back from a backup or an archive, or start a clone",
            [this] { return RunRestore(); });
    restore->add_option("source", restore_.source, "The backup or the archive")->required();
    CLI::Option* const dir = restore->add_option("dir", dir_, "A new data directory for a clone");
    const auto add = [restore](const char* name, auto& value, const char* text, const char* help) {
      return restore->add_option(name, value, help)->option_text(text)->allow_extra_args(false);
    };
    add("--match", restore_.patterns, "PATTERN",
        "Copy the matching keys into the running cluster; may be repeated")
        ->excludes(dir);
    restore->add_flag("--keep-existing", restore_.keep_existing, "Only create missing keys")
        ->needs("--match");
    add("--to-prefix", restore_.to_prefix, "PREFIX", "Put this before the name of each key")
        ->needs("--match");
    add("--to-db", restore_.to_db, "N", "Restore all keys into this database")->needs("--match");
    add("--until-index", restore_.until_index, "INDEX[:RECORD]", "Stop before this command");
    add("--until-time", restore_.until_time, "TIME",
        "Stop before a time like 2026-03-01T12:00:00Z");
    restore->add_flag("--keep-ttl", restore_.keep_ttl,
                      "Give keys the TTL that remained at the restore point");
    AddKeyOptions(restore);
    restore->get_option("--key-file")->description("The master keys of the backup and the clone");
    restore->footer(
        "With --match, it is safe to interrupt this command and run it again.\n"
        "All arguments after DIR are passed to kiwi-server.");
  }

  void AddArchive() {
    CLI::App* const command =
        Add(&app_, "archive", "Archive backups and all later writes for point-in-time recovery",
            [this] {
              return WithKeys([this] {
                const Status one = archiver_.local ? AnnounceShard(connection_) : Status();
                if (!one.ok()) return ExitCode(one);
                archiver_.cluster = connection_;
                if (password_.empty() && !password_file_.empty() &&
                    config::CheckRereadable(password_file_).ok()) {
                  FollowPasswordFile(password_file_, &archiver_.cluster.connect);
                }
                archiver_.keys = source_.keys;
                VolunteerForOomKiller();
                return Archive(archiver_);
              });
            });
    command->add_option("dir", archiver_.dir, "A local directory, or s3://BUCKET/PREFIX")
        ->required();
    const auto add_duration = [command](const char* name, int64_t* seconds, const char* help,
                                        int64_t min = 1) {
      const std::map<std::string, int64_t> units = {
          {"s", 1}, {"m", 60}, {"h", 3600}, {"d", 86'400}};
      command->add_option(name, *seconds, help)
          ->option_text("DURATION")
          ->transform(CLI::AsNumberWithUnit(units, CLI::AsNumberWithUnit::UNIT_REQUIRED))
          ->check(CLI::Range(min, int64_t{36'500} * 86'400));
    };
    add_duration("--backup-every", &archiver_.backup_every_s,
                 "Take a backup this often (default 24h)");
    add_duration("--retain", &archiver_.retain_s, "How far back a restore can reach (default 7d)");
    add_duration("--drill-every", &archiver_.drill_every_s,
                 "Restore the archive in memory this often (default 24h; 0s: never)", /*min=*/0);
    command
        ->add_option("--poll-ms", archiver_.poll_ms, "Fetch new entries this often (default 1000)")
        ->option_text("MS")
        ->check(CLI::Range(1, 3'600'000));
    command->add_flag("--local", archiver_.local, "Archive only the shard of --node");
    command->add_flag("--once", archiver_.once, "Catch up, take a backup if one is due, and exit");
    AddKeyOptions(command);
    command->footer("docs/guides/backup.md describes the whole procedure.");
  }

  CLI::App* AddOnFiles(const char* name, const char* description, const char* source,
                       std::function<Status()> run) {
    CLI::App* const command = Add(&app_, name, description, [this, offline = std::move(run)] {
      return WithKeys([&] {
        return RunOffline([&] {
          // Report a bucket's failure before it can be mistaken for another kind of source.
          KIWI_RETURN_IF_ERROR(backup::KindOf(source_.path).status());
          return offline();
        });
      });
    });
    command->add_option("source", source_.path, source)->required();
    command->add_option("--log-dir", source_.log_dir, "The node's log, if it was moved or copied")
        ->option_text("DIR");
    AddKeyOptions(command);
    return command;
  }

  void AddOffline() {
    constexpr char kEither[] = "The data directory of a stopped node, or a backup";
    AddOnFiles("check", "Check a data directory, a backup or an archive for corruption",
               "The data directory of a stopped node, a backup, or an archive", [this] {
                 return IsBackupFolder(source_.path) ? CheckBackupFolder(source_.path, source_.keys)
                                                     : CheckData(source_);
               });

    CLI::App* const log = AddOnFiles(
        "log", "List the commands in an archive or in the log of a stopped node",
        "The archive or the data directory", [this] { return ListLog(source_, filter_); });
    log->add_option("--from", filter_.from, "Start at this entry")->option_text("INDEX");
    log->add_option("--to", filter_.to, "End at this entry")->option_text("INDEX");
    log->add_option("--from-time", filter_.from_time, "Start at this time in UTC")
        ->option_text("TIME");
    log->add_option("--to-time", filter_.to_time, "End at this time in UTC")->option_text("TIME");
    log->add_option("--match", filter_.match,
                    "Show only commands and scripts that contain this text")
        ->option_text("TEXT");
    log->add_option("--command", filter_.command, "Show only this command")->option_text("NAME");
    log->add_flag("--whole", filter_.whole, "Do not truncate arguments");

    CLI::App* const salvage =
        AddOnFiles("salvage", "Make a backup of data that no node can load", kEither,
                   [this] { return Salvage(source_, drop_unloadable_keys_, file_); });
    salvage->add_option("file", file_, "The new backup")->required();
    salvage->add_flag("--drop-unloadable-keys", drop_unloadable_keys_,
                      "Omit the keys that kiwi-ctl check reports as unloadable");
    salvage->footer("docs/guides/recover.md#salvage describes the whole procedure.");
  }

  void AddImport() {
    CLI::App* const command = Add(&app_, "import", "Import all data from Redis or Valkey", [this] {
      import_.cluster = connection_;
      import_.yes = yes_;
      return Import(import_, &SystemClock());
    });
    CLI::Option* const source = command->add_option(
        "source", import_.source,
        "redis[s]://[user:password@]host:port, an RDB file, an AOF or its directory");
    command->add_option("--master", import_.master_name,
                        "The name of the master, if the source is a Sentinel that watches several");
    command->add_flag("--dry-run", import_.dry_run,
                      "Change nothing, and report what the import needs and what it would do");
    command->add_flag("--cutover", import_.cutover,
                      "Catch up, compare, pause the source's writes, and watch the clients move");
    command->add_flag("--follow", import_.follow,
                      "Forward and compare changes until Ctrl-C; with --cutover, until SIGUSR1");
    command->add_flag("--no-watch", import_.no_watch, "Do not wait for the clients to move")
        ->needs("--cutover");
    command
        ->add_flag("--until-stopped", import_.until_stopped,
                   "Keep following while the source is unreachable")
        ->needs("--follow");
    command->add_flag("--flush", import_.flush, "Delete the keys and functions in Kiwi first");
    command->add_flag("--keep-going", import_.keep_going,
                      "Report and skip anything that cannot be imported");
    command->add_flag("--skip-users", import_.skip_users, "Do not copy ACL users");
    command
        ->add_flag("--widen-users", import_.widen_users,
                   "Let Kiwi's users gain the rights that they have in the source")
        ->excludes("--skip-users");
    command->add_flag("--skip-settings", import_.skip_settings,
                      "Do not copy settings, such as the eviction policy");
    command->add_flag("--skip-compare", import_.skip_compare,
                      "Do not compare Kiwi's data with the source");
    command
        ->add_flag("--finish", import_.finish,
                   "Only end the import mode of an abandoned import, and keep its data")
        ->excludes(source, "--dry-run", "--cutover", "--follow", "--flush");
    command
        ->add_flag("--unpause", import_.unpause,
                   "Only resume writes on the source, to roll back a cutover")
        ->excludes("--dry-run", "--cutover", "--follow", "--flush", "--finish");
    AddTlsFlags(command, "--source-", &source_tls_flags_);
    command->footer(
        "The password of the source can also be set in KIWI_IMPORT_AUTH, and that of its\n"
        "Sentinels in KIWI_IMPORT_SENTINEL_AUTH.\n"
        "Without --source- flags, rediss:// uses --cacert, --cert, --key, --sni and --insecure.");
  }

  void AddFault() {
    AddForwarders(&app_, "fault",
                  "Inject faults into any node, by default --node (needs fault.enabled yes)",
                  kFaultForwarders);
  }

  void AddLocalCluster() {
    CLI::App* const cluster = app_.add_subcommand("cluster", "Run a cluster on this machine");
    cluster->require_subcommand(1);
    CLI::App* const create =
        Add(cluster, "create", "Run three nodes, or several shards, until Ctrl-C",
            [this] { return StartLocalCluster(local_, connection_.connect); });
    create->add_option("--dir", local_.dir, "Directory for data and logs")->capture_default_str();
    CLI::Option* const shards = create->add_option("--shards", local_.shards, "Number of shards")
                                    ->option_text("COUNT")
                                    ->check(CLI::Range(1, 32));
    create->add_option("--nodes", local_.nodes, "Nodes in the cluster or in each shard (default 3)")
        ->option_text("COUNT")
        ->check(CLI::Range(1, 9));
    create
        ->add_flag("--extra", local_.extra,
                   "Run uninitialized nodes (ports 7101 and up) to add as a shard")
        ->excludes(shards);
    create
        ->add_option("--ports", local_.ports,
                     "Client ports; only the first with --shards, --nodes or --extra (7001)")
        ->option_text("A,B,C")
        ->delimiter(',')
        ->check(CLI::Range(1, 55'535));
    create->add_flag("--tls", local_.tls, "Create a test CA, and use only TLS");
    create->add_option("--server", local_.server, "Path of kiwi-server");
    create->footer("Arguments after -- are passed to every kiwi-server.");
  }

  CLI::App app_{"Operate a Kiwi cluster. kiwi-ctl finds the leader from any member.", "kiwi-ctl"};
  Action action_;

  // The fields below are set by the parser.
  Words nodes_ = {"127.0.0.1:6379"};
  int timeout_s_ = 30;
  std::string tier_memory_;
  std::string tier_dir_;
  std::string password_;
  std::string password_file_;
  bool tls_ = false;
  TlsFlags tls_flags_;
  TlsFlags source_tls_flags_;
  ClusterClientOptions connection_;
  ArchiverOptions archiver_;
  ImportOptions import_;
  KeyOptions key_;
  storage::KeySource key_source_;
  OfflineSource source_;
  LogFilter filter_;
  bool drop_unloadable_keys_ = false;
  RaftAccessOptions raft_;
  bool uses_raft_ports_ = false;
  CreateOptions create_;
  RecoverOptions recover_;
  std::string poison_position_;
  LocalClusterOptions local_{.server = SiblingProgram("kiwi-server")};
  Words args_;
  std::string file_;
  BackupOptions backup_;
  RestoreKeysOptions restore_;
  std::string dir_;
  std::string trace_id_;
  bool json_ = false;
  bool yes_ = false;
  bool version_ = false;
  bool only_own_shard_ = false;
  bool wait_ = false;
  std::string shard_node_;
  std::vector<std::string> shard_nodes_;
  bool no_rebalance_ = false;
  shards::ShardId shard_id_ = shards::kNoShard;
  bool dry_run_ = false;
};

}  // namespace
}  // namespace kiwi::ctl

int main(int argc, char** argv) {
  umask(S_IRWXG | S_IRWXO);  // Keep new files private, because they hold data or encryption keys.
  kiwi::server::InstallTables();
  return kiwi::ctl::CommandLine().Run({argv + 1, argv + argc});
}
