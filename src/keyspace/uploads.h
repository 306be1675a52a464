// An upload is a large argument that is sent through the log in pieces, ahead of the command that
// uses it, so that no log entry is large. Uploads are replicated state, and are included in
// checkpoints and snapshots. An upload counts as memory with its full size from its first piece on,
// so that no node gives the room for its other pieces to another write.
//
// An upload's id is mapped to a stripe as if it were a key. All functions require that stripe's
// lock, in exclusive mode for changes. Only the applier makes changes.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/splices.h"
#include "keyspace/blob.h"
#include "keyspace/keyspace.h"

namespace kiwi::keyspace {

class Uploads {
 public:
  // An upload that gets no new piece for this long counts as abandoned.
  static constexpr int64_t kPatienceMs = 60'000;

  explicit Uploads(Keyspace::Impl& impl) : impl_(impl) {}
  ~Uploads();
  Uploads(const Uploads&) = delete;
  Uploads& operator=(const Uploads&) = delete;

  struct Piece {
    std::string_view id;
    uint64_t size = 0;    // size of the whole upload
    uint64_t offset = 0;  // 0 for the first piece
    std::string_view bytes;
  };
  // Appends a piece, and returns how many bytes the upload has received so far. Ignores a piece
  // whose offset differs from the number of bytes already received, so resending is safe. An empty
  // piece only keeps an existing upload from being abandoned.
  uint64_t Append(const Piece& piece, int64_t now_ms);
  // Returns false if there is no such upload.
  bool Drop(std::string_view id);
  bool any() const { return count_.load(std::memory_order_relaxed) != 0; }  // Thread-safe.
  // Returns true if an upload is open and pieces are still arriving. Thread-safe.
  bool AnyActive(int64_t now_ms) const {
    constexpr int64_t kIdleMs = 2000;
    return any() && now_ms - last_piece_ms_.load(std::memory_order_relaxed) < kIdleMs;
  }
  // Appends the ids of the stripe's uploads that have received no piece for kPatienceMs.
  void FindAbandoned(int stripe, int64_t now_ms, std::vector<std::string>* ids) const;

  // Holds memory that the keyspace may adopt while a command or a pass is applied. Whatever is not
  // adopted is released when the Loan is destroyed.
  class Loan {
   public:
    explicit Loan(Keyspace& keyspace);
    ~Loan();
    Loan(const Loan&) = delete;
    Loan& operator=(const Loan&) = delete;
    // Moves a complete upload into this Loan and returns its bytes. Returns null if it is missing
    // or incomplete.
    const char* Take(std::string_view id, size_t* size);
    // Lends the heap allocation into which the arguments were received. Its size must not exceed
    // kMaxBytesAtOnce, because the first change in place copies an adopted value.
    void LendInput(SharedBytes allocation) { uploads_.lent_input_ = std::move(allocation); }

   private:
    Uploads& uploads_;
  };
  // If `bytes` spans exactly one upload held by the current Loan, returns a new reference to that
  // upload's Blob, so that a value of up to 512 MB need not be copied. If `bytes` nearly fills the
  // lent input, returns a new Blob that keeps the input. Otherwise returns null.
  Blob* Adopt(std::string_view bytes) const;

  // --- checkpoints; all stripes held ---
  struct Image {
    std::string head;
    std::unique_ptr<ValueImage> bytes;
  };
  std::vector<Image> Capture(Keyspace& keyspace) const;
  bool Load(ValueSource& in);  // Returns false if the input is malformed.
  void TakeFrom(Uploads& loaded);

 private:
  struct Upload {
    Blob* blob = nullptr;  // holds a reference; allocated for the full size
    uint64_t size = 0;     // full size
    int64_t touched_ms = 0;
  };
  using Stripe = std::map<std::string, Upload, std::less<>>;

  static int HomeOf(std::string_view id) { return KeySlot(id) / kSlotsPerStripe; }
  Blob* TakeOut(Stripe& stripe, Stripe::iterator upload);
  void CountBytes(int home, int64_t delta);

  Keyspace::Impl& impl_;
  std::array<Stripe, kStripeCount> stripes_;
  std::atomic<size_t> count_{0};
  std::atomic<int64_t> last_piece_ms_{0};
  std::vector<Blob*> on_loan_;  // applier only
  SharedBytes lent_input_;      // applier only
};

}  // namespace kiwi::keyspace
