#include "ctl/recovery/membership.h"

#include <spdlog/fmt/fmt.h>
#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <limits>
#include <memory>
#include <nlohmann/json.hpp>
#include <optional>
#include <set>
#include <span>
#include <utility>

#include "base/random.h"
#include "base/runtime/runtime.h"
#include "config/file.h"
#include "ctl/member.h"
#include "ctl/output.h"
#include "ctl/progress.h"
#include "ctl/shards/resharding.h"
#include "ctl/shards/topology.h"
#include "raft/identity/admission.h"
#include "raft/identity/job.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {

namespace {

using identity::JoinToken;
using identity::Surveyed;

// The heading is part of the file format, so it must not change.
constexpr std::string_view kRecordHeading = "kiwi founding record ";

Status WriteRecord(const std::string& path, const JoinToken& record) {
  std::string text(kRecordHeading);
  for (const char byte : Encode(record)) text += fmt::format("{:02x}", static_cast<uint8_t>(byte));
  return storage::CreateFile(path, text + "\n");
}

Result<JoinToken> ReadRecord(const std::string& path) {
  KIWI_ASSIGN_OR_RETURN(const std::string text, config::ReadConfigFile(path));
  std::string bytes;
  for (size_t at = kRecordHeading.size(); at + 1 < text.size(); at += 2)
    bytes += static_cast<char>(std::strtol(text.substr(at, 2).c_str(), nullptr, 16));
  std::optional<JoinToken> record = Decode<JoinToken>(bytes);
  if (record && text.starts_with(kRecordHeading)) return *std::move(record);
  return Status(StatusCode::kCorruption, path + " is not a bootstrap record");
}

// Returns a node that already belongs to a cluster, preferably one that is in service. Returns null
// if all reachable nodes are uninitialized.
const Surveyed* FindClusterMember(const std::vector<Surveyed>& nodes) {
  const Surveyed* member = nullptr;
  for (const Surveyed& node : nodes) {
    if (!node.view || node.view->membership.cluster_id == 0) continue;
    if (member == nullptr || !IsInService(*member->view)) member = &node;
  }
  return member;
}

// Returns ok if the nodes form a cluster that serves. Unless `all` is set, some members may be
// down.
Status CheckFormed(const std::vector<Surveyed>& nodes, const Surveyed& member, bool all) {
  const raft::Membership& group = member.view->membership;
  Status status;
  for (const Surveyed& node : nodes) {
    const std::string at = node.address.ToString();
    const bool knows = node.view && node.view->membership.cluster_id != 0;
    if (knows && !identity::SameShard(node.view->membership, group)) {
      return {StatusCode::kInvalidArgument,
              fmt::format("{} and {} belong to different clusters or shards", at,
                          member.address.ToString())};
    }
    const Address own = node.view ? identity::AddressOf(node.view->self) : node.address;
    if (identity::FindMember(group, own) == nullptr && node.view && node.view->uninitialized()) {
      status = {StatusCode::kBusy,
                fmt::format("{} already belongs to a cluster; use kiwi-ctl add to add {}",
                            member.address.ToString(), at)};
    } else if ((all || &node == &member) && !(node.view && IsInService(*node.view))) {
      status = {StatusCode::kBusy,
                "the cluster exists, but " + at + " does not serve; see kiwi-ctl status"};
    }
  }
  return status;
}

// Returns a bootstrap record that no node accepts. It is saved in the --record file if the cluster
// exists already, so that a later `kiwi-ctl create` cannot bootstrap a second cluster.
JoinToken SpentRecord(const identity::NodeView& member) {
  return {.membership = {.voters = {member.self.id},
                         .cluster_id = member.membership.cluster_id,
                         .generation = member.membership.generation,
                         .last_id = member.self.id,
                         .members = {member.self}},
          .reservations = {{.node = member.self.id, .address = identity::AddressOf(member.self)}}};
}

// Returns the member in a reply to RAFT.STATUS whose `field` equals `value`, or null.
const Value* FindListed(const Value& status, const char* field, const std::string& value) {
  for (const Value& member : status["members"].items) {
    if (member[field].text == value) return &member;
  }
  return nullptr;
}

bool Votes(const Value& member) { return member["role"].text != "learner"; }

int64_t CountVoters(const Value& status) {
  return std::ranges::count_if(status["members"].items, Votes);
}

std::string NameListed(const Value& member) {
  return fmt::format("node {} ({}, {})", member["id"].text, member["role"].text,
                     member["address"].text);
}

// Describes how many more failures the cluster can tolerate without the vote of `leaving`.
std::string DescribeMargin(const Value& status, const Value& leaving) {
  const auto stays_up = [&leaving](const Value& member) {
    return &member != &leaving && Votes(member) && member["connected"].text == "yes";
  };
  const int64_t voters = CountVoters(status) - (Votes(leaving) ? 1 : 0);
  const int64_t up = std::ranges::count_if(status["members"].items, stays_up);
  return fmt::format("Voters without it: {}, of which {} are up, and {} more may fail.", voters, up,
                     std::max<int64_t>(0, up - (voters / 2 + 1)));
}

// A learner that has been caught up for this long without being promoted is assumed to remain a
// learner. A timeout is needed because RAFT.STATUS does not show whether the cluster wants more
// voters.
constexpr int64_t kStaysLearnerNs = 2'000'000'000;

// Follows a member's catch-up in the leader's RAFT.STATUS, and shows its progress.
class CatchUpWatch {
 public:
  void Observe(const Value& status, const Value& member) {
    const std::string& id = member["id"].text;
    const std::vector<Value>& snapshots = status["snapshots"].items;
    const auto snapshot = std::ranges::find_if(
        snapshots, [&id](const Value& transfer) { return transfer["peer"].text == id; });
    const std::string node = "node " + MemberLabel(status, member["id"]);
    if (snapshot != snapshots.end()) return ObserveSnapshot(node, *snapshot);
    if (member["state"].text == "replicate")
      return ObserveLag(node, member["lag_entries"].number());
    if (member["connected"].text == "yes" && status["checkpoint_running"].text == "yes")
      ObserveCheckpoint(node, status["checkpoint_index"].number());
  }
  // Returns the time since the last progress.
  int64_t IdleMs() const { return NowMs() - progressed_ms_; }

