// Stores the entries of an RDB file in Kiwi.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "base/clock.h"
#include "ctl/import/dispatcher.h"
#include "ctl/import/import_journal.h"
#include "ctl/import/import_report.h"
#include "ctl/import/key_state.h"
#include "rdb/format/file_reader.h"

namespace kiwi::ctl {

// Returns the name of an entry for messages.
std::string EntryName(const rdb::FileEntry& entry);

// Unless told to replace, a KeyLoader never overwrites: what Kiwi has may be newer. Neither does it
// restore a key again that an earlier import has brought, because a client may have deleted it. Such keys
// count as imported if they equal the entry, and are reported otherwise. One thread.
class KeyLoader {
 public:
  struct Options {
    bool replace_keys = false;
    bool replace_libraries = false;
    bool hold_expiry = false;  // Commands will follow; see held_expiry.h.
  };
  struct Counts {
    std::map<uint64_t, uint64_t> keys;  // These keys have arrived, by database.
    uint64_t expired = 0;
    uint64_t libraries = 0;
    uint64_t conflicts = 0;  // Kiwi has these keys in another state.

    uint64_t AllKeys() const;
  };

  KeyLoader(Dispatcher* pipeline, ImportJournal* journal, ImportReport* report, Clock* clock)
      : pipeline_(pipeline), journal_(journal), report_(report), clock_(clock) {}

  // Sets the options for the entries to come.
  void Configure(const Options& options) { options_ = options; }
  Status Add(rdb::FileEntry entry);
  // Waits until all entries are stored or reported.
  Status Flush();
  // Takes the pipeline's answer to a request with is_key.
  Status OnAnswer(const Pipeline::Request& request, const std::string& error);

  const Counts& counts() const { return counts_; }

 private:
  // These keys of one database were in Kiwi before this import.
  struct Existing {
    std::vector<std::string> keys;
    std::vector<KeyState> wanted;
  };

  Status Restore(rdb::FileEntry entry);
  Status AddLibrary(const std::string& code);
  void NoteExisting(uint64_t db, std::string key, KeyState wanted);
  Status CompareExisting();

  Dispatcher* const pipeline_;
  ImportJournal* const journal_;
  ImportReport* const report_;
  Clock* const clock_;
  Options options_;
  Counts counts_;
  std::set<ImportJournal::Id> libraries_;  // Each master of a cluster sends them.
  std::map<uint64_t, Existing> existing_;
  size_t existing_bytes_ = 0;
};

}  // namespace kiwi::ctl
