#include "server/redis_files.h"

#include <set>
#include <string>

#include "base/log.h"
#include "datadir/data_label.h"
#include "storage/fs/filesystem.h"

namespace kiwi::server {

void WarnOfRedisFiles(const config::Config& config) {
  const std::string dir = *config.Find("dir");
  if (storage::Exists(dir + "/" + datadir::kDataLabelFileName)) return;
  const std::set<std::string> names = {*config.Find("dbfilename"), *config.Find("appenddirname"),
                                       *config.Find("appendfilename")};
  std::set<std::string> found;
  for (const std::string& folder : {dir, std::string(".")}) {
    for (const std::string& name : storage::NamesIn(folder)) {
      if (names.contains(name) || name == "appendonlydir" || name.ends_with(".rdb") ||
          name.ends_with(".aof")) {
        found.insert(storage::AbsolutePath(folder + "/" + name));
      }
    }
  }
  for (const std::string& path : found) {
    KIWI_LOG(kWarn,
             "starting without the data of Redis or Valkey that lie here; load them with "
             "`kiwi-ctl import FILE` file=\"{}\"",
             path);
  }
}

}  // namespace kiwi::server