 private:
  // More checkpoints or snapshots than this are no progress: the member evidently cannot use them.
  static constexpr size_t kAttemptsMax = 3;

  static int64_t NowMs() { return SystemClock().MonotonicNs() / kNsPerMs; }

  void ObserveCheckpoint(const std::string& node, int64_t previous_index) {
    checkpoints_.insert(previous_index);
    if (checkpoints_.size() <= kAttemptsMax)
      Progressed("the leader is writing a checkpoint for " + node);
  }

  void ObserveSnapshot(const std::string& node, const Value& snapshot) {
    const auto changed = [&snapshot](const char* field, int64_t* last) {
      return std::exchange(*last, snapshot[field].number()) != snapshot[field].number();
    };
    // A new snapshot makes an earlier lag meaningless.
    if (snapshots_.insert(snapshot["started_unix_ms"].number()).second &&
        snapshots_.size() <= kAttemptsMax) {
      least_lag_ = std::numeric_limits<int64_t>::max();
    }
    const bool received = changed("bytes_done", &bytes_done_);
    const bool worked = changed("progressed_unix_ms", &progressed_unix_ms_);
    if (snapshots_.size() > kAttemptsMax || (!received && !worked)) return;
    if (!received && bytes_done_ != 0) return Progressed(node + " is checking its snapshot");
    Progressed(node + " is receiving a snapshot", bytes_done_,
               std::max(bytes_done_, snapshot["bytes_estimated"].number()));
  }

  void ObserveLag(const std::string& node, int64_t lag) {
    if (lag >= least_lag_) return;
    least_lag_ = lag;
    Progressed(fmt::format("{} lacks {} log entries", node, lag));
  }

