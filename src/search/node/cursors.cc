#include "search/node/cursors.h"

#include <algorithm>
#include <functional>
#include <string_view>
#include <utility>

#include "base/clock.h"
#include "base/log.h"
#include "base/random.h"

namespace kiwi::search {
namespace {

constexpr size_t kCursorsMax = 1024;
constexpr int64_t kContendedIdleMs = 10'000;
constexpr size_t kPageBytesMax = size_t{8} << 20;  // A page has at least one row.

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
  // Leave room for the reply, which is larger than the rows, and for other readers.
  const size_t bytes_max =
      std::min<size_t>(kPageBytesMax, memory::Account::OfProcess().Available() / 16);
  for (Value row; page.count < cursor->options.count && unread.size() - rest.size() <= bytes_max &&
                  row.Decode(&rest);)
    ++page.count;
  page.rows = unread.substr(0, unread.size() - rest.size());
  cursor->offset += page.rows.size();
  cursor->table.count -= page.count;
  cursor->used_ns = runtime_.NowNs();
  return page;
}

Result<CursorPage> Cursors::Open(Table table, CallId call, std::string owner, uint64_t scope,
                                 const CursorOptions& options, uint32_t shard) {
  Cursor cursor{call, std::move(owner), scope, options, std::move(table)};
  CursorPage page{.conclusive = true, .table = TakePage(&cursor)};
  if (cursor.table.count == 0) return page;
  cursor.table.rows.shrink_to_fit();
  // JavaScript holds 53 bits exactly. With 40 random ones, no two nodes draw the same id.
  page.id = (EntropySeed() >> 24 | uint64_t{1} << 40) * kShardModulus + shard % kShardModulus;
  MutexLock lock(mu_);
  DropIf([call](const Cursor& other) { return other.call == call; });
  if (cursors_.size() >= kCursorsMax) {
    return Status(StatusCode::kNoSpace,
                  "ERR this node holds 1024 cursors; read them to their end, or delete them with "
                  "FT.CURSOR DEL");
  }
  if (!memory_.TryGrow(cursor.table.rows.size())) return QueryLacksMemory();
  cursors_.insert_or_assign(page.id, std::move(cursor));
  return page;
}

CursorPage Cursors::ReadHere(const CursorRequest& request) {
  MutexLock lock(mu_);
  const auto found = cursors_.find(request.id);
  if (found == cursors_.end() || found->second.owner != request.owner) return {};
  Cursor& cursor = found->second;
  if (request.scope != 0 && request.scope != cursor.scope) return {};
  if (request.count != 0) cursor.options.count = request.count;
  CursorPage page{
      .conclusive = true, .id = request.id, .table = request.deletes ? Table() : TakePage(&cursor)};
  if (!request.deletes && cursor.table.count != 0) return page;
  page.id = 0;
  memory_.Resize(memory_.bytes() - cursor.table.rows.size());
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

void Cursors::DropIf(FunctionRef<bool(const Cursor&)> drops) {
  size_t bytes = 0;
  std::erase_if(cursors_, [drops](const auto& entry) { return drops(entry.second); });
  for (const auto& [id, cursor] : cursors_) bytes += cursor.table.rows.size();
  memory_.Resize(bytes);
}

void Cursors::DropIdle() {
  const auto idle_ms = [now_ns = runtime_.NowNs()](const Cursor& cursor) {
    return (now_ns - cursor.used_ns) / kNsPerMs;
  };
  MutexLock lock(mu_);
  DropIf([&](const Cursor& cursor) { return idle_ms(cursor) > cursor.options.idle_ms; });

  memory::Account& account = memory::Account::OfProcess();
  const size_t before = cursors_.size();
  if (before == 0 || !account.IsContended() || memory_.bytes() < account.Capacity() / 4) return;
  DropIf([&](const Cursor& cursor) { return idle_ms(cursor) > kContendedIdleMs; });
  if (const size_t dropped = before - cursors_.size(); dropped != 0)
    KIWI_LOG(kWarn, "dropped idle search cursors because memory is short count={}", dropped);
}

}  // namespace kiwi::search
