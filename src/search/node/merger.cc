#include "search/node/merger.h"

#include <algorithm>
#include <chrono>
#include <functional>
#include <utility>

#include "base/clock.h"
#include "base/crash_note.h"
#include "base/memory_account.h"
#include "search/index/graphs.h"
#include "search/index/stop_check.h"
#include "search/node/background.h"

namespace kiwi::search {
namespace {

constexpr size_t kMergeBytesMax = size_t{256} << 20;
// Each segment costs a KNN query one graph search, so an idle index gets larger segments.
constexpr size_t kIdleMergeBytesMax = size_t{1} << 30;
// A merge of this size competes with clients for memory, or else the segments would pile up.
constexpr size_t kSmallMergeBytes = size_t{8} << 20;
// Smaller segments count as this size, so that a few of them are enough for a merge.
constexpr size_t kSegmentBytesMin = size_t{16} << 10;
constexpr std::chrono::nanoseconds kIdleTime = std::chrono::seconds(1);

size_t MergeWeight(const Part& part) {
  const size_t bytes = part.segment->memory_bytes() / part.segment->size() * part.live();
  return std::max(bytes, kSegmentBytesMin);
}

// Reserves for work that can wait, if that takes at most `percent` of the available memory.
bool TryReserveShare(uint64_t bytes, uint64_t percent, memory::Reservation* room) {
  return bytes <= memory::Account::OfProcess().Available() / 100 * percent &&
         room->TryResize(bytes);
}

bool IsIdle(const Index& index) {
  return SystemClock().MonotonicNs() - index.published_ns() >= kIdleTime.count();
}

size_t MissingGraphBytes(const Index& index, const Part& part) {
  return part.graphs != nullptr ? 0 : Graphs::EstimateBytes(*index.schema(), *part.segment);
}

// Returns the parts that should be merged now, or none. They take at most `bytes_max` together. An
// `idle` index is merged further than one that is being written, for which it would not pay.
//
// A part is merged with all smaller ones once they outweigh it four times. So a document is copied
// a logarithmic number of times, and the number of parts is logarithmic too.
View ChooseMerge(View parts, size_t bytes_max, bool idle) {
  std::ranges::sort(parts, std::greater<>(), MergeWeight);
  const auto wasteful = std::ranges::find_if(parts, [&](const Part& part) {
    return part.dead_count * 5 >= part.segment->size() && MergeWeight(part) <= bytes_max &&
           (idle || part.segment->memory_bytes() > kSegmentBytesMin);
  });
  size_t smaller = 0;
  for (const Part& part : parts) smaller += MergeWeight(part);
  for (auto first = parts.begin(); first != parts.end(); ++first) {
    const size_t weight = MergeWeight(*first);
    smaller -= weight;
    // A merge discards the part's graphs, which cost far more than the copy.
    const size_t smaller_min = !idle ? weight * 4 : weight / (first->graphs != nullptr ? 4 : 8);
    if (weight > bytes_max / 2 || smaller < smaller_min) continue;
    auto last = first;
    for (size_t sum = 0; last != parts.end() && (sum += MergeWeight(*last)) <= bytes_max;) ++last;
    return {first, last};
  }
  return wasteful == parts.end() ? View() : View{*wasteful};
}

}  // namespace

Merger::Merger(const keyspace::Keyspace* keyspace, Catalog* catalog, runtime::Runtime* runtime)
    : keyspace_(*keyspace),
      catalog_(*catalog),
      thread_("kiwi-merger", runtime, runtime::Phase::kBeforeDrain) {}

void Merger::Wake() {
  changed_ = true;
  WakeForRound(thread_, [this] { return Round(); });
}

runtime::Duration Merger::Round() {
  const std::shared_ptr<const Indexes> indexes = catalog_.enabled();
  if (indexes->empty()) return runtime::Service::kNever;
  changed_ = false;
  bool worked = false;
  for (const std::shared_ptr<Index>& index : *indexes) worked |= Merge(*index, kIdleMergeBytesMax);
  if (worked || std::ranges::any_of(*indexes, [this](const auto& i) { return BuildGraphs(*i); }))
    return std::chrono::nanoseconds(0);
  // The remaining work waits for an index to become idle, or for memory.
  const bool pending =
      std::ranges::any_of(*indexes, [this](const auto& i) { return CountPending(*i) != 0; });
  return pending ? kIdleTime / 2 : runtime::Service::kNever;
}

// A merge takes memory that maxmemory does not count, so that limit bounds its size too.
size_t Merger::MergeBytesMax(bool idle) const {
  const auto limit = static_cast<size_t>(keyspace_.Get(&keyspace::KeyspaceOptions::maxmemory));
  const size_t bytes_max = idle ? kIdleMergeBytesMax : kMergeBytesMax;
  return limit == 0 ? bytes_max : std::clamp(limit / 8, kSmallMergeBytes, bytes_max);
}

size_t Merger::CountPending(const Index& index) const {
  const std::shared_ptr<const View> view = index.view();
  const auto lacks_graph = [&](const Part& part) { return MissingGraphBytes(index, part) != 0; };
  return static_cast<size_t>(std::ranges::count_if(*view, lacks_graph)) +
         (ChooseMerge(*view, MergeBytesMax(/*idle=*/true), /*idle=*/true).empty() ? 0 : 1);
}

bool Merger::Merge(Index& index, size_t bytes_max) {
  const uint64_t epoch = index.epoch();
  View parts = *index.view();
  std::erase_if(parts, [this](const Part& part) {
    return std::ranges::find(merging_, part.segment.get()) != merging_.end();
  });
  const bool idle = IsIdle(index);
  memory::Reservation room(memory::Use::kIndexer);
  View sources;
  size_t bytes = 0;
  bool refused = false;
  for (bytes_max = std::min(bytes_max, MergeBytesMax(idle));; bytes_max = bytes / 2) {
    sources = ChooseMerge(parts, bytes_max, idle);
    bytes = 0;
    size_t needed = 0;
    for (const Part& part : sources) {
      bytes += MergeWeight(part);
      // The weight is too low if the live documents are the large ones.
      needed += MergeWeight(part) + part.segment->memory_bytes();
    }
    if (bytes <= kSmallMergeBytes ? room.TryResize(needed) : TryReserveShare(needed, 75, &room))
      break;
    refused = true;
  }
  parts.clear();
  if (sources.empty() && !refused && index.settling() && merging_.empty() && index.state().built) {
    index.NoteSettled();
    catalog_.ChargeMemory();
  }
  if (sources.empty()) return false;

  std::vector<SegmentView> views;
  for (const Part& part : sources) {
    views.push_back(part.view());
    merging_.push_back(part.segment.get());
  }
  const CrashNote note(catalog_.crash_path(), index.name());
  StopCheck stop([&] {
    if (bytes > kSmallMergeBytes) MergeMeanwhile(bytes / 8);
    return thread_.stopping() || index.epoch() != epoch;
  });
  Result<std::shared_ptr<const Segment>> merged = Segment::Merge(*index.schema(), views, stop);
  merging_.resize(merging_.size() - sources.size());
  if (!merged.ok()) return true;
  index.Replace(epoch, sources, std::move(*merged));
  catalog_.ChargeMemory();
  ++merges_;
  return true;
}

bool Merger::BuildGraphs(Index& index) {
  std::shared_ptr<const Segment> segment;
  memory::Reservation room(memory::Use::kIndexer);
  const auto is_it = [&](const Part& part) { return part.segment == segment; };
  for (const std::shared_ptr<const View> view = index.view(); const Part& part : *view) {
    const size_t bytes = MissingGraphBytes(index, part);
    // The memory is both allocated and reserved for minutes, so the account counts it twice.
    if (bytes == 0 || !TryReserveShare(bytes, 40, &room)) continue;
    segment = part.segment;
    break;
  }
  if (segment == nullptr) return false;

  const CrashNote note(catalog_.crash_path(), index.name());
  bool was_idle = IsIdle(index);
  StopCheck stop([&] {
    if (const bool idle = IsIdle(index); std::exchange(was_idle, idle) != idle) changed_ = true;
    // This may merge the segment itself, whose graph is then of no use.
    MergeMeanwhile(kIdleMergeBytesMax);
    return thread_.stopping() || std::ranges::none_of(*index.view(), is_it);
  });
  Result<std::shared_ptr<const Graphs>> graphs = Graphs::Build(*index.schema(), *segment, stop);
  if (!graphs.ok()) return stop.stopped();
  index.Attach(*segment, *graphs);
  return true;
}

void Merger::MergeMeanwhile(size_t bytes_max) {
  if (!changed_.exchange(false)) return;
  for (const auto indexes = catalog_.enabled(); const std::shared_ptr<Index>& index : *indexes) {
    if (Merge(*index, bytes_max)) changed_ = true;
  }
}

}  // namespace kiwi::search
