#include "storage/kv/factory.h"

#include <algorithm>
#include <span>
#include <string>
#include <string_view>

#include "storage/fs/filesystem.h"
#include "storage/kv/backend_names.h"

namespace kiwi::storage {

std::string_view BackendNames() {
  static const std::string names = [] {
    std::string list;
    for (const BackendKind& kind : Backends())
      list.append(list.empty() ? "" : "|").append(kind.name);
    return list;
  }();
  return names;
}

Result<std::unique_ptr<Backend>> OpenBackend(const BackendOptions& options) {
  const std::span<const BackendKind> kinds = Backends();
  const auto kind = std::find_if(kinds.begin(), kinds.end(), [&options](const BackendKind& each) {
    return each.name == options.name;
  });
  if (kind == kinds.end()) {
    return Status(StatusCode::kConfig, "unknown storage backend '" + options.name +
                                           "'; known: " + std::string(BackendNames()));
  }
  if (options.path.empty()) {
    return Status(StatusCode::kConfig, "the " + options.name + " backend needs a path");
  }
  if (options.fault_fs != nullptr && !kind->fault_fs) {
    return Status(StatusCode::kConfig, "the " + options.name +
                                           " backend cannot simulate power cuts: set "
                                           "fault.file-layer to no");
  }
  KIWI_RETURN_IF_ERROR(CreateDirectories(options.path));
  return kind->open(options);
}

}  // namespace kiwi::storage
