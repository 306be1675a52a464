// Checks the safety properties of Raft (Figure 3.2 of the dissertation) across all nodes.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "raft/core/core.h"
#include "raft/core/types.h"

namespace kiwi::raft {

// Observes the nodes of one cluster from outside. Each function returns the violated invariant, or
// an empty string. Node ids are never reused.
class ClusterInvariants {
 public:
  // Election safety, and leader completeness: the leader has all entries committed in earlier
  // terms.
  std::string OnLeader(const Core& leader) {
    const Term term = leader.term();
    const auto [it, fresh] = leaders_.emplace(term, leader.id());
    if (it->second != leader.id()) {
      return "election safety: nodes " + std::to_string(it->second) + " and " +
             std::to_string(leader.id()) + " lead term " + std::to_string(term);
    }
    if (!fresh) return {};
    // Entries committed in later terms do not matter for this leader.
    LogIndex index = committed_.size();
    while (index > 0 && committed_[index - 1].known_in >= term) --index;
    if (index == 0 || index + 1 < leader.log().FirstIndex()) return {};
    if (leader.log().TermAt(index) != committed_[index - 1].term) {
      return "leader completeness: node " + std::to_string(leader.id()) + ", leader of term " +
             std::to_string(term) + ", lacks committed entry " + std::to_string(index);
    }
    return {};
  }

  // Log matching: each entry was created once, and always follows the same previous entry.
  std::string OnAppended(const Entry& entry, Term previous_term) {
    const auto [it, fresh] =
        entries_.emplace(std::pair(entry.index, entry.term), Known{previous_term, HashOf(entry)});
    if (fresh) return {};
    if (it->second.hash != HashOf(entry) || it->second.previous_term != previous_term) {
      return "log matching: entry " + std::to_string(entry.index) + " of term " +
             std::to_string(entry.term) + " differs between logs";
    }
    return {};
  }

  // State-machine safety: all nodes apply the same entry at each index, in order.
  std::string OnApplied(NodeId node, Term node_term, const Entry& entry,
                        LogIndex previous_applied) {
    if (entry.index != previous_applied + 1) {
      return "application in order: node " + std::to_string(node) + " applies " +
             std::to_string(entry.index) + " after " + std::to_string(previous_applied);
    }
    if (entry.index == committed_.size() + 1) {
      committed_.push_back({entry.term, HashOf(entry), node_term});
      return {};
    }
    const Committed* known =
        entry.index <= committed_.size() ? &committed_[entry.index - 1] : nullptr;
    if (known == nullptr || known->term != entry.term || known->hash != HashOf(entry)) {
      return "state-machine safety: node " + std::to_string(node) + " applies another entry at " +
             std::to_string(entry.index);
    }
    return {};
  }

  LogIndex CommittedIndex() const { return committed_.size(); }

 private:
  static uint64_t HashOf(const Entry& e) {
    return Hash64(e.bytes(),
                  e.term * 0x9e3779b97f4a7c15ULL ^ e.index ^ (static_cast<uint64_t>(e.type) << 56));
  }

  struct Known {
    Term previous_term = 0;
    uint64_t hash = 0;
  };
  struct KeyHash {
    size_t operator()(const std::pair<LogIndex, Term>& key) const {
      return static_cast<size_t>(key.first * 0x9e3779b97f4a7c15ULL ^ key.second);
    }
  };
  std::map<Term, NodeId> leaders_;
  std::unordered_map<std::pair<LogIndex, Term>, Known, KeyHash> entries_;
  // Entries by index, from 1. Nodes apply in order, so the first node that applies an entry extends
  // the list.
  struct Committed {
    Term term = 0;
    uint64_t hash = 0;
    Term known_in = 0;  // term of the node that applied it first; it was committed then or earlier
  };
  std::vector<Committed> committed_;
};

}  // namespace kiwi::raft