  void Progressed(const std::string& text, int64_t done_bytes = 0, int64_t total_bytes = 0) {
    progressed_ms_ = NowMs();
    bar_.Show(text, static_cast<uint64_t>(done_bytes), static_cast<uint64_t>(total_bytes));
  }

  ProgressBar bar_;
  int64_t progressed_ms_ = NowMs();
  int64_t least_lag_ = std::numeric_limits<int64_t>::max();
  std::set<int64_t> checkpoints_;  // by the index of the previous one
  std::set<int64_t> snapshots_;    // by their start time
  // The fields of the snapshot, as last seen.
  int64_t progressed_unix_ms_ = 0;
  int64_t bytes_done_ = 0;
};

// Returns the member's entry in RAFT.STATUS. Gives up after `timeout_ms` without progress.
Result<Value> AwaitReplacement(ClusterClient* cluster, const std::string& id, int64_t voters_before,
                               int64_t timeout_ms) {
  int64_t unsettled_ns = SystemClock().MonotonicNs();
  CatchUpWatch watch;
  Value replaced;
  const auto look = [&]() -> Status {
    KIWI_ASSIGN_OR_RETURN(const Value status, cluster->Status(/*any=*/false));
    const Value* const member = FindListed(status, "id", id);
    if (member == nullptr) return {StatusCode::kNotFound, "node " + id + " was removed meanwhile"};
    watch.Observe(status, *member);
    const int64_t now_ns = SystemClock().MonotonicNs();
    const bool is_spare =
        ((*member)["standby"].text == "yes" ||
         CountVoters(status) >= std::max(voters_before, status["replication_factor"].number())) &&
        (*member)["connected"].text == "yes" && (*member)["state"].text == "replicate";
    if (!is_spare) unsettled_ns = now_ns;
    if (!Votes(*member) && now_ns - unsettled_ns < kStaysLearnerNs) {
      return {
          StatusCode::kBusy,
          fmt::format("the old disk of node {} is fenced, and the new one does not "
                      "vote yet; an uninitialized node at its address replaces it automatically",
                      MemberLabel(status, (*member)["id"]))};
    }
    replaced = *member;
    return {};
  };
  for (;;) {
    Status status = RetryWhileBusy(timeout_ms - watch.IdleMs(), look);
    if (status.ok()) return replaced;
    if (status.code() != StatusCode::kBusy || watch.IdleMs() >= timeout_ms) return status;
  }
}

// Uninitialized nodes look the same whether they are new or have lost their disks, so only the
// operator knows. A script is not asked; --record protects it instead.
Status ConfirmCreate(const RaftAccess& access) {
  if (isatty(STDIN_FILENO) != 1 ||
      FindClusterMember(identity::Survey(*access.nodes, access.addresses)) != nullptr) {
    return {};
  }
  return Confirm(
      "This will create a new, separate cluster.\nIf these nodes have lost the disks of a cluster "
      "or of one of its shards, run kiwi-ctl recover instead.",
      /*yes=*/false);
}

// Returns an error unless the nodes of the later shards are uninitialized. Otherwise their cluster
// has only lost its first shard, and a new one must not take that shard's addresses.
Status CheckLaterShards(std::span<const Surveyed> nodes) {
  for (const Surveyed& node : nodes) {
    const std::string at = node.address.ToString();
    if (!node.view) return {StatusCode::kBusy, at + " does not answer (" + node.error + ")"};
    if (node.view->uninitialized()) continue;
    return {StatusCode::kBusy, at + " belongs to a cluster whose first shard has lost its data; "
                                    "unless it is a cache, run kiwi-ctl recover"};
  }
  return {};
}

// Adds the shards after the first one, unless the cluster has them already, and gives them slots.
Status AddLaterShards(const RaftAccessOptions& options, const RaftAccess& access,
                      size_t shard_size) {
  // Take the client addresses from the nodes, because --node may name another cluster.
  ClusterClientOptions first = options.cluster;
  first.nodes.clear();
  for (const Surveyed& node :
       identity::Survey(*access.nodes, std::span(access.addresses).first(shard_size))) {
    if (!node.view) continue;
    const raft::Member& self = node.view->self;
    first.nodes.push_back({self.client_host, self.ClientPort(first.connect.tls != nullptr)});
  }
  if (first.nodes.empty()) return {StatusCode::kUnavailable, "no node of shard 1 answers"};
  DirectoryClient directory(first, &SystemClock());
  for (size_t at = shard_size; at < options.addresses.size(); at += shard_size) {
    const auto nodes = std::span(options.addresses).subspan(at, shard_size);
    KIWI_RETURN_IF_ERROR(AddShard(&directory, std::vector(nodes.begin(), nodes.end()),
                                  /*rebalance=*/false, /*dry_run=*/false));
  }
  KIWI_ASSIGN_OR_RETURN(const Topology topology, directory.Read());
  const auto is_unused = [](const Shard& shard) { return shard.slots.empty() && !shard.draining; };
  return std::ranges::any_of(topology.shards, is_unused) ? Rebalance(&directory, /*dry_run=*/false)
                                                         : Status();
}

// Like RetryWhileBusy, but tells the operator why it waits, once that takes longer than usual.
Status RetryAloud(int64_t timeout_ms, FunctionRef<Status()> attempt) {
  const runtime::Deadline silence = runtime::System().After(3s);
  std::set<std::string> told;
  return RetryWhileBusy(timeout_ms, [&] {
    Status status = attempt();
    if (status.code() == StatusCode::kBusy && silence.expired() &&
        told.emplace(status.message()).second)
      PrintNote(std::string(status.message()) + "; trying again");
    return status;
  });
}

// Bootstraps the cluster on the first `shard_size` addresses.
Status CreateFirstShard(const RaftAccess& access, size_t shard_size, const CreateOptions& create,
                        int64_t timeout_ms) {
  const std::string& record_file = create.record_file;
  std::optional<JoinToken> record;
  if (!record_file.empty() && storage::Exists(record_file)) {
    KIWI_ASSIGN_OR_RETURN(record, ReadRecord(record_file));
  }
  const std::span<const Address> addresses = access.addresses;
  bool delivered = false;
  return RetryAloud(timeout_ms, [&]() -> Status {
    const std::vector<Surveyed> nodes =
        identity::Survey(*access.nodes, addresses.first(shard_size));
    const Surveyed* const member = FindClusterMember(nodes);
    if (member == nullptr && !delivered) {
      KIWI_RETURN_IF_ERROR(identity::CheckListened(nodes));
      KIWI_RETURN_IF_ERROR(
          CheckLaterShards(identity::Survey(*access.nodes, addresses.subspan(shard_size))));
    }
    if (!record) {
      KIWI_ASSIGN_OR_RETURN(record, member != nullptr ? SpentRecord(*member->view)
                                                      : identity::PlanBootstrap(nodes, 0, 1, [] {
                                                          return EntropySeed();
                                                        }));
      if (!record_file.empty()) KIWI_RETURN_IF_ERROR(WriteRecord(record_file, *record));
    }
    if (create.record_only) return {};
    if (member != nullptr) {
      KIWI_RETURN_IF_ERROR(CheckFormed(nodes, *member, delivered));
      const std::string id = std::to_string(member->view->membership.cluster_id);
      Print(fmt::format("{} cluster {}\n", delivered ? "created" : "the nodes form", id),
            {{"cluster_id", id}, {"created", delivered}});
      return {};
    }
    Status status;
    if (!delivered) {
      KIWI_RETURN_IF_ERROR(identity::CheckUnspent(nodes, *record));
      status = identity::Deliver(*access.nodes, nodes, *record);
      delivered = status.ok();
    }
    // Retry even if delivery has failed: the bootstrap record may have arrived anyway, or the nodes
    // may have accepted another record first.
    return {StatusCode::kBusy,
            delivered ? "the nodes have not restarted" : std::string(status.message())};
  });
}

}  // namespace

