#include "keyspace/checkpoint_loader.h"

#include <algorithm>
#include <cstring>
#include <utility>
#include <vector>

#include "base/coding.h"
#include "base/hash.h"
#include "base/split_args.h"
#include "base/thread.h"
#include "keyspace/tier/spiller.h"
#include "keyspace/types/type.h"

namespace kiwi::keyspace {
namespace {

Status Corrupt(std::string why) {
  return {StatusCode::kCorruption, "checkpoint: " + std::move(why)};
}

// Loads the runs on up to `threads` threads. Neighbouring runs hold keys of the same stripe, so
// runs that are loaded at the same time come from distant parts of the file. Otherwise the threads
// would all wait for one stripe lock.
Status LoadRuns(size_t threads, const std::vector<const CheckpointFile::Run*>& runs,
                FunctionRef<Status(const CheckpointFile::Run&)> load) {
  const size_t part_size = (runs.size() + threads - 1) / threads;
  return RunInParallel("kiwi-load", threads, part_size * threads, [&](size_t task) {
    const size_t i = task % threads * part_size + task / threads;
    return i < runs.size() ? load(*runs[i]) : Status();
  });
}

bool HoldsKeys(const CheckpointFile::Run& run) {
  return run.kind == BlockKind::kPages || run.kind == BlockKind::kValues ||
         run.kind == BlockKind::kLargeValue;
}

void FreeLeaf(Leaf* leaf) {
  for (size_t i = 0; i < leaf->count(); ++i) Object::Free(leaf->at(i));
  Leaf::Free(leaf);
}

}  // namespace

std::string UnloadableKey::ToString() const {
  return "db=" + std::to_string(database) + " type=" + std::string(RowOf(type).name) +
         " key=" + QuoteArg(key);
}

Status CheckpointLoader::Load(int threads) {
  const auto parts = static_cast<size_t>(dropped_ != nullptr ? 1 : std::max(threads, 1));
  Adopt();
  KIWI_ASSIGN_OR_RETURN(const std::vector<CheckpointFile::Run> runs, file_.Runs());
  std::vector<const CheckpointFile::Run*> pages;
  std::vector<const CheckpointFile::Run*> values;
  for (const CheckpointFile::Run& run : runs) {
    if (HoldsKeys(run)) {
      (run.kind == BlockKind::kPages ? pages : values).push_back(&run);
    } else {
      KIWI_RETURN_IF_ERROR(LoadOther(run));
    }
  }
  const auto load = [this](const CheckpointFile::Run& run) {
    KIWI_RETURN_IF_ERROR(LoadKeys(run));
    return keyspace_.spiller().Relieve();
  };
  KIWI_RETURN_IF_ERROR(LoadRuns(parts, pages, load));
  KIWI_RETURN_IF_ERROR(LoadRuns(parts, values, load));
  std::vector<uint64_t> keys;
  CountKeys(&keys);
  return CheckCounts(std::move(keys));
}

Status CheckpointLoader::LoadKeys(const CheckpointFile::Run& run) {
  return run.kind == BlockKind::kPages ? LoadPages(run) : LoadValues(run);
}

Status CheckpointLoader::LoadOther(const CheckpointFile::Run& run) {
  if (run.kind == BlockKind::kCells) return LoadCells(run);
  if (run.kind == BlockKind::kChanges) return LoadChanges(run);
  if (run.kind == BlockKind::kScripts) return LoadScripts(run);
  if (run.kind == BlockKind::kUpload) return LoadUpload(run);
  KIWI_ASSIGN_OR_RETURN(const std::string metadata, file_.ReadAll(run));
  return impl_.metadata.Load(metadata).WithContext("checkpoint");
}

// Applies the checkpoint's seed, settings and other metadata.
void CheckpointLoader::Adopt() {
  const StoredMeta& meta = file_.meta();
  impl_.StoreHashSeed(meta.options.hash_seed);
  impl_.StoreSettings(meta.options);
  impl_.checksum.Load(meta.checksum);
  EmptyDatabases();  // Existing DbStripes would still hash with the old seed.
  for (size_t i = 0; i < meta.databases.size(); ++i) {
    impl_.swapped_at[i] = meta.databases[i].swapped_at;
  }
}

void CheckpointLoader::EmptyDatabases() {
  const StoredMeta& meta = file_.meta();
  std::vector<std::shared_ptr<Database>> dropped;
  {
    MutexLock lock(impl_.layout_mu);
    dropped.swap(impl_.databases);
  }
  impl_.MakeDatabases(std::max(meta.databases.size(), static_cast<size_t>(meta.options.databases)));
}

Status CheckpointLoader::LoadInParts(FunctionRef<Status()> visit) {
  Adopt();
  KIWI_ASSIGN_OR_RETURN(const std::vector<CheckpointFile::Run> runs, file_.Runs());
  for (const CheckpointFile::Run& run : runs) {
    if (!HoldsKeys(run)) KIWI_RETURN_IF_ERROR(LoadOther(run));
  }
  KIWI_RETURN_IF_ERROR(visit());
  std::vector<uint64_t> keys;
  for (const CheckpointFile::Run& run : runs) {
    if (!HoldsKeys(run)) continue;
    KIWI_RETURN_IF_ERROR(LoadKeys(run));
    CountKeys(&keys);
    KIWI_RETURN_IF_ERROR(visit());
    EmptyDatabases();
  }
  return CheckCounts(std::move(keys));
}

// --- pages ---

Status CheckpointLoader::LoadCells(const CheckpointFile::Run& run) {
  KIWI_ASSIGN_OR_RETURN(const std::string cells, file_.ReadAll(run));
  impl_.cells = std::make_unique<ModifiedCells>();
  for (int db = 0; const StoredMeta::StoredDatabase& stored : file_.meta().databases)
    impl_.cells->flushed_at(db++) = stored.flushed_at;
  return impl_.cells->Decode(cells) ? Status() : Corrupt("malformed cells");
}

Status CheckpointLoader::LoadChanges(const CheckpointFile::Run& run) {
  KIWI_ASSIGN_OR_RETURN(const std::string changes, file_.ReadAll(run));
  return impl_.recent_changes.Decode(changes) ? Status() : Corrupt("malformed recent changes");
}

Status CheckpointLoader::LoadScripts(const CheckpointFile::Run& run) {
  KIWI_ASSIGN_OR_RETURN(const std::string scripts, file_.ReadAll(run));
  ScriptStore::State state;
  KIWI_RETURN_IF_ERROR(ScriptStore::Decode(scripts, &state));
  impl_.scripts.TakeState(std::move(state));
  return {};
}

Status CheckpointLoader::LoadPages(const CheckpointFile::Run& run) {
  KIWI_ASSIGN_OR_RETURN(const std::string pages, file_.ReadAll(run));
  for (std::string_view in = pages; !in.empty();) KIWI_RETURN_IF_ERROR(LoadPage(&in));
  return {};
}

Status CheckpointLoader::LoadPage(std::string_view* in) {
  PageHead page;
  Leaf* leaf = nullptr;
  const auto begin = [&](const PageHead& head) -> Status {
    if (head.database >= impl_.databases.size()) return Corrupt("a page of an unknown database");
    page = head;
    leaf = Leaf::New(head.depth, head.count);
    return {};
  };
  const auto add = [&](const ObjectHead& head, std::string_view value) -> Status {
    const uint64_t hash = Hash64(head.key, impl_.options.hash_seed);
    const bool mine = page.depth == 0 || ((hash ^ page.first_hash) >> (64 - page.depth)) == 0;
    if (!mine || leaf->Find(hash, head.key) != Leaf::kNotFound) {
      return Corrupt("a page holds a key that is not its own");
    }
    Object* object = Object::New(head.shape, head.key, value.size());
    std::memcpy(object->mutable_value(), value.data(), value.size());
    leaf->Add(hash, object);
    return {};
  };
  const auto malformed = [&](const ObjectHead& head) { return OnUnloadable(page.database, head); };
  Status status = TakePage(in, begin, add, malformed);
  if (leaf == nullptr) return status;
  if (status.ok()) {
    const StripeLock lock(keyspace_, StripeSet::OfSlot(page.slot), LockMode::kExclusive);
    DbStripe& stripe =
        impl_.MakeStripe(impl_.database(static_cast<int>(page.database)), StripeOf(page.slot));
    if (!stripe.Install(page.slot, page.first_hash, leaf)) status = Corrupt("two pages overlap");
  }
  if (!status.ok()) FreeLeaf(leaf);
  return status;
}

// --- values outside pages ---

Status CheckpointLoader::LoadUpload(const CheckpointFile::Run& run) {
  return ReadValues(run, [&](ValueSource& in) {
    return impl_.uploads.Load(in) ? Status() : Corrupt("a malformed upload");
  });
}

Status CheckpointLoader::LoadValues(const CheckpointFile::Run& run) {
  return ReadValues(run, [&](ValueSource& in) { return LoadValue(in); });
}

Status CheckpointLoader::ReadValues(const CheckpointFile::Run& run,
                                    FunctionRef<Status(ValueSource&)> load) const {
  size_t next = 0;
  Status unreadable;
  ValueSource in([&](std::string* contents) {
    if (next == run.blocks.size()) return false;
    unreadable = file_.ReadContents(run.blocks[next++], contents);
    return unreadable.ok();
  });
  Status status;
  while (status.ok() && !in.AtEnd()) status = load(in);
  return unreadable.ok() ? status : unreadable;
}

Status CheckpointLoader::LoadValue(ValueSource& in) {
  std::string_view bytes;
  if (!in.GetString(&bytes)) return Corrupt("a value without a key");
  const std::string held(bytes);
  std::string_view rest = held;
  uint64_t database = 0;
  ObjectHead head;
  std::optional<uint64_t> size;
  if (!GetVarint(&rest, &database) || database >= impl_.databases.size() ||
      !TakeObjectHead(&rest, &head) || (!rest.empty() && !GetVarint(&rest, &size.emplace())) ||
      (!rest.empty() && rest != kValueInside)) {
    return Corrupt("a value of a malformed key");
  }
  const uint16_t slot = KeySlot(head.key);
  const int home = StripeOf(slot);
  Object* const object =
      size && rest == kValueInside ? LoadInside(head, *size, in) : LoadBeside(head, size, in);
  if (object == nullptr) return OnUnloadable(database, head);
  const StripeLock lock(keyspace_, StripeSet::OfSlot(slot), LockMode::kExclusive);
  DbStripe& stripe = impl_.MakeStripe(impl_.database(static_cast<int>(database)), home);
  const uint64_t hash = stripe.Hash(head.key);
  if (stripe.table(slot).Find(hash, head.key) != nullptr) {
    impl_.FreeObject(object);
    return Corrupt("a key occurs twice");
  }
  stripe.Insert(slot, hash, object);
  return {};
}

Object* CheckpointLoader::LoadInside(const ObjectHead& head, uint64_t size, ValueSource& in) {
  std::string_view value;
  if (size > UINT32_MAX || !in.Get(static_cast<size_t>(size), &value) ||
      !RowOf(head.shape.type).valid_inside(head.shape.encoding, value)) {
    return nullptr;
  }
  Object* const object = Object::New(head.shape, head.key, value.size());
  value.copy(object->mutable_value(), value.size());
  return object;
}

Object* CheckpointLoader::LoadBeside(ObjectHead head, std::optional<uint64_t> size,
                                     ValueSource& in) const {
  Body* const body = LoadBody(head, size, in);
  if (body == nullptr) return nullptr;
  head.shape.has_body = true;
  Object* const object = Object::New(head.shape, head.key, sizeof(body));
  object->set_body(body);
  return object;
}

Body* CheckpointLoader::LoadBody(const ObjectHead& head, std::optional<uint64_t> size,
                                 ValueSource& in) const {
  const auto load = [&](ValueSource& from) {
    return RowOf(head.shape.type)
        .load(head.shape.encoding, StripeOf(KeySlot(head.key)), impl_.options.hash_seed, from);
  };
  if (dropped_ == nullptr) return load(in);
  std::string_view bytes;
  if (!size) {
    Body* const body = load(in);
    while (body == nullptr && !in.AtEnd()) in.Get(1, &bytes);
    return body;
  }
  if (!in.Get(static_cast<size_t>(*size), &bytes)) return nullptr;
  ValueSource alone([&bytes](std::string* next) {
    next->assign(std::exchange(bytes, {}));
    return !next->empty();
  });
  std::unique_ptr<Body> body(load(alone));
  return alone.AtEnd() ? body.release() : nullptr;
}

Status CheckpointLoader::OnUnloadable(uint64_t database, const ObjectHead& head) {
  UnloadableKey key{.database = database, .key = std::string(head.key), .type = head.shape.type};
  if (dropped_ == nullptr) {
    return Corrupt("a malformed value, " + key.ToString() +
                   "; docs/guides/recover.md#salvage shows how to drop the key");
  }
  dropped_->push_back(std::move(key));
  return {};
}

void CheckpointLoader::CountKeys(std::vector<uint64_t>* keys) const {
  keys->resize(impl_.databases.size());
  for (size_t i = 0; i < keys->size(); ++i) {
    for (const auto& stripe : impl_.databases[i]->stripes) {
      (*keys)[i] += stripe == nullptr ? 0 : stripe->count();
    }
  }
}

Status CheckpointLoader::CheckCounts(std::vector<uint64_t> keys) const {
  keys.resize(impl_.databases.size());
  if (dropped_ != nullptr) {
    for (const UnloadableKey& key : *dropped_) ++keys[key.database];
  }
  for (size_t i = 0; i < file_.meta().databases.size(); ++i) {
    const uint64_t wanted = file_.meta().databases[i].keys;
    if (keys[i] == wanted) continue;
    return Corrupt("database " + std::to_string(i) + " has " + std::to_string(keys[i]) +
                   " keys, but its header says " + std::to_string(wanted));
  }
  return {};
}

}  // namespace kiwi::keyspace
