#include "keyspace/records.h"

#include "base/coding.h"

namespace kiwi::keyspace {

Records::Text Records::Find(std::string_view name) const {
  const auto it = records_.find(name);
  return it == records_.end() ? nullptr : it->second;
}

void Records::ForEach(std::string_view prefix,
                      FunctionRef<void(std::string_view, const Text&)> visit) const {
  for (auto it = records_.lower_bound(prefix); it != records_.end(); ++it) {
    if (!it->first.starts_with(prefix)) return;
    visit(it->first, it->second);
  }
}

void Records::Set(std::string_view name, std::string text) {
  const auto it = records_.try_emplace(std::string(name)).first;
  it->second = std::make_shared<const std::string>(std::move(text));
  ++version_;
  for (RecordListener* listener : listeners_) listener->OnRecordChanged(name, it->second.get());
}

bool Records::Remove(std::string_view name) {
  const auto it = records_.find(name);
  if (it == records_.end()) return false;
  records_.erase(it);
  ++version_;
  for (RecordListener* listener : listeners_) listener->OnRecordChanged(name, nullptr);
  return true;
}

std::string Records::Encode(const Frozen& records) {
  std::string out;
  for (const auto& [name, text] : records) {
    PutLengthPrefixed(&out, name);
    PutLengthPrefixed(&out, *text);
  }
  return out;
}

Status Records::Load(std::string_view encoded) {
  while (!encoded.empty()) {
    std::string_view name;
    std::string_view text;
    if (!GetLengthPrefixed(&encoded, &name) || !GetLengthPrefixed(&encoded, &text)) {
      return {StatusCode::kCorruption, "malformed records"};
    }
    const auto added = records_.try_emplace(std::string(name));
    if (!added.second) {
      return {StatusCode::kCorruption, "the record " + std::string(name) + " occurs twice"};
    }
    added.first->second = std::make_shared<const std::string>(text);
  }
  ++version_;
  for (RecordListener* listener : listeners_) listener->OnRecordsReplaced();
  return {};
}

void Records::TakeFrom(Records& loaded) {
  records_.swap(loaded.records_);
  ++version_;
  for (RecordListener* listener : listeners_) listener->OnRecordsReplaced();
}

}  // namespace kiwi::keyspace
