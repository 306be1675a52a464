#include "ctl/import/source_cluster.h"

#include <algorithm>
#include <sstream>
#include <utility>

#include "base/numbers.h"
#include "ctl/import/pipeline.h"
#include "ctl/shards/topology.h"

namespace kiwi::ctl {
namespace {

Result<ListedNode> ParseListedNode(const std::string& line) {
  std::istringstream words(line);
  ListedNode node;
  std::string flags;
  std::string word;
  words >> node.id >> node.endpoint >> flags >> node.master >> word >> word >> word >> word;
  node.myself = flags.find("myself") != std::string::npos;
  node.connected = word == "connected" && flags.find("fail") == std::string::npos;
  while (words >> word) {
    if (word.starts_with('[')) {
      node.migrating = true;
      continue;
    }
    const bool single = word.find('-') == std::string::npos;
    KIWI_ASSIGN_OR_RETURN(const shard::SlotSet range,
                          ParseSlots(single ? word + "-" + word : word));
    node.slots = node.slots | range;
  }
  return node;
}

Result<std::vector<ListedNode>> ListNodes(RedisSource* server) {
  KIWI_ASSIGN_OR_RETURN(const Value reply, server->Ask(0, {"CLUSTER", "NODES"}));
  if (reply.error) {
    return Status(StatusCode::kInvalidArgument,
                  "the source refuses CLUSTER NODES (see --only-this-node): " + reply.text);
  }
  return ParseClusterNodes(reply.text);
}

}  // namespace

// A certificate usually names the host, and not its IP address.
Member ListedNode::AsMember(bool tls) const {
  const std::string plain = endpoint.substr(0, endpoint.find_first_of("@,"));
  const size_t colon = std::min(plain.rfind(':'), plain.size());
  uint64_t port = 0;
  if (colon < plain.size()) ParseUint64(plain.substr(colon + 1), &port);
  std::istringstream fields(endpoint);
  std::string name;
  const bool named = std::getline(fields, name, ',') && std::getline(fields, name, ',');
  return {.address = {tls && named && !name.empty() ? name : plain.substr(0, colon),
                      static_cast<int>(port)},
          .identity = {ServerIdentity::Kind::kClusterNode, id},
          .connected = connected};
}

Result<std::vector<ListedNode>> ParseClusterNodes(const std::string& text) {
  std::vector<ListedNode> nodes;
  std::istringstream lines(text);
  for (std::string line; std::getline(lines, line);) {
    KIWI_ASSIGN_OR_RETURN(ListedNode node, ParseListedNode(line));
    nodes.push_back(std::move(node));
  }
  return nodes;
}

Status SourceCluster::FindMasters(bool is_kiwi) {
  is_kiwi_ = is_kiwi;
  KIWI_ASSIGN_OR_RETURN(std::vector<ListedNode> nodes, ListNodes(&first()));
  const auto self = std::ranges::find_if(nodes, &ListedNode::myself);
  const std::string own_master = self == nodes.end() ? "" : self->master;
  std::erase_if(nodes, [](const ListedNode& node) { return node.slots.empty(); });
  if (nodes.empty()) {
    return {StatusCode::kInvalidArgument,
            "the source knows no node that serves slots (see --only-this-node)"};
  }
  if (nodes.size() == 1 && (nodes[0].myself || nodes[0].id == own_master)) {
    slots_ = {nodes[0].slots};
    return CheckUnchanged();
  }
  std::ranges::stable_partition(nodes, &ListedNode::myself);
  const SourceAddress named = first().address();
  servers_.clear();
  for (const ListedNode& node : nodes) {
    const Member master = node.AsMember(named.connect.tls != nullptr);
    const Address& address = node.myself ? named.address : master.address;
    servers_.emplace_back(SourceAddress{address, named.connect, master.identity}).AssumePeers();
    slots_.push_back(node.slots);
  }
  return CheckUnchanged();
}

Status SourceCluster::CheckUnchanged() {
  for (size_t i = 0; i < slots_.size(); ++i) {
    KIWI_ASSIGN_OR_RETURN(const std::vector<ListedNode> nodes, ListNodes(&servers_[i]));
    // A node of Kiwi streams the writes of its shard also after it has ceased to lead. The only server may be
    // a replica.
    const bool must_lead = !is_kiwi_ && several();
    const auto is_right = [&](const ListedNode& node) {
      if (node.slots.empty()) return true;
      const auto known = std::ranges::find(slots_, node.slots);
      const bool own = known == slots_.begin() + static_cast<ptrdiff_t>(i);
      return known != slots_.end() && (!must_lead || node.myself == own);
    };
    // A master that has ceased to serve its slots may hide their keys.
    const bool lists_own = std::ranges::count(nodes, slots_[i], &ListedNode::slots) > 0;
    if (!lists_own || std::ranges::any_of(nodes, &ListedNode::migrating) ||
        !std::ranges::all_of(nodes, is_right)) {
      return {StatusCode::kInvalidArgument,
              "the source moves slots, or has lost or replaced a master, as " +
                  servers_[i].address().address.ToString() +
                  " reports; wait until it is stable, and import it with --flush"};
    }
  }
  return {};
}

Result<Replies> SourceCluster::AskAll(uint64_t db, const std::vector<Command>& commands) {
  if (!several()) return first().AskAll(db, commands);
  return AskBySlot(db, commands, [this](int slot) -> Queryable* {
    for (size_t i = 0; slot >= 0 && i < slots_.size(); ++i) {
      if (slots_[i].Contains(static_cast<uint16_t>(slot))) return &servers_[i];
    }
    return &first();
  });
}

Status SourceCluster::ForEachPart(const PartVisitor& visit) {
  for (RedisSource& server : servers_) KIWI_RETURN_IF_ERROR(visit(&server));
  return {};
}

}  // namespace kiwi::ctl
