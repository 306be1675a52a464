// The stream type: stores a Stream as a key's value. Objects passed to this API must be of
// Type::kStream. Changes require the key's stripe lock in exclusive mode.
#pragma once

#include <cstdint>
#include <memory>
#include <string_view>
#include <utility>

#include "keyspace/body.h"
#include "keyspace/edit.h"
#include "keyspace/keyspace.h"
#include "keyspace/types/stream.h"

namespace kiwi::keyspace {

class StreamBody final : public Body {
 public:
  StreamBody(int home, Stream contents) : Body(home), stream(std::move(contents)) {}

  Stream stream;

  size_t memory_bytes() const override;
  size_t size() const override { return stream.size(); }
  size_t allocation_count() const override;
  Body* Clone(int home) const override;
  void Defrag(Mover& mover) override { stream.Defrag(mover); }
  void Save(ValueSink& out) const override { stream.Save(out); }
  std::unique_ptr<ValueImage> Capture(Keyspace& keyspace) override;
};

inline const Stream& StreamOf(const Object& object) {
  return static_cast<const StreamBody*>(object.body())->stream;
}

// Opens a key's stream for changes, and creates an empty one if necessary. While the writer exists,
// the key must not be changed in any other way.
class StreamWriter {
 public:
  // Says which part of the stream the writer changes. With kGroups, only consumer groups change,
  // and WATCH ignores the change, as in Redis.
  enum class Of : uint8_t { kEntries, kGroups };

  StreamWriter(Db& db, std::string_view key, Of changes = Of::kEntries);
  // Replaces the key's current value, of any type, with `contents`.
  StreamWriter(Db& db, std::string_view key, Stream contents);
  ~StreamWriter();
  StreamWriter(const StreamWriter&) = delete;
  StreamWriter& operator=(const StreamWriter&) = delete;

  Stream& operator*() const { return body_->stream; }
  Stream* operator->() const { return &body_->stream; }
  const KeyspaceOptions& options() const { return edit_.options(); }
  // Removes the oldest entries and returns their number (see Stream::Trim).
  uint64_t Trim(const StreamTrim& trim);
  void RemoveGroup(std::string_view name);

 private:
  Edit edit_;
  StreamBody* body_;
  size_t bytes_before_;
};

}  // namespace kiwi::keyspace
