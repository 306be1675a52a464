#include "keyspace/import_mode.h"

#include "base/fields.h"

namespace kiwi::keyspace {
namespace {

constexpr std::string_view kImportItem = "import";

}  // namespace

ImportItem ImportItem::Read(const Metadata& metadata) {
  const Metadata::Text text = metadata.Find(kImportItem);
  return text == nullptr ? ImportItem() : Decode<ImportItem>(*text).value_or(ImportItem());
}

void ImportItem::Write(Metadata& metadata) const { metadata.Set(kImportItem, Encode(*this)); }

ImportMode::ImportMode(Metadata* metadata) : metadata_(*metadata) { metadata->AddListener(this); }

void ImportMode::OnMetadataChanged(std::string_view name, const std::string* /*text*/) {
  if (name == kImportItem) OnMetadataReplaced();
}

void ImportMode::OnMetadataReplaced() {
  const ImportItem item = ImportItem::Read(metadata_);
  id_ = item.state == ImportItem::State::kRunning ? item.id : 0;
}

}  // namespace kiwi::keyspace
