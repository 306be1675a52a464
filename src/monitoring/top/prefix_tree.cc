#include "monitoring/top/prefix_tree.h"

#include <algorithm>
#include <cctype>
#include <functional>
#include <utility>

namespace kiwi::monitoring {
namespace {

// Fewer keys may share a part of their ids by chance.
constexpr uint64_t kPrefixKeysMin = 16;
constexpr std::string_view kIdDigits = "0123456789";

}  // namespace

struct PrefixTree::Walk {
  uint32_t db;
  double factor;
  uint64_t db_bytes;
  Sums unlisted;
  Tally<MemoryRow>* rows;
};

MemoryRow PrefixTree::Sums::Estimate(double factor) const {
  MemoryRow row = usual;
  row.Scale(factor);
  row.Add(huge);
  return row;
}

void PrefixTree::Add(uint32_t db, std::string_view key, const MemoryRow& amount) {
  constexpr uint64_t kHugeBytes = 1 << 20;
  for (Node* node = &roots_[db];;) {
    (amount.bytes >= kHugeBytes ? node->sums.huge : node->sums.usual).Add(amount);
    if (key.empty()) return;
    std::vector<Node>& children = node->children;
    auto child = std::ranges::find(children, key[0], [](const Node& n) { return n.edge[0]; });
    if (child == children.end()) {
      child = children.insert(child, Node{std::string(key), {}, {}});
      ++added_nodes_;
    }
    node = &*child;
    const auto shared =
        static_cast<size_t>(std::ranges::mismatch(key, node->edge).in1 - key.begin());
    if (shared < node->edge.size()) {
      Node rest{node->edge.substr(shared), node->sums, std::exchange(node->children, {})};
      node->edge.resize(shared);
      node->children.push_back(std::move(rest));
      ++added_nodes_;
    }
    key.remove_prefix(shared);
  }
}

void PrefixTree::Prune() {
  constexpr size_t kKeptNodes = 4096;
  if (added_nodes_ <= kKeptNodes) return;
  added_nodes_ = 0;
  std::vector<Node*> nodes;
  nodes.reserve(2 * kKeptNodes);
  for (auto& [db, root] : roots_) nodes.push_back(&root);
  std::vector<uint64_t> weights;
  for (size_t i = 0; i < nodes.size(); ++i) {
    weights.push_back(nodes[i]->sums.bytes());
    for (Node& child : nodes[i]->children) nodes.push_back(&child);
  }
  std::ranges::nth_element(weights, weights.begin() + kKeptNodes, std::greater());
  // Children go first, because erasing moves them.
  for (; !nodes.empty(); nodes.pop_back()) {
    std::vector<Node>& children = nodes.back()->children;
    std::erase_if(children,
                  [&weights](const Node& n) { return n.sums.bytes() <= weights[kKeptNodes]; });
    children.shrink_to_fit();
  }
}

// Returns the length of the node's edge without the start of an id. Keys may also part ways within
// a UTF-8 character, whose first bytes then belong to the id.
size_t PrefixTree::WordEnd(const Node& node) {
  const auto continues = [](char byte) { return (byte & 0xc0) == 0x80; };
  const auto lead = std::ranges::find_if_not(node.edge.rbegin(), node.edge.rend(), continues);
  const bool splits =
      lead != node.edge.rend() && (*lead & 0xc0) == 0xc0 && !node.children.empty() &&
      std::ranges::all_of(node.children, [&](const Node& n) { return continues(n.edge[0]); });
  return splits ? static_cast<size_t>(node.edge.rend() - lead) - 1
                : node.edge.find_last_not_of(kIdDigits) + 1;
}

// A prefix ends after punctuation, or where a word that many keys share is followed by their ids.
bool PrefixTree::EndsPrefix(const Node& node, size_t length) {
  const auto last = static_cast<unsigned char>(node.edge[length - 1]);
  if (std::ispunct(last) != 0 || last == ' ') return true;
  const auto continues_word = [&node](const Node& child) {
    return child.edge.find_first_of(kIdDigits) != 0 && child.sums.keys() > node.sums.keys() / 4;
  };
  return length > 1 && node.sums.keys() >= kPrefixKeysMin && length == WordEnd(node) &&
         std::ranges::none_of(node.children, continues_word);
}

void PrefixTree::List(const Node& node, std::string name, size_t outer_length, uint64_t outer_bytes,
                      Walk* walk) {
  const uint64_t bytes = node.sums.bytes();
  const bool many = node.sums.keys() >= kPrefixKeysMin;
  if (bytes < (many ? outer_bytes : walk->db_bytes) / 100) return;
  for (size_t length = 1; length <= node.edge.size(); ++length) {
    name += node.edge[length - 1];
    if (!EndsPrefix(node, length)) continue;
    if (outer_length == 0) {
      walk->unlisted.usual.Subtract(node.sums.usual);
      walk->unlisted.huge.Subtract(node.sums.huge);
    } else if (name.size() == outer_length + 1 ||
               name.find_first_of(kIdDigits, outer_length) != std::string::npos) {
      // A part that is no word is an id, unless it is as common as a version would be.
      if (!many || bytes < outer_bytes / 4) return;
    }
    walk->rows->Add(walk->db, name, node.sums.Estimate(walk->factor));
    outer_length = name.size();
    outer_bytes = bytes;
  }
  for (const Node& child : node.children) List(child, name, outer_length, outer_bytes, walk);
}

void PrefixTree::Describe(double factor, TopReport* report) const {
  Tally<MemoryRow> rows(&MemoryRow::bytes);
  report->memory = {};
  for (const auto& [db, root] : roots_) {
    report->memory.Add(root.sums.Estimate(factor));
    Walk walk{db, factor, root.sums.bytes(), root.sums, &rows};
    List(root, "", 0, 0, &walk);
    if (walk.unlisted.keys() != 0) rows.Add(db, "", walk.unlisted.Estimate(factor));
  }
  report->prefixes = rows.Heaviest(TopReport::kPrefixesMax);
}

}  // namespace kiwi::monitoring
