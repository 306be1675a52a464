#include "base/log_hosts.h"

#include <charconv>
#include <initializer_list>
#include <string_view>
#include <utility>

#include "base/address.h"
#include "base/mutex.h"

namespace kiwi {
namespace {

struct LogHosts {
  Mutex mu;
  std::map<uint64_t, std::string> by_id KIWI_GUARDED_BY(mu);
};

LogHosts& KnownLogHosts() {
  static auto* const hosts = new LogHosts;  // Threads may log while the process exits.
  return *hosts;
}

}  // namespace

void SetLogHosts(std::map<uint64_t, std::string> hosts) {
  LogHosts& known = KnownLogHosts();
  MutexLock lock(known.mu);
  known.by_id = std::move(hosts);
}

void AppendLogHosts(std::string* line) {
  if (line->find(" address=") != std::string::npos) return;
  LogHosts& known = KnownLogHosts();
  for (const std::string_view field : {" leader=", " peer=", " node="}) {
    const size_t at = line->find(field);
    if (at == std::string::npos) continue;
    uint64_t id = 0;  // Stays 0, which is no node, unless a number follows.
    std::from_chars(line->data() + at + field.size(), line->data() + line->size(), id);
    MutexLock lock(known.mu);
    const auto found = known.by_id.find(id);
    if (found == known.by_id.end()) continue;
    if (const std::string_view host = MachineName(found->second); !host.empty())
      line->append(field.substr(0, field.size() - 1)).append("_host=").append(host);
  }
}

}  // namespace kiwi
