#include "membership/cluster_options.h"

#include <optional>
#include <string_view>
#include <utility>

#include "base/log.h"
#include "base/numbers.h"
#include "config/ini_file.h"
#include "config/members.h"
#include "identity/view.h"

namespace kiwi::membership {

Result<size_t> ReadNodeSetSize(const std::string& path) {
  KIWI_ASSIGN_OR_RETURN(const std::string text, config::ReadConfigFile(path));
  const std::string_view digits(text.data(), text.find_last_not_of(" \r\n") + 1);
  using identity::kMembersMax;
  constexpr size_t kMembersMin = 3;
  uint64_t size = 0;
  if (ParseUint64(digits, &size) && size >= kMembersMin && size <= kMembersMax) return size_t{size};
  return Status(StatusCode::kConfig, path + " must hold a number of nodes from " +
                                         std::to_string(kMembersMin) + " to " +
                                         std::to_string(kMembersMax));
}

void NodeSet::Refresh() {
  const Result<size_t> size = ReadNodeSetSize(options_.size_file);
  const std::string error(size.status().message());
  if (std::exchange(last_error_, error) != error && !size.ok()) {
    KIWI_LOG(kWarn, "cannot use raft.size-file, keeping the size size={} error=\"{}\"",
             size_.load(), error);
  }
  if (size.ok() && size_.exchange(*size) != *size) {
    KIWI_LOG(kInfo, "raft.size-file has changed size={}", *size);
  }
}

bool NodeSet::IsSurplus(const std::string& host) const {
  const std::optional<uint64_t> number = config::NumberInHost(options_.host_pattern, host);
  return number && *number >= size();
}

std::vector<std::string> NodeSet::Hosts() const {
  std::vector<std::string> hosts;
  for (size_t number = 0, end = size(); number < end; ++number) {
    hosts.push_back(config::HostWithNumber(options_.host_pattern, number));
  }
  return hosts;
}

}  // namespace kiwi::membership