Status CreateCluster(const RaftAccessOptions& options, const CreateOptions& create, bool yes) {
  const size_t named = options.addresses.size();
  if (create.shards == 0 || (create.shards > 1 && (named == 0 || named % create.shards != 0))) {
    return {StatusCode::kInvalidArgument,
            "with --shards, name the same number of Raft addresses for each shard"};
  }
  KIWI_ASSIGN_OR_RETURN(const RaftAccess access, OpenRaftAccess(options));
  if (!yes && !create.record_only) KIWI_RETURN_IF_ERROR(ConfirmCreate(access));
  const size_t shard_size = access.addresses.size() / create.shards;
  KIWI_RETURN_IF_ERROR(CreateFirstShard(access, shard_size, create, options.cluster.timeout_ms));
  if (create.shards == 1 || create.record_only) return {};
  return AddLaterShards(options, access, shard_size);
}

Status ReplaceMember(const ClusterClientOptions& options, const std::vector<std::string>& args,
                     bool yes) {
  KIWI_ASSIGN_OR_RETURN(const Value before,
                        ClusterClient(options, &SystemClock()).Status(/*any=*/false));
  const Result<Address> address = ParseAddress(args.front());
  const bool by_address = args.size() == 1 && address.ok();
  const Value* const member = by_address ? FindListed(before, "address", address->ToString())
                                         : FindListed(before, "id", args.front());
  if (member == nullptr && !by_address)
    return {StatusCode::kNotFound, NameShard(before) + " has no node " + args.front()};
  const std::string id = member != nullptr ? (*member)["id"].text
                                           : std::to_string(before["last_node_id"].number() + 1);
  const std::string at = by_address || args.size() > 1 ? args.back() : (*member)["address"].text;
  const std::string effect =
      "The node at " + at + " moves its data to quarantine, and copies the leader's data.";
  KIWI_RETURN_IF_ERROR(Confirm(
      member != nullptr
          ? fmt::format("This will fence the disk of {} in {}.\n{}\n{}", NameListed(*member),
                        NameShard(before), effect, DescribeMargin(before, *member))
          : fmt::format("This will add node {} to {}.\n{}", id, NameShard(before), effect),
      yes));

  ClusterClientOptions known = options;
  // Add the leader's address, because --node may point at the member being replaced, which will
  // restart.
  if (const auto leader = ParseAddress(before["leader_address"].text); leader.ok())
    known.nodes.push_back(*leader);
  ClusterClient cluster(known, &SystemClock());
  cluster.Pin(before);
  const auto send = [&cluster](const std::vector<std::string>& command) -> Status {
    KIWI_ASSIGN_OR_RETURN(const Value reply, cluster.SendToLeader(command));
    return reply.error ? ErrorOf(reply) : Status();
  };
  if (member == nullptr) KIWI_RETURN_IF_ERROR(send({"RAFT.NODE", "ADD", id, at}));
  std::vector<std::string> command = {"RAFT.NODE", "REPLACE", id};
  if (args.size() > 1) command.push_back(at);
  const Status replaced = send(command);
  // If the node is refused, for example because it belongs to another cluster, leave no learner.
  if (member == nullptr && replaced.code() == StatusCode::kInvalidArgument)
    (void)send({"RAFT.NODE", "REMOVE", id});
  KIWI_RETURN_IF_ERROR(replaced);
  KIWI_ASSIGN_OR_RETURN(const Value now,
                        AwaitReplacement(&cluster, id, CountVoters(before), options.timeout_ms));
  Print(fmt::format("node {} is a {} at {}\n", id, now["role"].text, now["address"].text),
        {{"member", JsonOfMap(now)}});
  return {};
}

