// Loads a checkpoint into an empty keyspace, using several threads. The pages are loaded first, and
// each becomes one hash table leaf. The values that are stored outside pages follow.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/impl.h"
#include "keyspace/value_stream.h"

namespace kiwi::keyspace {

// Identifies a key whose value is malformed even though the checkpoint block that holds it is
// intact.
struct UnloadableKey {
  uint64_t database = 0;
  std::string key;
  Type type = Type::kString;

  std::string ToString() const;
};

class CheckpointLoader {
 public:
  // Both arguments must outlive the loader.
  CheckpointLoader(Keyspace* keyspace, const CheckpointFile* file)
      : keyspace_(*keyspace), impl_(keyspace->impl()), file_(*file) {}

  // Makes the loader skip unloadable keys and append them to `*dropped`, instead of failing at the
  // first one. Loading is then single-threaded.
  void DropUnloadable(std::vector<UnloadableKey>* dropped) { dropped_ = dropped; }

  // Spills values as the tier requires. After an error, the keyspace is partly filled and may only
  // be destroyed.
  Status Load(int threads);
  // Lets the caller inspect all keys with little memory. Loads one small part at a time, and calls
  // `visit` while the keyspace holds only that part. Scripts are loaded first, and stay loaded.
  Status LoadInParts(FunctionRef<Status()> visit);

 private:
  void Adopt();
  void EmptyDatabases();
  Status LoadKeys(const CheckpointFile::Run& run);
  // Loads a run of blocks that holds something other than keys: the recent changes, scripts, an
  // upload or metadata items (metadata.h).
  Status LoadOther(const CheckpointFile::Run& run);
  Status LoadCells(const CheckpointFile::Run& run);
  Status LoadChanges(const CheckpointFile::Run& run);
  Status LoadScripts(const CheckpointFile::Run& run);
  Status LoadPages(const CheckpointFile::Run& run);
  Status LoadPage(std::string_view* in);
  Status LoadUpload(const CheckpointFile::Run& run);
  Status LoadValues(const CheckpointFile::Run& run);
  // Calls `load` repeatedly until the run's bytes are used up. Each call consumes one value.
  Status ReadValues(const CheckpointFile::Run& run, FunctionRef<Status(ValueSource&)> load) const;
  Status LoadValue(ValueSource& in);
  // LoadInside loads an object with an inline value, and LoadBeside one with a Body. Both return
  // null if the value is malformed.
  static Object* LoadInside(const ObjectHead& head, uint64_t size, ValueSource& in);
  Object* LoadBeside(ObjectHead head, std::optional<uint64_t> size, ValueSource& in) const;
  // Returns null if the value is malformed. `size` is nullopt if the value extends to the end of
  // its run of blocks. If DropUnloadable has been called, a malformed value is skipped in `in`, so
  // that loading can continue.
  Body* LoadBody(const ObjectHead& head, std::optional<uint64_t> size, ValueSource& in) const;
  Status OnUnloadable(uint64_t database, const ObjectHead& head);
  // Adds the number of keys in each database to `*keys`.
  void CountKeys(std::vector<uint64_t>* keys) const;
  Status CheckCounts(std::vector<uint64_t> keys) const;

  Keyspace& keyspace_;
  Keyspace::Impl& impl_;
  const CheckpointFile& file_;
  std::vector<UnloadableKey>* dropped_ = nullptr;
};

}  // namespace kiwi::keyspace
