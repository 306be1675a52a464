// Brings a checkpoint into an empty keyspace, on several threads: first the pages, which become leaves
// as they are, then the values that lie beside their objects.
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
#include "keyspace/page.h"
#include "keyspace/value_stream.h"

namespace kiwi::keyspace {

// Names a key whose value is malformed, although its block is intact.
struct UnloadableKey {
  uint64_t database = 0;
  std::string key;
  Type type = Type::kString;

  std::string ToString() const;
};

class CheckpointLoader {
 public:
  // Both outlive it.
  CheckpointLoader(Keyspace* keyspace, const CheckpointFile* file)
      : keyspace_(*keyspace), impl_(keyspace->impl()), file_(*file) {}

  // Makes loading leave out unloadable keys and append them to `*dropped`, instead of failing at the
  // first. Loading then uses one thread.
  void DropUnloadable(std::vector<UnloadableKey>* dropped) { dropped_ = dropped; }

  // An error leaves the keyspace half full: it may only be destroyed.
  Status Load(int threads);
  // Brings in a small part at a time, and calls `visit` with the keyspace that holds it alone; scripts come
  // first and stay. For those who want to see all keys, but need not have them in memory.
  Status LoadInParts(FunctionRef<Status()> visit);

 private:
  Status Adopt();
  void EmptyDatabases();
  // Loads a run that holds no keys.
  Status LoadOther(const CheckpointFile::Run& run);
  Status LoadCells(const CheckpointFile::Run& run);
  Status LoadScripts(const CheckpointFile::Run& run);
  Status LoadPages(const CheckpointFile::Run& run);
  Status LoadPage(std::string_view* in);
  Status LoadUpload(const CheckpointFile::Run& run);
  Status LoadValues(const CheckpointFile::Run& run);
  // Calls `load` for one value after the other.
  Status ReadValues(const CheckpointFile::Run& run, FunctionRef<Status(ValueSource&)> load) const;
  Status LoadValue(ValueSource& in);
  // These two return null if the value is malformed.
  static Object* LoadInside(const ObjectHead& head, uint64_t size, ValueSource& in);
  Object* LoadBeside(ObjectHead head, std::optional<uint64_t> size, ValueSource& in) const;
  // Returns null if the value is malformed. `size` is missing if the value ends its run. While keys are
  // dropped, `in` then stands behind the value in any case.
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
