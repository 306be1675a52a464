#include "commands/core/large_reply.h"

#include <memory>
#include <string>
#include <utility>

#include "base/thresholds.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/string_value.h"
#include "keyspace/types/value_cursor.h"

namespace kiwi::commands {

using keyspace::HashReader;
using keyspace::Object;
using keyspace::StringCursor;
using protocol::ReplyWriter;

namespace {

// `bytes` lie at `offset` of the string.
bool Reply(Context& ctx, const Object& object, std::string_view bytes, size_t offset,
           CopyBudget& budget) {
  if (budget.Take(bytes.size()) || ctx.deferred == nullptr || !StringCursor::Can(object))
      [[likely]] {
    ctx.reply.Bulk(bytes);
    return true;
  }
  if (ctx.deferred->dropped()) return true;
  if (!ctx.deferred->Accepts()) return false;
  const auto cursor = std::make_shared<StringCursor>(ctx.keyspace, object, offset, bytes.size());
  ctx.deferred->Add(ctx.reply, bytes.size(), [cursor](ReplyWriter& reply) {
    reply.BulkHeader(cursor->size());
    cursor->AppendTo(&reply.buffer());
    reply.BulkEnd();
    return true;
  });
  return true;
}

}  // namespace

HeldString::HeldString(keyspace::Keyspace& keyspace, const Object* object, std::string_view bytes) {
  if (bytes.size() > kNotWorthCursor && StringCursor::Can(*object)) {
    cursor_ = std::make_unique<StringCursor>(keyspace, *object, 0, bytes.size());
  } else {
    copy_ = bytes;
  }
}

std::string_view HeldString::Bytes() {
  if (cursor_ != nullptr) cursor_->AppendTo(&copy_);
  cursor_.reset();
  return copy_;
}

bool ReplyString(Context& ctx, const Object& object, CopyBudget& budget) {
  keyspace::StringScratch scratch;
  return Reply(ctx, object, StringBytes(object, scratch), 0, budget);
}

bool ReplySubstring(Context& ctx, const Object& object, size_t offset, size_t size,
                    CopyBudget& budget) {
  keyspace::StringScratch scratch;
  return Reply(ctx, object, StringBytes(object, scratch).substr(offset, size), offset, budget);
}

bool ReplyField(Context& ctx, const Object& hash, std::string_view field, CopyBudget& budget) {
  const auto value = keyspace::LiveHash(ctx.db, hash).Get(field);
  if (!value) {
    ctx.reply.Null();
    return true;
  }
  if (!budget.Take(value->size()) && ctx.deferred != nullptr) [[unlikely]] {
    if (ctx.deferred->dropped()) return true;
    if (std::shared_ptr<keyspace::FieldNode> node = keyspace::HoldField(hash, field)) {
      if (!ctx.deferred->Accepts()) return false;
      ctx.deferred->Add(ctx.reply, value->size(), [node = std::move(node)](ReplyWriter& reply) {
        reply.Bulk(node->value());
        return true;
      });
      return true;
    }
  }
  ctx.reply.Bulk(*value);
  return true;
}

bool IsLargeHash(const Context& ctx, const Object& hash) {
  return ctx.deferred != nullptr &&
         (hash.memory_bytes() > kMaxBytesAtOnce || HashReader(hash).size() > kMaxStepsAtOnce);
}

}  // namespace kiwi::commands
