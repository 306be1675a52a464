// Limits the memory that a node uses outside the keyspace, such as for requests, replies and search
// queries (docs/decisions/116-memory-account.md). Every allocation whose size a client controls is
// covered by a Reservation, which its owner enlarges before it allocates. If that fails, the owner
// waits or refuses the request.
//
// The sum of all reservations may not exceed the free memory of the container or machine. The
// account does not know which reserved bytes are allocated already, so those count twice: they are
// reserved, and they are no longer free. A buffer that reserves and allocates in small steps can
// therefore reach only half of the memory that was free at first. The other half is a margin for
// vectors that double their capacity, and for estimates that are too low. Small reservations can
// also use a separate pool, so that ordinary requests succeed when large ones have taken the rest.
//
// Nodes differ in their free memory, so a refusal must never decide the result of a logged command.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <string_view>

#include "base/clock.h"
#include "base/memory_usage.h"
#include "base/mutex.h"

namespace kiwi::memory {

// The reply to a request whose reservation was refused. A caller may append "; " and its advice.
inline constexpr std::string_view kNoRoomError =
    "OOM this node has too little free memory for the request";

// The purpose of a reservation, for INFO and the metrics.
enum class Use : uint8_t {
  kInput,        // Requests, queued transactions, watches and subscriptions.
  kReplies,      // Replies and messages that are being built, or wait for their client.
  kWrites,       // The growth and the working memory of admitted writes.
  kReads,        // The working memory of reads, including scripts that only read.
  kQueries,      // Parsed search queries, their hits and their rows.
  kCursors,      // The state of FT.AGGREGATE between its pages.
  kDefinitions,  // The schemas of search indexes.
  kIndexer,      // Queued keys, and segments that are being built or merged.
};
inline constexpr std::array<std::string_view, 8> kUseNames = {
    "input", "replies", "writes", "reads", "queries", "cursors", "definitions", "indexer"};

// Thread-safe, and takes no lock but its own. Sizes are in bytes.
class Account {
 public:
  // Measures the memory. With `purge`, the allocator first returns its free pages.
  using Sampler = std::function<Usage(bool purge)>;
  // A reservation of up to this size may draw on the pool for small ones.
  static constexpr uint64_t kSmallBytes = 128 << 10;

  // Returns the account of this process, which is never destroyed.
  static Account& OfProcess();
  // `clock` must outlive the account, and the account its reservations.
  Account(Sampler sample, Clock* clock) : sample_(std::move(sample)), clock_(*clock) {}

  // Lets tests exhaust the account without a container. 0 removes the cap.
  void SetCapacityMax(uint64_t bytes) { capacity_max_ = bytes == 0 ? UINT64_MAX : bytes; }
  // Returns the sum that all reservations may reach now.
  uint64_t Capacity() KIWI_EXCLUDES(mu_);
  // Returns how much a new reservation could get now. Use it to size batches.
  uint64_t Available() KIWI_EXCLUDES(mu_);
  // Returns false if a holder of `bytes` that exist already, and may be shared with others, should
  // give them up. As memory runs out, this meets the largest holders first.
  bool Tolerates(uint64_t bytes) { return bytes <= kSmallBytes || bytes <= Capacity(); }
  // Returns true if the account is overdrawn, or has refused a reservation within the last second
  // because of the others. Holders that make no progress should then give way.
  bool IsContended() KIWI_EXCLUDES(mu_);

  uint64_t reserved(Use use) const { return reserved_[static_cast<size_t>(use)]; }
  uint64_t refusals(Use use) const { return refusals_[static_cast<size_t>(use)]; }

 private:
  friend class Reservation;

  void Change(Use use, uint64_t from, uint64_t to);
  bool TryChange(Use use, uint64_t from, uint64_t to) KIWI_EXCLUDES(mu_);
  void PurgeIfPromising() KIWI_EXCLUDES(mu_);
  bool SampleIsStale() const;
  void Sample(bool purge) KIWI_REQUIRES(mu_);

  const Sampler sample_;
  Clock& clock_;
  std::atomic<uint64_t> capacity_max_{UINT64_MAX};
  std::array<std::atomic<uint64_t>, kUseNames.size()> reserved_{};
  std::array<std::atomic<uint64_t>, kUseNames.size()> refusals_{};
  std::atomic<uint64_t> total_{0};
  std::atomic<uint64_t> small_total_{0};
  std::atomic<uint64_t> turnover_{0};  // All that was ever reserved or released.
  std::atomic<int64_t> contended_until_ns_{0};

  Mutex mu_;  // Serializes the samples, which set the following fields.
  std::atomic<uint64_t> free_{0};
  std::atomic<uint64_t> small_pool_{0};
  std::atomic<int64_t> sample_due_ns_{0};
  std::atomic<uint64_t> sample_due_turnover_{0};
  int64_t purge_due_ns_ KIWI_GUARDED_BY(mu_) = 0;
  uint64_t purge_due_turnover_ KIWI_GUARDED_BY(mu_) = 0;
};

// A share of an account, which the destructor releases. It rounds its share up, so growing by a few
// bytes usually costs one comparison. Not thread-safe, but it may move between threads.
class Reservation {
 public:
  // A null `account` stands for that of the process.
  explicit Reservation(Use use, Account* account = nullptr) : account_(account), use_(use) {}
  Reservation(Reservation&& other) noexcept;
  Reservation& operator=(Reservation&& other) noexcept;
  ~Reservation() {
    if (held_ != 0) Hold(0);
  }

  uint64_t bytes() const { return bytes_; }
  // TryResize and TryGrow return false, and change nothing, if the account has no room.
  [[nodiscard]] bool TryResize(uint64_t bytes) {
    if (bytes > held_) return TryHold(bytes);
    Resize(bytes);
    return true;
  }
  [[nodiscard]] bool TryGrow(uint64_t bytes) {
    return TryResize(bytes > UINT64_MAX - bytes_ ? UINT64_MAX : bytes_ + bytes);
  }
  // Never fails, but may overdraw the account. Use it to shrink, and for memory that exists
  // already.
  void Resize(uint64_t bytes) {
    if (bytes > held_ || (bytes < bytes_ && bytes <= held_ / 2)) Hold(bytes);
    bytes_ = bytes;
  }

 private:
  Account& account() const { return account_ != nullptr ? *account_ : Account::OfProcess(); }
  bool TryHold(uint64_t bytes);
  void Hold(uint64_t bytes);

  Account* account_;
  uint64_t bytes_ = 0;
  uint64_t held_ = 0;  // The share in the account, which is at least bytes_.
  Use use_;
};

}  // namespace kiwi::memory
