#include "keyspace/meta.h"

#include <string>

#include "base/fields.h"

namespace kiwi::keyspace {
namespace {

constexpr std::string_view kMagic = "KIWICKPT";

struct StoredSetting {
  std::string_view name;
  int64_t value = 0;
  static auto Fields(auto& s) { return std::tie(s.name, s.value); }
};

}  // namespace

std::string EncodeMeta(const StoredMeta& meta) {
  std::string out(kMagic);
  PutFixed(&out, kCheckpointFormatVersion);
  PutFixed(&out, meta.id);
  std::vector<StoredSetting> settings;
  for (const Setting& s : kSettings) settings.push_back({s.name, meta.options.*s.value});
  return out + Encode(settings) + Encode(meta);
}

Status DecodeMeta(std::string_view in, StoredMeta* meta) {
  const Status malformed{StatusCode::kCorruption, "malformed checkpoint header"};
  if (!in.starts_with(kMagic)) return {StatusCode::kCorruption, "not a Kiwi checkpoint"};
  in.remove_prefix(kMagic.size());
  uint8_t version = 0;
  if (!GetFixed(&in, &version)) return malformed;
  if (version != kCheckpointFormatVersion) {
    return {StatusCode::kSerialization, "a checkpoint of format " + std::to_string(version) +
                                            ", but this build reads format " +
                                            std::to_string(kCheckpointFormatVersion)};
  }
  std::vector<StoredSetting> settings;
  if (!GetFixed(&in, &meta->id) || !Get(&in, &settings) || !Get(&in, meta) || !in.empty()) {
    return malformed;
  }
  // A setting that is newer than the checkpoint keeps its default.
  for (const auto& [name, value] : settings) {
    const Setting* const setting = FindSetting(name);
    if (setting == nullptr) {
      return {StatusCode::kSerialization, "this build does not know the setting " +
                                              std::string(name) + "; a newer one wrote it"};
    }
    meta->options.*setting->value = value;
  }
  return {};
}

}  // namespace kiwi::keyspace
