#include "keyspace/uploads.h"

#include <algorithm>
#include <cstring>
#include <functional>
#include <utility>

#include "base/coding.h"
#include "keyspace/impl.h"
#include "keyspace/memory.h"

namespace kiwi::keyspace {
namespace {

// Returns an empty blob with capacity for `size` bytes. The memory is not touched until the pieces
// arrive.
Blob* NewBlob(int home, size_t size) {
  auto* const blob = new Blob(home);
  blob->Resize(size);
  blob->ResizeInPlace(0);
  return blob;
}

void AppendTo(Blob* blob, std::string_view bytes) {
  const size_t offset = blob->size();
  blob->ResizeInPlace(offset + bytes.size());
  std::memcpy(blob->mutable_data() + offset, bytes.data(), bytes.size());
}

// Returns true if `bytes` lie in `allocation`, and a copy of them would take as much memory.
bool NearlyFills(std::string_view bytes, std::string_view allocation) {
  const std::less_equal<const char*> in_order;
  return AllocationSize(bytes.size()) == AllocationSize(allocation.size()) &&
         in_order(allocation.data(), bytes.data()) &&
         in_order(bytes.data() + bytes.size(), allocation.data() + allocation.size());
}

}  // namespace

Uploads::~Uploads() {
  for (Stripe& stripe : stripes_) {
    for (auto& [id, upload] : stripe) const BodyRef dropped(upload.blob);
  }
}

void Uploads::CountBytes(int home, int64_t delta) {
  std::atomic<int64_t>& bytes = impl_.stripe(home).bytes;
  bytes.store(bytes.load(std::memory_order_relaxed) + delta, std::memory_order_relaxed);
}

uint64_t Uploads::Append(const Piece& piece, int64_t now_ms) {
  last_piece_ms_.store(now_ms, std::memory_order_relaxed);
  const int home = HomeOf(piece.id);
  Stripe& stripe = stripes_[static_cast<size_t>(home)];
  auto found = stripe.find(piece.id);
  if (found != stripe.end() && piece.bytes.empty()) found->second.touched_ms = now_ms;
  const uint64_t held = found == stripe.end() ? 0 : found->second.blob->size();
  const uint64_t size = found == stripe.end() ? piece.size : found->second.size;
  if (piece.offset != held || piece.size != size || piece.bytes.empty() || size > UINT32_MAX ||
      piece.bytes.size() > size - held) {
    return held;
  }
  if (found == stripe.end()) {
    found = stripe.emplace(piece.id, Upload{.blob = NewBlob(home, size), .size = size}).first;
    CountBytes(home, static_cast<int64_t>(size));
    ++count_;
  }
  AppendTo(found->second.blob, piece.bytes);
  found->second.touched_ms = now_ms;
  return held + piece.bytes.size();
}

Blob* Uploads::TakeOut(Stripe& stripe, Stripe::iterator upload) {
  Blob* const blob = upload->second.blob;
  CountBytes(HomeOf(upload->first), -static_cast<int64_t>(upload->second.size));
  stripe.erase(upload);
  --count_;
  return blob;
}

bool Uploads::Drop(std::string_view id) {
  Stripe& stripe = stripes_[static_cast<size_t>(HomeOf(id))];
  const auto found = stripe.find(id);
  if (found == stripe.end()) return false;
  impl_.FreeBody(TakeOut(stripe, found));
  return true;
}

void Uploads::FindAbandoned(int stripe, int64_t now_ms, std::vector<std::string>* ids) const {
  for (const auto& [id, upload] : stripes_[static_cast<size_t>(stripe)]) {
    if (now_ms - upload.touched_ms > kPatienceMs) ids->push_back(id);
  }
}

// --- a command's loan ---

Uploads::Loan::Loan(Keyspace& keyspace) : uploads_(keyspace.uploads()) {}

Uploads::Loan::~Loan() {
  for (Blob* const blob : std::exchange(uploads_.on_loan_, {})) uploads_.impl_.FreeBody(blob);
  uploads_.lent_input_ = {};
}

const char* Uploads::Loan::Take(std::string_view id, size_t* size) {
  Stripe& stripe = uploads_.stripes_[static_cast<size_t>(HomeOf(id))];
  const auto found = stripe.find(id);
  if (found == stripe.end() || found->second.blob->size() != found->second.size) return nullptr;
  Blob* const blob = uploads_.TakeOut(stripe, found);
  uploads_.on_loan_.push_back(blob);
  *size = blob->size();
  return blob->bytes().data();
}

Blob* Uploads::Adopt(std::string_view bytes) const {
  for (Blob* const blob : on_loan_) {
    if (blob->bytes().data() != bytes.data() || blob->size() != bytes.size()) continue;
    blob->Ref();
    return blob;
  }
  if (!NearlyFills(bytes, lent_input_.bytes)) return nullptr;
  return Blob::Borrow(/*home=*/0, {lent_input_.owner, bytes});  // Edit::PutBody sets the home.
}

// --- checkpoints ---

std::vector<Uploads::Image> Uploads::Capture(Keyspace& keyspace) const {
  std::vector<Image> images;
  for (const Stripe& stripe : stripes_) {
    for (const auto& [id, upload] : stripe) {
      Image image;
      PutLengthPrefixed(&image.head, id);
      PutVarint(&image.head, upload.size);
      PutVarint(&image.head, static_cast<uint64_t>(upload.touched_ms));
      image.bytes = upload.blob->Capture(keyspace);
      images.push_back(std::move(image));
    }
  }
  return images;
}

bool Uploads::Load(ValueSource& in) {
  std::string_view bytes;
  if (!in.GetString(&bytes)) return false;
  const std::string head(bytes);
  std::string_view rest = head;
  std::string_view id;
  uint64_t touched_ms = 0;
  uint64_t size = 0;
  uint64_t held = 0;
  if (!GetLengthPrefixed(&rest, &id) || !GetVarint(&rest, &size) ||
      !GetVarint(&rest, &touched_ms) || !rest.empty() || !in.GetVarint(&held) || size == 0 ||
      size > UINT32_MAX || held > size) {
    return false;
  }
  const int home = HomeOf(id);
  BodyRef blob(NewBlob(home, size));
  auto& loaded = static_cast<Blob&>(*blob);
  loaded.ResizeInPlace(held);
  if (!in.CopyTo(loaded.mutable_data(), held)) return false;
  auto& stripe = stripes_[static_cast<size_t>(home)];
  if (stripe.contains(id)) return false;
  stripe.emplace(id, Upload{.blob = static_cast<Blob*>(blob.release()),
                            .size = size,
                            .touched_ms = static_cast<int64_t>(touched_ms)});
  CountBytes(home, static_cast<int64_t>(size));
  ++count_;
  return true;
}

void Uploads::TakeFrom(Uploads& loaded) {
  stripes_.swap(loaded.stripes_);
  count_ = loaded.count_.load();
  for (Stripe& stripe : loaded.stripes_) {
    for (auto& [id, upload] : stripe) impl_.FreeBody(upload.blob);
    stripe.clear();
  }
}

}  // namespace kiwi::keyspace
