#include "keyspace/checkpoint.h"

#include <utility>

#include "base/clock.h"
#include "base/free_memory.h"
#include "base/mutex.h"
#include "keyspace/checkpoint_file.h"
#include "keyspace/checkpoint_loader.h"
#include "keyspace/checkpoint_writer.h"

namespace kiwi::keyspace {
namespace {

// The caller holds all stripes exclusively. A database that a long read still uses is freed when
// that read ends.
void FreeAllKeys(Keyspace::Impl& keyspace) {
  for (std::shared_ptr<Database>& database : keyspace.databases) {
    database = std::make_shared<Database>(keyspace.next_database_id++);
  }
  // The allocator would keep the pages in the old threads' arenas, but the loaders need them now.
  ReleaseFreeMemory();
}

}  // namespace

struct Checkpointer::Impl {
  Impl(Keyspace* k, storage::Files* f, const CheckpointOptions& o)
      : keyspace(k),
        options(o),
        files(f),
        writer(std::make_shared<CheckpointWriter>(keyspace, files, options)),
        serving(writer.get()) {}

  enum class Phase { kIdle, kBegun, kRunning, kGivenUp };  // kGivenUp: begun, but will never run

  Keyspace* const keyspace;
  const CheckpointOptions options;

  mutable Mutex mu;
  CondVar ended;
  storage::Files* files KIWI_GUARDED_BY(mu);
  std::shared_ptr<CheckpointWriter> writer KIWI_GUARDED_BY(mu);
  // The writer, for the applier's lock-free use. Only TakeOver changes it.
  const CheckpointWriter* serving;
  Phase phase KIWI_GUARDED_BY(mu) = Phase::kIdle;
  uint64_t begun_index KIWI_GUARDED_BY(mu) = 0;
  uint64_t begun_changes KIWI_GUARDED_BY(mu) = 0;  // Keyspace::changes at Begin
  uint64_t saved_changes KIWI_GUARDED_BY(mu) = 0;  // the same, for the last complete checkpoint
  Progress last KIWI_GUARDED_BY(mu);
};

Checkpointer::Checkpointer(Keyspace* keyspace, storage::Files* files,
                           const CheckpointOptions& options)
    : impl_(std::make_unique<Impl>(keyspace, files, options)) {}
Checkpointer::~Checkpointer() = default;

Result<CheckpointMeta> Checkpointer::Load(int threads) {
  MutexLock lock(impl_->mu);
  // Remove a checkpoint that a crash left unfinished.
  KIWI_RETURN_IF_ERROR(impl_->files->Remove(kUnfinishedName));
  const Result<std::unique_ptr<CheckpointFile>> file = CheckpointFile::Open(*impl_->files);
  if (file.status().code() == StatusCode::kNotFound) return CheckpointMeta{};
  KIWI_RETURN_IF_ERROR(file.status());
  KIWI_RETURN_IF_ERROR(CheckpointLoader(impl_->keyspace, file->get()).Load(threads));
  const StoredMeta& meta = (*file)->meta();
  impl_->last.applied_index = meta.applied_index;
  return CheckpointMeta{.applied_index = meta.applied_index, .host = meta.host};
}

Status Checkpointer::Reload(int threads) {
  Result<std::unique_ptr<CheckpointFile>> file = [&] {
    MutexLock lock(impl_->mu);
    return CheckpointFile::Open(*impl_->files);
  }();
  KIWI_RETURN_IF_ERROR(file.status());
  Keyspace loaded(impl_->keyspace->options());
  KIWI_RETURN_IF_ERROR(CheckpointLoader(&loaded, file->get()).Load(threads));
  const StripeLock stripes(*impl_->keyspace, StripeSet::All(), LockMode::kExclusive);
  MutexLock lock(impl_->mu);
  const auto records = [](const Keyspace& of) { return Records::Encode(of.records().Freeze()); };
  if (impl_->phase != Impl::Phase::kIdle || loaded.Digest(0) != impl_->keyspace->Digest(0) ||
      records(loaded) != records(*impl_->keyspace)) {
    return {StatusCode::kBusy, "the data have changed since the checkpoint"};
  }
  impl_->keyspace->TakeContents(loaded);
  impl_->saved_changes = impl_->keyspace->changes();
  return {};
}

void Checkpointer::Begin(CheckpointMeta meta) {
  MutexLock lock(impl_->mu);
  KIWI_CHECK(impl_->phase == Impl::Phase::kIdle, "one checkpoint at a time");
  impl_->phase = Impl::Phase::kBegun;
  impl_->begun_index = meta.applied_index;
  impl_->begun_changes = impl_->keyspace->changes();
  impl_->writer->Begin(meta.applied_index, std::move(meta.host));
}

Status Checkpointer::Run(const CheckpointPace& pace) {
  const int64_t begin_ns = SystemClock().MonotonicNs();
  std::shared_ptr<CheckpointWriter> writer;
  {
    MutexLock lock(impl_->mu);
    if (impl_->phase == Impl::Phase::kGivenUp) {
      impl_->phase = Impl::Phase::kIdle;
      return {StatusCode::kAborted, "checkpoint: a snapshot has replaced this state"};
    }
    KIWI_CHECK(impl_->phase == Impl::Phase::kBegun, "Begin comes first");
    impl_->phase = Impl::Phase::kRunning;
    writer = impl_->writer;
  }
  const Status status = writer->Run(pace);
  MutexLock lock(impl_->mu);
  impl_->phase = Impl::Phase::kIdle;
  impl_->ended.NotifyAll();
  if (!status.ok()) return status.WithContext("checkpoint");
  impl_->last.applied_index = impl_->begun_index;
  impl_->saved_changes = impl_->begun_changes;
  impl_->last.duration_ms = (SystemClock().MonotonicNs() - begin_ns) / 1'000'000;
  return {};
}

void Checkpointer::Cancel() {
  MutexLock lock(impl_->mu);
  impl_->writer->Cancel();
}

void Checkpointer::TakeOver(Checkpointer& next, FunctionRef<void()> load) {
  storage::Files* files = nullptr;
  {
    MutexLock lock(next.impl_->mu);
    files = next.impl_->files;
  }
  {
    MutexLock lock(impl_->mu);
    impl_->writer->Cancel();
    while (impl_->phase == Impl::Phase::kRunning) impl_->ended.Wait(impl_->mu);
    if (impl_->phase == Impl::Phase::kBegun) impl_->phase = Impl::Phase::kGivenUp;
  }

  // The old writer may keep the old keys alive, so destroy it first, with no stripe held.
  auto writer = std::make_shared<CheckpointWriter>(impl_->keyspace, files, impl_->options);
  {
    const StripeLock stripes(*impl_->keyspace, StripeSet::All(), LockMode::kExclusive);
    MutexLock lock(impl_->mu);
    impl_->writer->Detach();
    impl_->writer.swap(writer);
    impl_->serving = impl_->writer.get();
    impl_->files = files;
  }
  writer.reset();

  const StripeLock stripes(*impl_->keyspace, StripeSet::All(), LockMode::kExclusive);
  FreeAllKeys(impl_->keyspace->impl());
  load();
  impl_->keyspace->TakeContents(*next.impl_->keyspace);
  impl_->keyspace->checksum().Load(next.impl_->keyspace->checksum().state());
  const uint64_t applied_index = next.progress().applied_index;
  MutexLock lock(impl_->mu);
  impl_->last = {.applied_index = applied_index};
  impl_->saved_changes = impl_->keyspace->changes();
}

bool Checkpointer::FallsBehind() const { return impl_->serving->falls_behind(); }

Checkpointer::Progress Checkpointer::progress() const {
  MutexLock lock(impl_->mu);
  Progress progress = impl_->last;
  progress.running = impl_->writer->running();
  progress.unsaved_changes = impl_->keyspace->changes() - impl_->saved_changes;
  progress.pages_written = impl_->writer->pages_written();
  progress.bytes_written = impl_->writer->bytes_written();
  return progress;
}

}  // namespace kiwi::keyspace
