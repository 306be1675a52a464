#include "raft/core/confchange.h"

#include <algorithm>
#include <limits>
#include <string>
#include <vector>

#include "base/address.h"
#include "raft/core/quorum.h"

namespace kiwi::raft {
namespace {

using Nodes = std::vector<NodeId>;

void Insert(Nodes* nodes, NodeId id) {
  const auto at = std::lower_bound(nodes->begin(), nodes->end(), id);
  if (at == nodes->end() || *at != id) nodes->insert(at, id);
}

void Erase(Nodes* nodes, NodeId id) { std::erase(*nodes, id); }

Status Invalid(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

// Applies one step to `conf`, leaving voters_outgoing unchanged. A node cannot be both a voter and
// a learner, so an outgoing voter that is being demoted stays in learners_next until the joint
// configuration ends.
void ApplyStep(const ConfChangeStep& step, Membership* conf) {
  switch (step.type) {
    case ConfChangeType::kAddVoter:
      Erase(&conf->learners, step.node);
      Erase(&conf->learners_next, step.node);
      Insert(&conf->voters, step.node);
      break;
    case ConfChangeType::kAddLearner:
      Erase(&conf->voters, step.node);
      if (Contains(conf->voters_outgoing, step.node)) {
        Insert(&conf->learners_next, step.node);
      } else {
        Insert(&conf->learners, step.node);
      }
      break;
    case ConfChangeType::kRemove:
      Erase(&conf->voters, step.node);
      Erase(&conf->learners, step.node);
      Erase(&conf->learners_next, step.node);
      break;
    case ConfChangeType::kUpdate:
      break;
  }
}

bool BeginsNewLog(const Membership& current, const Member& member) {
  const Member* const known = current.Find(member.id);
  return known != nullptr && known->disk_id != 0 && known->disk_id != member.disk_id;
}

// Checks that every member record in `change` has a step for the same node. A member with a new log
// (a new disk id) has lost its votes and acknowledgements, so its step must be kAddLearner.
Status CheckRecords(const Membership& current, const ConfChange& change) {
  for (const Member& member : change.members) {
    const bool begins = BeginsNewLog(current, member);
    bool named = false;
    for (const ConfChangeStep& step : change.steps) {
      if (step.node != member.id) continue;
      named = true;
      if (begins && step.type != ConfChangeType::kAddLearner) {
        return Invalid("a member with a new log must become a learner first");
      }
    }
    if (!named) return Invalid("a record of a node that no step names");
  }
  return Status::Ok();
}

void UpdateRecords(const ConfChange& change, Membership* next) {
  for (const ConfChangeStep& step : change.steps) {
    next->last_id = std::max(next->last_id, step.node);
  }
  for (const Member& member : change.members) next->Put(member);
  std::erase_if(next->members, [next](const Member& m) { return !next->HasRole(m.id); });
}

size_t VotersChanged(const Nodes& before, const Nodes& after) {
  size_t changed = 0;
  for (NodeId id : before) changed += !Contains(after, id);
  for (NodeId id : after) changed += !Contains(before, id);
  return changed;
}

Membership Leave(const Membership& current) {
  Membership next = current;
  for (NodeId id : current.learners_next) Insert(&next.learners, id);
  next.learners_next.clear();
  next.voters_outgoing.clear();
  next.auto_leave = false;
  return next;
}

auto Position(auto& members, NodeId id) {
  return std::lower_bound(members.begin(), members.end(), id,
                          [](const Member& m, NodeId wanted) { return m.id < wanted; });
}

bool Ascending(const Nodes& nodes) {
  for (size_t i = 0; i < nodes.size(); ++i) {
    if (nodes[i] == kNoNode || (i > 0 && nodes[i] <= nodes[i - 1])) return false;
  }
  return true;
}

Result<Membership> WithChange(const Membership& current, const ConfChange& change) {
  if (change.steps.empty()) {
    if (!IsJoint(current)) return Invalid("there is no joint configuration to leave");
    Membership left = Leave(current);
    UpdateRecords(change, &left);
    return left;
  }
  if (IsJoint(current)) return Invalid("the joint configuration must be left first");
  for (const ConfChangeStep& step : change.steps) {
    if (step.node == kNoNode) return Invalid("node 0 cannot be a member");
    if (step.type == ConfChangeType::kUpdate && !current.HasRole(step.node)) {
      return Invalid("only a member's record can be updated");
    }
  }
  KIWI_RETURN_IF_ERROR(CheckRecords(current, change));
  Membership simple = current;
  for (const ConfChangeStep& step : change.steps) ApplyStep(step, &simple);
  if (simple.voters.empty()) return Invalid("no voter would be left");
  if (current.voters.empty() || (change.transition == ConfChangeTransition::kAuto &&
                                 VotersChanged(current.voters, simple.voters) <= 1)) {
    UpdateRecords(change, &simple);
    return simple;
  }
  for (const Member& member : change.members) {
    // Refuse a joint change here: the member would remain an outgoing voter, despite its empty log,
    // until the joint configuration ends.
    if (BeginsNewLog(current, member) && Contains(current.voters, member.id)) {
      return Invalid("a voter with a new log must become a learner in a change of its own");
    }
  }
  Membership joint = current;
  joint.voters_outgoing = current.voters;
  joint.auto_leave = change.transition != ConfChangeTransition::kJointExplicit;
  for (const ConfChangeStep& step : change.steps) ApplyStep(step, &joint);
  UpdateRecords(change, &joint);
  return joint;
}

}  // namespace

const Member* Membership::Find(NodeId id) const {
  const auto it = Position(members, id);
  return it != members.end() && it->id == id ? &*it : nullptr;
}

std::string Membership::NamesOf(const std::vector<NodeId>& ids) const {
  std::string labels;
  for (const NodeId id : ids) {
    const Member* const member = Find(id);
    if (!labels.empty()) labels += ", ";
    labels += NodeLabel(id, member != nullptr ? member->raft_host : "");
  }
  return (ids.size() == 1 ? "node " : "nodes ") + labels;
}

void Membership::Put(const Member& member) {
  last_id = std::max(last_id, member.id);
  const auto it = Position(members, member.id);
  if (it != members.end() && it->id == member.id) {
    *it = member;
  } else {
    members.insert(it, member);
  }
}

bool Membership::HasRole(NodeId id) const {
  return IsVoter(*this, id) || Contains(learners, id) || Contains(learners_next, id);
}

uint64_t Membership::FeatureLevel() const {
  uint64_t level = std::numeric_limits<uint64_t>::max();
  for (const Nodes* nodes : {&voters, &learners, &voters_outgoing, &learners_next}) {
    for (const NodeId id : *nodes) {
      const Member* const member = Find(id);
      // A lower level is left from before an upgrade of all nodes at once, or is not known yet.
      level = std::min(level, std::max(member ? member->feature_level : 0, kBaseFeatureLevel));
    }
  }
  return level == std::numeric_limits<uint64_t>::max() ? kBaseFeatureLevel : level;
}

Status CheckFeatureLevel(uint64_t needed, uint64_t supported) {
  if (needed <= std::max(supported, kBaseFeatureLevel)) return {};
  return Invalid("the cluster is at feature level " + std::to_string(needed) +
                 ", but the node supports only " + std::to_string(supported) +
                 ": run a newer build, or raise its raft.feature-level-max");
}

Result<Membership> NextMembership(const Membership& current, const ConfChange& change) {
  KIWI_ASSIGN_OR_RETURN(Membership next, WithChange(current, change));
  KIWI_RETURN_IF_ERROR(CheckFeatureLevel(current.FeatureLevel(), next.FeatureLevel()));
  return next;
}

Status CheckMembership(const Membership& conf) {
  if (!Ascending(conf.voters) || !Ascending(conf.learners) || !Ascending(conf.voters_outgoing) ||
      !Ascending(conf.learners_next)) {
    return Invalid("a list of nodes is not ascending");
  }
  if (conf.voters.empty() && !(conf.learners.empty() && conf.voters_outgoing.empty())) {
    return Invalid("a configuration without a voter");
  }
  for (NodeId id : conf.learners) {
    if (IsVoter(conf, id)) return Invalid("a node is both voter and learner");
  }
  for (NodeId id : conf.learners_next) {
    if (!Contains(conf.voters_outgoing, id) || Contains(conf.voters, id)) {
      return Invalid("a learner-to-be is not an outgoing voter");
    }
  }
  if (!IsJoint(conf) && conf.auto_leave) return Invalid("auto-leave without a joint configuration");
  NodeId before = kNoNode;
  for (const Member& member : conf.members) {
    if (member.id <= before || member.id > conf.last_id) return Invalid("a member out of place");
    before = member.id;
  }
  return Status::Ok();
}

}  // namespace kiwi::raft
