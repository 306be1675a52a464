// Any bytes are refused, or are a request about identity, a node's view, a join token or the body
// of a small file. Values that decode survive a round trip, and the rules of src/raft/identity
// accept them without a crash.
#include <cstdint>
#include <cstdlib>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/random.h"
#include "datadir/identity.h"
#include "datadir/log_summary.h"
#include "raft/identity/admission.h"
#include "raft/identity/protocol.h"
#include "raft/identity/recovery.h"

namespace kiwi::identity {
namespace {

template <typename T>
std::optional<T> RoundTrip(std::string_view bytes) {
  std::optional<T> value = Decode<T>(bytes);
  if (!value) return value;
  const std::string encoded = Encode(*value);
  const std::optional<T> again = Decode<T>(encoded);
  if (!again || Encode(*again) != encoded) std::abort();
  return value;
}

void Offer(const NodeView& self, const JoinToken& token) {
  (void)HasTaken(self, token);
  if (CheckToken(self, token).ok()) (void)datadir::IdentityFor(self, self.self.id, token);
}

void Meet(const NodeView& self, const NodeView& other, Entropy entropy) {
  if (const JoinToken* const record = OfferedRecord(self, other); record != nullptr)
    Offer(self, *record);
  (void)IsFencedBy(self, NewestKnown(other));
  (void)IsCaller(self, other);
  const raft::Member* const known = FindMember(self.membership, AddressOf(other.self));
  const Result<JoinToken> token =
      Admit(self.membership, self.self.id, other, known, /*running=*/false, entropy);
  if (token.ok()) Offer(other, *token);
}

void FuzzRules(const std::vector<NodeView>& views, const std::optional<JoinToken>& token) {
  Random random(1);
  const auto entropy = [&random] { return random.Next(); };
  std::vector<Surveyed> nodes;
  nodes.reserve(views.size());
  for (const NodeView& view : views)
    nodes.push_back({.address = AddressOf(view.self), .view = view});
  for (const NodeView& self : views) {
    (void)ConditionOf(self).ToString();
    (void)ContactsOf(self);
    (void)NextStep(self, nodes);
    if (token) Offer(self, *token);
    Meet(self, views.back(), entropy);
  }
  (void)PlanBootstrap(nodes, 0, 1, entropy);
  (void)CanContinue(nodes, {});
  for (const Source source : {Source::kSurvivors, Source::kFile, Source::kNothing})
    (void)PlanRecovery({.source = source}, nodes, entropy);
}

void Fuzz(std::string_view bytes) {
  (void)RoundTrip<datadir::Identity>(bytes);
  (void)RoundTrip<datadir::DataLabel>(bytes);
  (void)RoundTrip<datadir::ShutdownMarkerState>(bytes);
  // The rules get a list of views, and the join token that may follow it.
  std::string_view rest = bytes;
  if (std::vector<NodeView> views; Get(&rest, &views)) {
    for (const NodeView& view : views) (void)RoundTrip<NodeView>(Encode(view));
    FuzzRules(views, RoundTrip<JoinToken>(rest));
  }
}

}  // namespace
}  // namespace kiwi::identity

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  kiwi::identity::Fuzz({reinterpret_cast<const char*>(data), size});
  return 0;
}