Preview PreviewAdd(const Value& status, const std::vector<std::string>& args) {
  const Value* const member = FindListed(status, "id", args[0]);
  if (member == nullptr || (*member)["address"].text != args[1]) return {};
  return {.done = NameListed(*member) + " is a member already"};
}

Preview PreviewJoin(const Value& status, const std::vector<std::string>& args) {
  const auto is_other_member = [&status](const std::string& address) {
    return address != status["raft_address"].text &&
           FindListed(status, "address", address) != nullptr;
  };
  if (status["state"].text != "serving" || std::ranges::none_of(args, is_other_member)) return {};
  return {.done = "node " + MemberLabel(status, status["node_id"]) + " is a member of " +
                  NameShard(status) + " already"};
}

Preview PreviewPromote(const Value& status, const std::vector<std::string>& args) {
  const Value* const member = FindListed(status, "id", args[0]);
  const bool forced = args.size() > 1;
  if (!forced || member == nullptr || Votes(*member)) return {};
  return {.loss = fmt::format("This will make {} a voter of {}.\nIf it is down or lagging, the "
                              "cluster may survive fewer failures.",
                              NameListed(*member), NameShard(status))};
}

// An id that is not a member needs no confirmation: the server ignores the id of a removed member,
// and refuses one that was never used.
Preview PreviewRemove(const Value& status, const std::vector<std::string>& args) {
  const Value* const member = FindListed(status, "id", args[0]);
  if (member == nullptr) return {};
  return {.loss = fmt::format("This will permanently remove {} from {}.\n{}", NameListed(*member),
                              NameShard(status), DescribeMargin(status, *member))};
}

