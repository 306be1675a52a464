#include "keyspace/import_mode.h"

#include "base/fields.h"

namespace kiwi::keyspace {
namespace {

constexpr std::string_view kImportRecord = "import";

}  // namespace

ImportRecord ImportRecord::Read(const Records& records) {
  const Records::Text text = records.Find(kImportRecord);
  return text == nullptr ? ImportRecord() : Decode<ImportRecord>(*text).value_or(ImportRecord());
}

void ImportRecord::Write(Records& records) const { records.Set(kImportRecord, Encode(*this)); }

ImportMode::ImportMode(Records* records) : records_(*records) { records->AddListener(this); }

void ImportMode::OnRecordChanged(std::string_view name, const std::string* /*text*/) {
  if (name == kImportRecord) OnRecordsReplaced();
}

void ImportMode::OnRecordsReplaced() {
  const ImportRecord record = ImportRecord::Read(records_);
  id_ = record.state == ImportRecord::State::kRunning ? record.id : 0;
}

}  // namespace kiwi::keyspace
