// The Sentinels that watch the source of an import (docs/decisions/086).
#pragma once

#include <cstddef>
#include <functional>
#include <map>
#include <string>

#include "ctl/import/import_report.h"
#include "ctl/import/redis_source.h"
#include "ctl/member.h"

namespace kiwi::ctl {

// KIWI_IMPORT_SENTINEL_AUTH holds their password, and they use TLS if the source does. Until Find has
// found some, the other methods do nothing. One thread.
class Sentinels {
 public:
  explicit Sentinels(ImportReport* report) : report_(report) {}

  // Listens on `master` until `count` Sentinels have announced themselves, which each does every two
  // seconds unless the master is paused. Fails unless all of them can be reached.
  Status Find(const SourceAddress& master, size_t count);
  // Fails if a Sentinel names another master than the process `run_id`, is replacing it, or would do so
  // during a pause.
  Status Check(const std::string& run_id);
  // Adds 24 hours to down-after-milliseconds, or takes them off again. It may be repeated, and a later run
  // can undo it without a record of the old value.
  Status DelayFailover(bool delay);

 private:
  struct Sentinel {
    Member member;
    std::string master_name;
  };
  // `master` is the Sentinel's reply to SENTINEL MASTER.
  using Visitor =
      std::function<Status(const Sentinel&, client::Client*, const client::Value& master)>;

  void NoteHello(const std::string& hello);
  Status Visit(const Sentinel& sentinel, const Visitor& visit) const;
  // Passes over Sentinels that have gone since Find, unless all have. Returns the first error, after trying all.
  Status VisitAll(const Visitor& visit);

  ImportReport* const report_;
  client::ConnectOptions connect_;
  std::map<std::string, Sentinel> sentinels_;  // By id.
};

}  // namespace kiwi::ctl