std::string NameShard(const Value& status) {
  const bool sharded = status["sharded"].text == "yes";
  return (sharded ? "shard " + status["shard"].text + " of " : "") + NameCluster(status);
}

// --- the command line ---

Subcommand CreateSubcommand() {
  const auto v = std::make_shared<CreateOptions>();
  Subcommand command =
      OnRaftPorts("create", "Bootstrap a cluster from uninitialized nodes, if none exists",
                  [v](const RaftAccessOptions& access, const Globals& globals) {
                    return WithKeys({}, [&](const MasterKeys&) {
                      return RunOffline([&] { return CreateCluster(access, *v, globals.yes); });
                    });
                  });
  command.Add({
      Option("--record", &v->record_file, "FILE",
             "Save the bootstrap record here, to prevent a second bootstrap"),
      Switch("--record-only", &v->record_only, "Only write the record file; do not change any node")
          .Needs({"--record"}),
      Option("--shards", &v->shards, "N",
             "Divide the named nodes, in their order, into this many shards"),
  });
  return command;
}

Subcommand ReplaceSubcommand() {
  const auto args = std::make_shared<Words>();
  return {
      .name = "replace",
      .description = "Fence a member's disk and replace it with a new one",
      .flags = {Argument("argument", args.get(), "", "ID [RAFT-HOST:PORT] | RAFT-HOST:PORT")
                    .Count(1, 2)
                    .Required()},
      .footer = "Given only an address, it also brings back a node that has been removed.",
      .run =
          [args](const Globals& globals) {
            const Status one = AnnounceShard(globals.cluster);
            return ExitCode(one.ok() ? ReplaceMember(globals.cluster, *args, globals.yes) : one);
          },
  };
}

Subcommand AddSubcommand() {
  return Forwarding({"add", "Add an uninitialized node as a new member", "RAFT.NODE ADD",
                     Recipient::kLeader, "ID RAFT-HOST:PORT [CLIENT-HOST[:PORT]]", 2, 3, PreviewAdd,
                     2});
}

Subcommand JoinSubcommand() {
  return Forwarding({"join", "Join --node, which must be uninitialized, to a cluster",
                     "RAFT.CLUSTER JOIN", Recipient::kGivenNode, "RAFT-HOST:PORT...", 1, kManyArgs,
                     PreviewJoin});
}

Subcommand PromoteSubcommand() {
  return Forwarding({"promote", "Promote a learner to voter immediately", "RAFT.NODE PROMOTE",
                     Recipient::kLeader, "ID [force]", 1, 2, PreviewPromote});
}

Subcommand RemoveSubcommand() {
  return Forwarding({"remove", "Remove a member permanently", "RAFT.NODE REMOVE",
                     Recipient::kLeader, "ID [force]", 1, 2, PreviewRemove});
}

}  // namespace kiwi::ctl
