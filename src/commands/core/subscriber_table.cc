#include "commands/core/subscriber_table.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "base/coding.h"
#include "base/fields.h"
#include "base/glob.h"
#include "base/hash.h"
#include "base/memory_usage.h"
#include "commands/core/budget.h"
#include "keyspace/keyspace.h"
#include "keyspace/metadata.h"
#include "net/resp/reply_writer.h"

namespace kiwi::commands {
namespace {

// docs/formats.md describes the metadata items and the buckets.
constexpr std::string_view kSubscribersItem = "subscribers";
constexpr uint32_t kChannelBuckets = 4096;
constexpr uint32_t kPatternBuckets = 1024;
constexpr size_t kFiledPrefixBytesMax = 63;

// Returns the hash that stands for a channel in its bucket.
std::string ChannelDigest(SubscriptionKind kind, std::string_view channel) {
  std::string digest;
  PutFixed(&digest, Hash64(channel, static_cast<uint64_t>(kind)));
  return digest;
}

std::string_view FiledPrefix(std::string_view pattern) {
  pattern = pattern.substr(0, kFiledPrefixBytesMax);
  return pattern.substr(0, pattern.find_first_of("*?[\\"));
}

uint32_t BucketOfDigest(std::string_view digest) {
  return static_cast<uint32_t>(Checksum64(digest) % kChannelBuckets);
}

uint32_t BucketOfPrefix(std::string_view prefix) {
  return kChannelBuckets + static_cast<uint32_t>(Checksum64(prefix) % kPatternBuckets);
}

// Returns `bucket` with `change` added to the count of `key`. Unless `has_room`, the subscribers of
// a new key are only counted as unlisted.
std::string WithSubscribers(std::string_view bucket, std::string_view key, int64_t change,
                            bool has_room) {
  uint64_t unlisted = 0;
  GetVarint(&bucket, &unlisted);
  // Ruling a key out is much faster than parsing a full bucket.
  const bool absent = !key.empty() && !bucket.empty() &&
                      memmem(bucket.data(), bucket.size(), key.data(), key.size()) == nullptr;
  size_t before = absent ? bucket.size() : 0;
  std::string_view after = bucket.substr(before);
  std::string_view name;
  uint64_t count = 0;
  while (GetLengthPrefixed(&after, &name) && GetVarint(&after, &count) && name != key) {
    before = bucket.size() - after.size();
    count = 0;
  }
  const int64_t total = static_cast<int64_t>(count) + change;
  const bool listed = total > 0 && (count != 0 || has_room);
  if (!listed) unlisted = static_cast<uint64_t>(static_cast<int64_t>(unlisted) + total);

  std::string text;
  PutVarint(&text, unlisted);
  if (listed) {
    PutLengthPrefixed(&text, key);
    PutVarint(&text, static_cast<uint64_t>(total));
  }
  text.append(bucket.substr(0, before)).append(after);
  if (unlisted == 0 && text.size() == 1) text.clear();
  return text;
}

// Returns the prefix of the metadata items that hold the copy of a node's buckets.
std::string SubscriberItemsOf(uint64_t node) {
  return std::string(kSubscribersItem) + ':' + std::to_string(node) + ':';
}

std::vector<SubscriberVersion> ReadSubscriberCopies(const keyspace::Metadata& metadata) {
  using Copies = std::vector<SubscriberVersion>;
  const keyspace::Metadata::Text text = metadata.Find(kSubscribersItem);
  return text == nullptr ? Copies() : kiwi::Decode<Copies>(*text).value_or(Copies());
}

// Returns the number of changes in the copy of a process's table, or 0 if there is none.
uint64_t CopiedChanges(const keyspace::Metadata& metadata, uint64_t node, uint64_t run) {
  for (const SubscriberVersion& copy : ReadSubscriberCopies(metadata)) {
    if (copy.node == node && copy.run == run) return copy.changes;
  }
  return 0;
}

}  // namespace

// --- the proposing node ---

void SubscriberTable::Add(SubscriptionKind kind, std::string_view name, int64_t change) {
  constexpr size_t kBucketBytesMax = 64 << 10;
  static const uint64_t bytes_max = std::min<uint64_t>(16 << 20, memory::LimitBytes() / 128);
  if (change == 0) return;
  const bool is_pattern = kind == SubscriptionKind::kPattern;
  const std::string digest = is_pattern ? std::string() : ChannelDigest(kind, name);
  const std::string_view key = is_pattern ? name : std::string_view(digest);
  const uint32_t index = is_pattern ? BucketOfPrefix(FiledPrefix(name)) : BucketOfDigest(digest);

  MutexLock lock(mu_);
  if (is_pattern) prefix_lengths_ |= uint64_t{1} << FiledPrefix(name).size();
  Bucket& bucket = buckets_[index];
  const bool has_room = bytes_ < bytes_max && bucket.text.size() + key.size() <= kBucketBytesMax;
  bytes_ -= bucket.text.size();
  WithSubscribers(bucket.text, key, change, has_room).swap(bucket.text);
  bytes_ += bucket.text.size();
  by_last_change_.erase(bucket.last_change);
  bucket.last_change = ++changes_;
  by_last_change_.emplace_hint(by_last_change_.end(), changes_, index);
}

std::optional<std::string> SubscriberTable::EncodeDelta(const keyspace::Metadata& metadata,
                                                        uint64_t node, size_t bytes_max) const {
  constexpr size_t kFramingBytes = 4;
  const uint64_t base = CopiedChanges(metadata, node, run_);
  MutexLock lock(mu_);
  if (bytes_ == 0) return std::string();
  SubscriberDelta delta{
      .version = {node, run_, changes_}, .base = base, .prefix_lengths = prefix_lengths_};
  size_t bytes = 0;
  for (auto it = by_last_change_.upper_bound(base); it != by_last_change_.end(); ++it) {
    delta.buckets.push_back({it->second, buckets_.at(it->second).text});
    bytes += kFramingBytes + delta.buckets.back().text.size();
    if (bytes > bytes_max) return std::nullopt;
  }
  std::ranges::sort(delta.buckets, {}, &SubscriberDelta::Bucket::index);
  return kiwi::Encode(delta);
}

std::vector<std::string> SubscriberTable::MakeRefreshCommand(
    const keyspace::Metadata& metadata, uint64_t node,
    FunctionRef<bool(uint64_t)> is_member) const {
  std::string encoded = EncodeDelta(metadata, node, SIZE_MAX).value_or("");
  const auto delta = kiwi::Decode<SubscriberDelta>(encoded);
  if (!delta || delta->buckets.empty()) return {};
  std::vector<uint64_t> former;
  for (const SubscriberVersion& copy : ReadSubscriberCopies(metadata)) {
    if (copy.node != node && !is_member(copy.node)) former.push_back(copy.node);
  }
  return {std::string(kRefreshSubscribersCommand), std::move(encoded), kiwi::Encode(former)};
}

// --- the applier ---

std::optional<uint64_t> SubscriberDelta::Count(SubscriptionKind kind, std::string_view channel,
                                               const keyspace::Metadata& metadata,
                                               Budget& budget) const {
  constexpr int64_t kBucketWork = 100;
  bool exact = CopiedChanges(metadata, version.node, version.run) >= base;
  uint64_t receivers = 0;
  const auto search = [&](uint32_t index, const auto& matches) {
    const auto changed = std::ranges::lower_bound(buckets, index, {}, &Bucket::index);
    keyspace::Metadata::Text copy;
    std::string_view in;
    if (changed != buckets.end() && changed->index == index) {
      in = changed->text;
    } else if (base != 0) {
      copy = metadata.Find(SubscriberItemsOf(version.node) + std::to_string(index));
      if (copy != nullptr) in = *copy;
    }
    budget.Spend({.work = kBucketWork + static_cast<int64_t>(in.size() / 4)});
    if (uint64_t unlisted = 0; GetVarint(&in, &unlisted) && unlisted != 0) exact = false;
    std::string_view key;
    uint64_t count = 0;
    while (!budget.overdrawn() && GetLengthPrefixed(&in, &key) && GetVarint(&in, &count)) {
      if (matches(key)) receivers += count;
    }
  };

  const std::string digest = ChannelDigest(kind, channel);
  search(BucketOfDigest(digest), [&](std::string_view key) { return key == digest; });
  for (size_t length = 0; length <= std::min(channel.size(), kFiledPrefixBytesMax); ++length) {
    if (kind != SubscriptionKind::kChannel || ((prefix_lengths >> length) & 1) == 0) continue;
    const std::string_view prefix = channel.substr(0, length);
    search(BucketOfPrefix(prefix), [&](std::string_view pattern) {
      if (FiledPrefix(pattern) != prefix) return false;
      size_t steps = channel.size();
      const bool matched = GlobMatch(pattern, channel, /*ignore_case=*/false, &steps);
      budget.Spend({.work = static_cast<int64_t>(steps / 4)});
      return matched;
    });
  }
  if (!exact || budget.overdrawn()) return std::nullopt;
  return receivers;
}

void RefreshSubscribers(Context& ctx) {
  const auto delta = kiwi::Decode<SubscriberDelta>(ctx.args[1]);
  auto dropped = kiwi::Decode<std::vector<uint64_t>>(ctx.args[2]);
  if (!delta || !dropped) return ctx.reply.Error("ERR malformed subscriber counts in the log");
  keyspace::Metadata& metadata = ctx.keyspace.metadata();
  const SubscriberVersion& version = delta->version;
  const uint64_t copied = CopiedChanges(metadata, version.node, version.run);
  if (copied < delta->base || copied >= version.changes) return ctx.reply.Ok();

  if (copied == 0) dropped->push_back(version.node);  // An earlier process may have left a copy.
  for (const uint64_t node : *dropped) {
    for (const auto& [name, text] : metadata.Freeze(SubscriberItemsOf(node))) metadata.Remove(name);
  }
  for (const SubscriberDelta::Bucket& bucket : delta->buckets) {
    const std::string name = SubscriberItemsOf(version.node) + std::to_string(bucket.index);
    if (bucket.text.empty()) {
      metadata.Remove(name);
    } else {
      metadata.Set(name, std::string(bucket.text));
    }
  }
  std::vector<SubscriberVersion> copies = {version};
  for (const SubscriberVersion& copy : ReadSubscriberCopies(metadata)) {
    if (copy.node != version.node && std::ranges::count(*dropped, copy.node) == 0)
      copies.push_back(copy);
  }
  metadata.Set(kSubscribersItem, kiwi::Encode(copies));
  ctx.reply.Ok();
}

}  // namespace kiwi::commands
