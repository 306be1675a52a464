// Recreates the search indexes of another server in Kiwi, for `kiwi-ctl import`. RediSearch,
// valkey-search, Kvrocks and Kiwi each replicate definitions in their own way, or not at all, but
// all of them describe their indexes in FT.INFO.
#pragma once

#include <functional>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/status.h"
#include "net/client/client.h"

namespace kiwi::search {

// Returns true if a command of a replication stream only changes what FT.INFO describes. An import
// that uses IndexCopier skips such commands.
bool ChangesDefinition(std::string_view command_name);

// An index that only Kiwi has is kept, and so is Kiwi's version of an index that cannot be copied.
// The methods fail only if `source` or `kiwi` does. Not thread-safe.
class IndexCopier {
 public:
  using Ask = std::function<Result<client::Value>(const std::vector<std::string>& command)>;
  // Called once for each index that cannot be copied.
  using Report = std::function<void(const std::string& what, const std::string& why)>;

  IndexCopier(Ask source, Ask kiwi, Report report)
      : source_(std::move(source)), kiwi_(std::move(kiwi)), report_(std::move(report)) {}

  // Reads the definitions of the source. Sends nothing to Kiwi.
  Status Read();
  // Gives Kiwi the definitions of the last Read, and drops the copies of those that are gone. Sends
  // nothing to the source.
  Status Copy();

 private:
  using Definitions = std::map<std::string, std::vector<std::string>>;  // FT.CREATE, by name.

  void ReportOnce(const std::string& what, std::string_view why);

  const Ask source_;
  const Ask kiwi_;
  const Report report_;
  Definitions wanted_;
  Definitions copied_;
  std::set<std::string> reported_;
};

}  // namespace kiwi::search
