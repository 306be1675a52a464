#include "ctl/configure.h"

#include <spdlog/fmt/fmt.h>
#include <spdlog/fmt/ranges.h>

#include <algorithm>
#include <map>
#include <memory>
#include <nlohmann/json.hpp>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/display.h"
#include "base/function_ref.h"
#include "base/glob.h"
#include "base/runtime/runtime.h"
#include "config/agreement.h"
#include "config/secret.h"
#include "config/table.h"
#include "ctl/all_nodes.h"
#include "ctl/output.h"
#include "keyspace/settings.h"

namespace kiwi::ctl {
namespace {

using NodeLinks = std::vector<NodeLink>;

Status RefuseOption(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

// Returns null for an option that this build does not know.
const config::OptionSpec* OptionNamed(std::string_view name) {
  const std::optional<size_t> option = config::FindOption(name);
  return option ? &config::Options()[*option] : nullptr;
}

std::string SuggestOption(std::string_view name) {
  const std::string nearest = config::NearestOption(name);
  return nearest.empty() ? "" : "; did you mean \"" + nearest + "\"?";
}

// Sends a command to a node. An error reply becomes kInvalidArgument, and a broken connection
// kNetwork, after which the link counts as not reached.
Result<Value> AskLink(NodeLink* link, const Words& command) {
  if (link->client == nullptr)
    return Status(StatusCode::kNetwork, std::string(link->failure.message()));
  Result<Value> reply = link->client->Command(command);
  if (reply.ok()) return reply->error ? Result<Value>(RefuseOption(reply->text)) : reply;
  link->client.reset();
  link->failure = reply.status();
  return reply;
}

// Prints what has gone wrong on one node, and adds it to the JSON result.
void ReportNodeFailure(const NodeLink& link, const std::string& what, const Status& why) {
  PrintNote(fmt::format("{} {}: {}", link.Label(), what, why.message()));
  Report(Listed("failed", {{"node", link.Label()},
                           {"address", link.member.address.ToString()},
                           {"error", fmt::format("{}: {}", what, why.message())}}));
}

const char* SilentOrRefusing(const Status& why) {
  return why.code() == StatusCode::kNetwork ? "is unreachable" : "refuses";
}

Json LabelsOf(const std::vector<NodeName>& names) {
  Json labels = Json::array();
  for (const NodeName& name : names) labels.push_back(DescribeNodes({name}));
  return labels;
}

std::string AllOrNamed(const std::vector<NodeName>& names, const NodeLinks& links) {
  if (names.size() < links.size() || names.size() == 1) return DescribeNodes(names);
  return fmt::format("all {} nodes", names.size());
}

// --- config get ---

// The nodes that have each value of an option. A secret has the value nullopt.
using NodesByValue = std::map<std::optional<std::string>, std::vector<NodeName>>;

void PrintOptions(const std::map<std::string, NodesByValue>& options, const NodeLinks& links) {
  std::vector<TableRow> rows = {{"option", "value", "on"}};
  Json fields = Json::object();
  for (const auto& [name, values] : options) {
    for (const auto& [value, nodes] : values) {
      rows.push_back({name, value ? QuoteText(*value) : "(hidden)", AllOrNamed(nodes, links)});
      fields[name].push_back(
          {{"value", value ? Json(*value) : Json()}, {"nodes", LabelsOf(nodes)}});
    }
  }
  Print(options.empty() ? "" : Table(rows), {{"options", fields}});
}

int GetOptions(const Words& patterns, NodeLinks* links) {
  Words command = {"CONFIG", "GET"};
  for (const std::string& pattern : patterns) {
    const config::OptionSpec* const row = OptionNamed(pattern);
    command.emplace_back(row != nullptr ? row->shown_name() : pattern);
  }
  std::map<std::string, NodesByValue> options;
  std::vector<NodeName> failed;
  for (NodeLink& link : *links) {
    const Result<Value> reply = AskLink(&link, command);
    if (!reply.ok()) {
      ReportNodeFailure(link, SilentOrRefusing(reply.status()), reply.status());
      failed.push_back(link.name);
      continue;
    }
    for (size_t i = 0; i + 1 < reply->items.size(); i += 2) {
      const std::string& name = reply->items[i].text;
      const config::OptionSpec* const row = OptionNamed(name);
      const bool secret = row != nullptr && row->Has(config::kSecret);
      options[name][secret ? std::nullopt : std::optional(reply->items[i + 1].text)].push_back(
          link.name);
    }
  }
  PrintOptions(options, *links);
  if (!failed.empty()) return Fail("the values of " + DescribeNodes(failed) + " are missing");
  for (auto pattern = command.begin() + 2; pattern != command.end(); ++pattern) {
    const auto matches = [&](const auto& option) {
      return GlobMatch(*pattern, option.first, true);
    };
    if (std::ranges::none_of(options, matches))
      return Fail("no option matches " + QuoteText(*pattern) + SuggestOption(*pattern));
  }
  return 0;
}

// --- config set ---

struct OptionChange {
  const config::OptionSpec* row;
  std::string given;
  std::string canonical;  // As CONFIG GET shows it.

  std::string name() const { return std::string(row->shown_name()); }
  bool secret() const { return row->Has(config::kSecret); }
};
using OptionChanges = std::vector<OptionChange>;

bool IsReplicatedOption(const OptionChange& change) {
  return change.name() == "requirepass" || keyspace::FindSetting(change.name()) != nullptr;
}

Result<OptionChange> ParseOptionChange(const config::OptionSpec& row, const std::string& given) {
  const std::string name(row.shown_name());
  if (row.Has(config::kNoEffect))
    return RefuseOption(fmt::format("{} has no effect in Kiwi. {}", name, row.doc));
  if (config::AgreementOf(row) == config::Agreement::kPerNode) {
    return RefuseOption(name + " describes one node and must differ between nodes; set it in the " +
                        "configuration of each node" +
                        (row.Has(config::kMutable) ? ", or send CONFIG SET to one node" : ""));
  }
  if (!row.Has(config::kMutable)) {
    return RefuseOption(name + " cannot change while a node runs; set it in the configuration " +
                        "of each node, and restart the nodes one at a time");
  }
  const Result<config::Value> value = config::ParseValueText(row, given, /*verbatim=*/true, {});
  if (!value.ok() && (row.Has(config::kRestricted) || config::TakesSeveralWords(row)))
    return value.status().WithContext("the value of " + name + " is invalid");
  if (!value.ok()) return RefuseOption(name + " must be " + config::DescribeAllowed(row));
  return OptionChange{&row, given, value->text};
}

Result<OptionChanges> ParseOptionChanges(Words words, const std::string& value_file) {
  if (!value_file.empty()) {
    KIWI_ASSIGN_OR_RETURN(std::string value, config::ReadSingleSecret(value_file));
    words.push_back(std::move(value));
  }
  if (words.empty() || words.size() % 2 != 0)
    return RefuseOption("give one value after each name, and quote a value that has blanks");
  OptionChanges changes;
  for (size_t i = 0; i < words.size(); i += 2) {
    const config::OptionSpec* const row = OptionNamed(words[i]);
    // An unknown word after a secret may be the rest of that secret.
    if (row == nullptr && std::ranges::any_of(changes, &OptionChange::secret))
      return RefuseOption("a word after the secret names no option; quote a value that has blanks");
    if (row == nullptr)
      return RefuseOption("unknown option " + QuoteText(words[i]) + SuggestOption(words[i]));
    if (std::ranges::count(changes, row, &OptionChange::row) != 0)
      return RefuseOption(fmt::format("{} is named twice", row->shown_name()));
    KIWI_ASSIGN_OR_RETURN(OptionChange change, ParseOptionChange(*row, words[i + 1]));
    changes.push_back(std::move(change));
  }
  return changes;
}

Words SetCommandOf(const OptionChanges& changes) {
  Words command = {"CONFIG", "SET"};
  for (const OptionChange& change : changes)
    command.insert(command.end(), {change.name(), change.given});
  return command;
}

Words GetCommandOf(const OptionChanges& changes) {
  Words command = {"CONFIG", "GET", "storage.backend"};
  for (const OptionChange& change : changes) command.push_back(change.name());
  return command;
}

// One run of `config set`.
class ClusterChange {
 public:
  ClusterChange(OptionChanges changes, NodeLinks* links)
      : links_(*links), previous_(links->size()), written_(links->size()) {
    for (OptionChange& change : changes)
      (IsReplicatedOption(change) ? replicated_ : local_).push_back(std::move(change));
  }

  // Returns the exit code. `rewrite` is the command line that saves the options.
  int Run(const std::string& rewrite);

 private:
  Status ReadPrevious();
  Status SetLocal();
  Status SetReplicated();
  // Restores a link's previous local values, except those that somebody has changed again.
  Status Restore(size_t link);
  // Restores all links after `refusal`, and returns the exit code.
  int RollBack(const Status& refusal);
  void AwaitReplicated();
  void PrintChanges(const std::string& rewrite) const;
  int ReportUnreached() const;

  NodeLinks& links_;
  OptionChanges local_;
  OptionChanges replicated_;
  std::vector<Value> previous_;    // Each link's reply to CONFIG GET, if it has answered.
  std::vector<Value> written_;     // Each link's reply to CONFIG GET right after the change.
  std::vector<size_t> changed_;    // The links that have accepted the local options.
  std::vector<size_t> uncertain_;  // The links that broke while they changed them.
  bool in_memory_ = false;         // True if the cluster keeps nothing on disk.
};

int ClusterChange::Run(const std::string& rewrite) {
  Status status = ReadPrevious();
  if (status.ok()) status = SetLocal();
  if (status.ok()) status = SetReplicated();
  if (status.code() == StatusCode::kUnknownOutcome) {
    replicated_.clear();
    PrintChanges(rewrite);
    if (!local_.empty()) ReportUnreached();
    return ExitCode(status);
  }
  if (!status.ok()) return RollBack(status);
  AwaitReplicated();
  PrintChanges(rewrite);
  return ReportUnreached();
}

Status ClusterChange::ReadPrevious() {
  for (size_t i = 0; i < links_.size(); ++i) {
    Result<Value> reply = AskLink(&links_[i], GetCommandOf(local_));
    if (reply.status().code() == StatusCode::kNetwork) continue;
    KIWI_RETURN_IF_ERROR(reply.status().WithContext(links_[i].Label() + " refuses CONFIG GET"));
    previous_[i] = std::move(*reply);
    in_memory_ |= previous_[i]["storage.backend"].text == "memory";
  }
  if (std::ranges::any_of(previous_, &Value::list)) return {};
  return links_[0].failure.WithContext("no node can be reached");
}

Status ClusterChange::SetLocal() {
  for (size_t i = 0; i < links_.size() && !local_.empty(); ++i) {
    if (links_[i].client == nullptr) continue;
    const Status status = AskLink(&links_[i], SetCommandOf(local_)).status();
    if (status.code() == StatusCode::kInvalidArgument)
      return status.WithContext(links_[i].Label() + " refuses the change");
    (status.ok() ? changed_ : uncertain_).push_back(i);
    // A node may store another text than it was given, such as an absolute path.
    if (Result<Value> reply = AskLink(&links_[i], GetCommandOf(local_)); reply.ok())
      written_[i] = std::move(*reply);
  }
  return {};
}

Status ClusterChange::SetReplicated() {
  if (replicated_.empty()) return {};
  // A node that is cut off refuses, although another one can commit the change.
  Status status = RefuseOption("no node can be reached");
  for (NodeLink& link : links_) {
    if (link.client == nullptr) continue;
    status = AskLink(&link, SetCommandOf(replicated_)).status().WithContext(link.Label());
    const auto says = [&status](std::string_view code) {
      return status.message().find(code) != std::string_view::npos;
    };
    // This error only means that a shard lags or is down. It has no code of its own.
    if (says("the change is stored")) {
      PrintWarning(std::string(status.message()));
      return {};
    }
    if (status.code() == StatusCode::kNetwork || says("UNKNOWN")) {
      return {StatusCode::kUnknownOutcome,
              fmt::format("{}; it is not known whether the cluster-wide options have changed, so "
                          "repeat the command",
                          status.message())};
    }
    if (!says("TRYAGAIN") && !says("CLUSTERDOWN") && !says("LOADING")) break;
  }
  return status;
}

Status ClusterChange::Restore(size_t link) {
  KIWI_ASSIGN_OR_RETURN(const Value present, AskLink(&links_[link], GetCommandOf(local_)));
  OptionChanges old;
  for (const OptionChange& change : local_) {
    const std::string name = change.name();
    if (change.secret()) continue;
    if (!written_[link].list || present[name].text == written_[link][name].text) {
      old.push_back({change.row, previous_[link][name].text, {}});
    } else {
      PrintWarning(fmt::format("{} keeps its value of {}, which somebody has changed meanwhile",
                               links_[link].Label(), name));
    }
  }
  if (!old.empty()) KIWI_RETURN_IF_ERROR(AskLink(&links_[link], SetCommandOf(old)).status());
  if (std::ranges::none_of(local_, &OptionChange::secret)) return {};
  return RefuseOption("its previous secret cannot be read");
}

int ClusterChange::RollBack(const Status& refusal) {
  bool restored = uncertain_.empty();
  for (const size_t i : uncertain_)
    ReportNodeFailure(links_[i], "may have the new values", links_[i].failure);
  for (const size_t i : changed_) {
    const Status status = Restore(i);
    if (!status.ok()) ReportNodeFailure(links_[i], "keeps new values", status);
    restored &= status.ok();
  }
  Fail(fmt::format("{}; {}", refusal.message(),
                   restored ? "nothing was changed" : "the change could not be undone everywhere"));
  return restored ? kExitFailed : kExitUnknown;
}

// Other nodes apply the change a moment later. One that lags for longer gets it with the log.
void ClusterChange::AwaitReplicated() {
  const runtime::Deadline deadline = runtime::System().After(3s);
  const auto lags = [this](NodeLink* link) {
    const Result<Value> reply = AskLink(link, GetCommandOf(replicated_));
    return reply.ok() && std::ranges::any_of(replicated_, [&reply](const OptionChange& change) {
             return !change.secret() && (*reply)[change.name()].text != change.canonical;
           });
  };
  if (replicated_.empty()) return;
  for (NodeLink& link : links_) {
    while (lags(&link)) {
      if (deadline.expired()) {
        PrintWarning(link.Label() + " has not applied the cluster-wide options yet");
        break;
      }
      runtime::Pause(20ms);
    }
  }
}

void ClusterChange::PrintChanges(const std::string& rewrite) const {
  std::vector<NodeName> nodes;
  nodes.reserve(changed_.size());
  for (const size_t i : changed_) nodes.push_back(links_[i].name);
  bool all_survive = true;
  const auto print = [&](const OptionChange& change, bool replicated) {
    // A single node takes its users from its configuration at each start.
    const bool survives = replicated && !(links_.size() == 1 && (in_memory_ || change.secret()));
    all_survive &= survives;
    Json fields = {{"name", change.name()},
                   {"value", change.secret() ? Json() : Json(change.given)},
                   {"cluster_wide", replicated},
                   {"survives_restart", survives}};
    if (!replicated) fields["nodes"] = LabelsOf(nodes);
    Print(fmt::format("{} is now {} {}; {}\n", change.name(),
                      change.secret() ? "changed" : QuoteText(change.given),
                      replicated ? "in the whole cluster" : "on " + AllOrNamed(nodes, links_),
                      !survives    ? "a restart undoes this"
                      : in_memory_ ? "this survives restarts, unless all nodes stop at once"
                                   : "this survives restarts"),
          Listed("changed", std::move(fields)));
  };
  if (nodes.empty() && replicated_.empty()) return;
  for (const OptionChange& change : local_) print(change, /*replicated=*/false);
  for (const OptionChange& change : replicated_) print(change, /*replicated=*/true);
  Print(fmt::format("To {}, edit the configuration of each node, or run: {}\n",
                    all_survive ? "bring the files up to date" : "keep the change", rewrite),
        Json::object());
}

int ClusterChange::ReportUnreached() const {
  std::vector<NodeName> missed;
  for (size_t i = 0; i < links_.size(); ++i) {
    const NodeLink& link = links_[i];
    if (link.client != nullptr || std::ranges::count(changed_, i) != 0) continue;
    if (local_.empty()) {
      PrintWarning(fmt::format("{} is unreachable, and gets the change from the other nodes: {}",
                               link.Label(), link.failure.message()));
      continue;
    }
    const bool asked = std::ranges::count(uncertain_, i) != 0;
    ReportNodeFailure(link, asked ? "has not confirmed the change" : "is unreachable",
                      link.failure);
    missed.push_back(link.name);
  }
  if (missed.empty()) return 0;
  Fail("the change is incomplete; repeat the command once it can reach " + DescribeNodes(missed));
  return kExitUnknown;
}

// --- config rewrite ---

int RewriteFiles(NodeLinks* links) {
  std::vector<NodeName> saved;
  std::vector<NodeName> failed;
  for (NodeLink& link : *links) {
    const Status status = AskLink(&link, {"CONFIG", "REWRITE"}).status();
    if (!status.ok()) ReportNodeFailure(link, SilentOrRefusing(status), status);
    (status.ok() ? saved : failed).push_back(link.name);
  }
  Print(saved.empty() ? ""
                      : "the options are saved in the file of " + AllOrNamed(saved, *links) +
                            "; flags and environment variables still override it at a start\n",
        {{"saved", LabelsOf(saved)}});
  if (failed.empty()) return 0;
  return Fail("the options of " + DescribeNodes(failed) +
              " are not saved; change them where these nodes get their configuration");
}

int OnAllNodes(const Globals& globals, FunctionRef<int(NodeLinks*)> action) {
  Result<NodeLinks> links = ConnectToAllNodes(globals.cluster, &SystemClock());
  return links.ok() ? action(&*links) : ExitCode(links.status());
}

Subcommand ConfigGetSubcommand() {
  const auto patterns = std::make_shared<Words>();
  return {
      .name = "get",
      .description = "Show options, and which nodes have each value",
      .flags =
          {Argument("pattern", patterns.get(), "A name, or a pattern such as 'raft.*'").Verbatim()},
      .footer = "Secrets are never shown. The exit code is 1 if a node does not answer.",
      .run =
          [patterns](const Globals& globals) {
            if (patterns->empty()) return Fail("name an option, or a pattern such as '*'");
            return OnAllNodes(globals,
                              [&](NodeLinks* links) { return GetOptions(*patterns, links); });
          },
  };
}

Subcommand ConfigSetSubcommand() {
  struct Values {
    Words words;
    std::string value_file;
  };
  const auto v = std::make_shared<Values>();
  return {
      .name = "set",
      .description = "Change options on all nodes",
      .flags = {Argument("changes", &v->words, "Each option's name, and then its new value",
                         "NAME VALUE...")
                    .Verbatim(),
                Option("--value-file", &v->value_file, "FILE",
                       "Read the value of the last name from this file; use it for secrets")},
      .footer =
          "If a node refuses a value, no node keeps it. Put -- before a value that looks like a "
          "flag.\n"
          "Exit codes: 0 changed, 1 nothing changed, 2 not changed on every node.",
      .run =
          [v](const Globals& globals) {
            const Result<OptionChanges> changes = ParseOptionChanges(v->words, v->value_file);
            if (!changes.ok()) return ExitCode(changes.status());
            return OnAllNodes(globals, [&](NodeLinks* links) {
              return ClusterChange(*changes, links)
                  .Run(CtlCommand(globals.cluster, globals.cluster.nodes) + " config rewrite");
            });
          },
  };
}

}  // namespace

Subcommand ConfigSubcommand() {
  Subcommand command{.name = "config", .description = "Show, change and save options on all nodes"};
  command.subcommands = {
      ConfigGetSubcommand(),
      ConfigSetSubcommand(),
      {.name = "rewrite",
       .description = "Save the options of each node in its configuration file",
       .run = [](const Globals& globals) { return OnAllNodes(globals, &RewriteFiles); }},
  };
  return command;
}

}  // namespace kiwi::ctl
