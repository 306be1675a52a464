#include "keyspace/types/stream_value.h"

#include <utility>

#include "base/check.h"
#include "keyspace/memory.h"
#include "keyspace/types/type.h"

namespace kiwi::keyspace {
namespace {

constexpr size_t kPendingFreedAtOnce = 4096;

class StreamImage final : public ValueImage {
 public:
  explicit StreamImage(const Stream& stream) : stream_(stream) {}
  void Save(ValueSink& out) override { stream_.Save(out); }

 private:
  const Stream stream_;
};

StreamBody* BodyOf(const Edit& edit) { return static_cast<StreamBody*>(edit.object()->body()); }

void PutStream(Edit& edit, Stream contents) {
  edit.PutBody({.type = Type::kStream, .access = edit.access()},
               new StreamBody(edit.home(), std::move(contents)));
}

}  // namespace

size_t StreamBody::memory_bytes() const {
  return AllocationSize(sizeof(StreamBody)) + stream.memory_bytes();
}

size_t StreamBody::allocation_count() const {
  size_t count = 2 * stream.leaf_count();
  if (stream.producers() != nullptr) count += stream.producers()->record_count();
  stream.groups().ForEach([&](const Cow<StreamGroup>& group) {
    count += 4 + 2 * group->consumer_count() + group->pending().size() / 8;
  });
  return count;
}

Body* StreamBody::Clone(int home) const { return new StreamBody(home, stream.DeepCopy()); }

std::unique_ptr<ValueImage> StreamBody::Capture(Keyspace&) {
  return std::make_unique<StreamImage>(stream);
}

// --- writing ---

StreamWriter::StreamWriter(Db& db, std::string_view key, Of changes) : edit_(db, key) {
  if (changes == Of::kGroups) edit_.KeepUnwatched();
  KIWI_DCHECK(edit_.object() == nullptr || edit_.object()->type() == Type::kStream, "another type");
  if (edit_.object() == nullptr) {
    // Copy the XADD IDMP limits from the settings into the new stream, so that changing the
    // settings later does not affect this stream.
    const StreamProducers::Limits limits = {static_cast<uint64_t>(options().stream_idmp_duration),
                                            static_cast<uint64_t>(options().stream_idmp_maxsize)};
    Stream stream;
    if (limits != StreamProducers::Limits()) stream.ChangeProducers(limits);
    PutStream(edit_, std::move(stream));
  } else {
    edit_.Touch();
  }
  body_ = BodyOf(edit_);
  bytes_before_ = body_->memory_bytes();
}

StreamWriter::StreamWriter(Db& db, std::string_view key, Stream contents) : edit_(db, key) {
  PutStream(edit_, std::move(contents));
  body_ = BodyOf(edit_);
  bytes_before_ = body_->memory_bytes();
}

StreamWriter::~StreamWriter() {
  edit_.AddBytes(static_cast<int64_t>(body_->memory_bytes()) - static_cast<int64_t>(bytes_before_));
}

uint64_t StreamWriter::Trim(const StreamTrim& trim) {
  std::shared_ptr<void> garbage;
  const uint64_t removed = body_->stream.Trim(trim, &garbage);
  if (garbage != nullptr) edit_.Discard(std::move(garbage));
  return removed;
}

void StreamWriter::RemoveGroup(std::string_view name) {
  const bool large = body_->stream.FindGroup(name)->pending().size() > kPendingFreedAtOnce;
  std::shared_ptr<void> group = body_->stream.RemoveGroup(name);
  if (large) edit_.Discard(std::move(group));
}

// --- the type's row ---

namespace {

std::string_view StreamEncodingName(const Object&) { return "stream"; }

bool IsValidInlineStream(uint8_t, std::string_view) { return false; }

Body* LoadStreamValue(uint8_t encoding, int home, uint64_t, ValueSource& in) {
  Stream stream;
  if (encoding != 0 || !stream.Load(in)) return nullptr;
  return new StreamBody(home, std::move(stream));
}

void DigestStream(const Object& object, Digest& digest) {
  digest.Add("stream");
  // Digest::Add ignores order. That is safe here, because each entry includes its id, and each
  // group includes its name.
  const Stream& stream = StreamOf(object);
  std::string part;
  StringSink sink(&part);
  stream.last_id.Save(sink);
  stream.max_deleted_id.Save(sink);
  sink.AppendVarint(stream.entries_added);
  digest.Add(part);
  stream.ForEach({}, [&](const StreamEntry& entry) {
    part.clear();
    entry.id.Save(sink);
    entry.ForEach([&](std::string_view field, std::string_view value) {
      sink.AppendString(field);
      sink.AppendString(value);
    });
    digest.Add(part);
  });
  stream.groups().ForEach([&](const Cow<StreamGroup>& group) {
    part.clear();
    group->Save(sink);
    digest.Add(part);
  });
  if (const StreamProducers* const producers = stream.producers()) {
    part.clear();
    producers->Save(sink);
    digest.Add(part);
  }
}

}  // namespace

const TypeSpec kStreamType = {.name = "stream",
                              .encoding_name = StreamEncodingName,
                              .valid_inside = IsValidInlineStream,
                              .load = LoadStreamValue,
                              .digest = DigestStream};

}  // namespace kiwi::keyspace
