#include "search/node/cursors.h"

#include <functional>
#include <string_view>
#include <utility>

#include "base/clock.h"
#include "base/random.h"

namespace kiwi::search {
namespace {

constexpr size_t kCursorsMax = 1024;
constexpr size_t kCursorBytesMax = size_t{512} << 20;  // For all cursors of a node.
constexpr size_t kPageBytesMax = size_t{8} << 20;      // A page has at least one row.

}  // namespace

Cursors::Cursors(peers::PeerCalls* peers, runtime::Runtime* runtime)
    : peers_(*peers), runtime_(*runtime) {
  peers_.Serve(
      kReadCursor, [this](const CursorRequest& request) { return ReadHere(request); },
      peers_.service());
}

Table Cursors::TakePage(Cursor* cursor) const {
  const std::string_view unread = std::string_view(cursor->table.rows).substr(cursor->offset);
  Table page{.total = cursor->table.total};
  std::string_view rest = unread;
  for (Value row; page.count < cursor->options.count &&
                  unread.size() - rest.size() < kPageBytesMax && row.Decode(&rest);)
    ++page.count;
  page.rows = unread.substr(0, unread.size() - rest.size());
  cursor->offset += page.rows.size();
  cursor->table.count -= page.count;
  cursor->used_ns = runtime_.NowNs();
  return page;
}

Result<CursorPage> Cursors::Open(Table table, CallId call, std::string owner,
                                 const CursorOptions& options, uint32_t shard) {
  Cursor cursor{call, std::move(owner), options, std::move(table)};
  CursorPage page{.conclusive = true, .table = TakePage(&cursor)};
  if (cursor.table.count == 0) return page;
  cursor.table.rows.shrink_to_fit();
  // JavaScript holds 53 bits exactly. With 40 random ones, no two nodes draw the same id.
  page.id = (EntropySeed() >> 24 | uint64_t{1} << 40) * kShardModulus + shard % kShardModulus;
  size_t bytes = cursor.table.rows.size();
  MutexLock lock(mu_);
  std::erase_if(cursors_, [&](const auto& other) { return other.second.call == call; });
  for (const auto& [id, other] : cursors_) bytes += other.table.rows.size();
  if (cursors_.size() >= kCursorsMax || bytes > kCursorBytesMax) {
    return Status(StatusCode::kNoSpace,
                  "ERR this node holds 1024 cursors, or 512 MB of them; read them to their end, or "
                  "delete them with FT.CURSOR DEL");
  }
  cursors_.insert_or_assign(page.id, std::move(cursor));
  return page;
}

CursorPage Cursors::ReadHere(const CursorRequest& request) {
  MutexLock lock(mu_);
  const auto found = cursors_.find(request.id);
  if (found == cursors_.end() || found->second.owner != request.owner) return {};
  Cursor& cursor = found->second;
  if (request.count != 0) cursor.options.count = request.count;
  CursorPage page{
      .conclusive = true, .id = request.id, .table = request.deletes ? Table() : TakePage(&cursor)};
  if (!request.deletes && cursor.table.count != 0) return page;
  page.id = 0;
  cursors_.erase(found);
  return page;
}

CursorPage Cursors::Read(const CursorRequest& request) {
  if (CursorPage page = ReadHere(request); page.conclusive) return page;
  peers::Round<CursorPage> round = peers_.CallAll(kReadCursor, request);
  if (!round.ended.Wait(runtime_.Never(runtime_.stopping())).ok()) return {};
  for (auto& [node, page] : round.outcome->replies) {
    if (page.conclusive) return std::move(page);
  }
  return {};
}

void Cursors::DropIdle() {
  const int64_t now_ns = runtime_.NowNs();
  MutexLock lock(mu_);
  std::erase_if(cursors_, [now_ns](const auto& entry) {
    return (now_ns - entry.second.used_ns) / kNsPerMs > entry.second.options.idle_ms;
  });
}

}  // namespace kiwi::search
