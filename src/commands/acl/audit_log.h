// Decides what the audit log records, and formats it as JSON lines (docs/guides/security.md). A
// line never contains a stored value, a password or an error message.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/metrics/report.h"
#include "base/status.h"
#include "commands/acl/permissions.h"
#include "commands/core/command.h"
#include "config/option.h"

namespace kiwi::acl {

class AuditFile;

struct AuditStats {
  uint64_t written_lines = 0;
  uint64_t queued_bytes = 0;
  uint64_t write_errors = 0;
  uint64_t lost_by_overflow = 0;  // Lines that did not fit into the queue.
  uint64_t lost_by_rate = 0;  // Lines from unauthenticated clients that exceeded the rate limit.
};

struct AuditOptions {
  std::string file;         // Empty if the audit log is off.
  uint32_t categories = 0;  // The ACL categories whose commands are recorded.
  bool keys = true;         // Whether lines name keys and channels.
  size_t queue_bytes = 0;
  uint64_t node_id = 0;
};

config::Rows AuditRows(AuditOptions& o);

// The client that caused an audit line. The string views must stay valid for the duration of the
// AuditLog call.
struct AuditClient {
  uint64_t id = 0;
  std::string_view address;
  std::optional<std::string_view> user;  // Absent before a login.
  bool sentinel_port = false;
};

// How a client has logged in. kNone is the implicit login as the default user.
enum class LoginMethod : uint8_t { kNone, kPassword, kCertificate };

enum class AuditResult : uint8_t {
  kOk,
  kError,    // The command has run, and its reply is an error.
  kRefused,  // The command has not run.
  kDenied,   // The command has not run, because a login or a permission is missing.
  kUnknown,  // The write may or may not take effect.
};

// What the audit log records about one call. Its size is bounded, and its strings are escaped.
struct AuditCall {
  const commands::Command* command = nullptr;
  AuditResult result = AuditResult::kOk;
  std::string error;  // Only the error's code.
  DeniedKind denied = DeniedKind::kNothing;
  size_t key_count = 0;
  std::vector<std::string> keys;
  size_t name_count = 0;
  std::vector<std::string> names;  // The users, options, nodes or channels that the call acts on.
  int db = 0;
  std::string_view context;  // "multi", "script", "once" or empty.
  uint64_t log_index = 0;    // 0 if the call has not written to the log.
  uint64_t count = 1;        // The number of calls that the line stands for.
};

// Thread-safe between Open and Close. Only those two methods wait for the disk.
class AuditLog {
 public:
  // The clock must outlive the object.
  AuditLog(AuditOptions options, Clock* clock);
  ~AuditLog();

  // Opens the file, if the options name one, and writes the line "start".
  Status Open();
  // Writes the line "stop", and waits briefly for the disk.
  void Close();
  bool enabled() const { return file_ != nullptr; }
  AuditStats stats() const;
  void AddStats(metrics::Report& out) const;

  // Builds the audit record for a call, or returns nullopt if the call is not audited. `error` is
  // the text of the call's error reply, or empty. `args` may have any length. For ONCE, the record
  // describes the wrapped command.
  std::optional<AuditCall> Describe(const commands::Command& command, commands::Args args,
                                    AuditResult result, std::string_view error,
                                    const Denied& denied = {}) const;

  // The Add methods do nothing while the log is off.
  void AddCall(const AuditClient& client, const AuditCall& call);
  // Records a login attempt. `client.user` is the requested user name. The caller must leave it
  // unset if no such user exists, because the client may have typed a password in its place.
  void AddLogin(const AuditClient& client, bool accepted,
                LoginMethod method = LoginMethod::kPassword);
  // Records the users that ACL LOAD has added, changed or deleted, because that command's arguments
  // do not name them.
  void AddUsersLoaded(const AuditClient& client, const std::vector<std::string>& users);
  void AddRevocation(const AuditClient& client);
  // Records that this leader has admitted the node at `address` to the cluster as `member`.
  void AddAdmission(uint64_t member, std::string_view address);
  // Records a recovery request, which is authorized by the Raft secret. Such a request may read or
  // replace this node's data, or fence its disk.
  void AddRecovery(std::string_view request);
  // Records that this node has skipped a poison record.
  void AddPoisonSkip(std::string_view position, std::string_view command);

 private:
  const AuditOptions options_;
  Clock* const clock_;
  std::unique_ptr<AuditFile> file_;
};

}  // namespace kiwi::acl
