// Operating errors, as values. A Status says what failed, where, and what to do; a Result<T> holds
// either a value or such an error. For programmer errors, use KIWI_CHECK (base/check.h) instead.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "base/check.h"

namespace kiwi {

// Code must branch on the StatusCode of an error, never on its message.
enum class StatusCode : unsigned char {
  // Nodes send these numbers to each other (docs/formats.md), so they must never change.
  kOk = 0,
  kNotFound = 1,           // The named file, key or object does not exist.
  kInvalidArgument = 2,    // The request is refused; repeating it unchanged does not help.
  kCorruption = 3,         // Bytes fail their checksum, or are malformed.
  kIo = 4,                 // The disk failed; the effect of the operation is unknown.
  kNoSpace = 5,            // The disk is full. Like kIo, but clears once space is freed.
  kBusy = 6,               // A limit was reached, or other work is in progress; try again later.
  kUnavailable = 7,        // A node, resource or log entry that is needed is not available now.
  kCompacted = 8,          // Raft: the index precedes the first retained entry.
  kSnapshotOutOfDate = 9,  // Raft: the snapshot is older than what the log already covers.
  kSnapshotTemporarilyUnavailable = 10,  // Raft: no snapshot is ready to be sent yet.
  kNotLeader = 11,                       // Only the leader can do this; ask the leader.
  kNoQuorum = 12,                        // Too few voters are reachable, so nothing was proposed.
  kConfig = 13,          // The setup (options, keys, certificates, membership) does not allow this.
  kSerialization = 14,   // This release cannot decode the message or the format version.
  kNetwork = 15,         // A connection failed or timed out.
  kAborted = 16,         // Interrupted, as by a shutdown or a failover; may be partly done.
  kUnknownOutcome = 17,  // A change was submitted, not confirmed, and may still take effect.
  kFailedPrecondition = 18,  // The current state does not allow this, so nothing was done.
  kMismatch = 19,            // The server or log history that was found is not the expected one.
};

// The code's name as it appears in logs, e.g. "Corruption".
std::string_view StatusCodeName(StatusCode code);

// Validates a code received from another node. Returns kSerialization if this build lacks it.
StatusCode FromWireCode(StatusCode code);

// Immutable and copyable. An ok status is a null pointer.
class [[nodiscard]] Status {
 public:
  Status() = default;
  Status(StatusCode code, std::string message);

  static Status Ok() { return {}; }

  bool ok() const { return rep_ == nullptr; }
  explicit operator bool() const { return ok(); }
  StatusCode code() const { return rep_ ? rep_->code : StatusCode::kOk; }
  std::string_view message() const { return rep_ ? std::string_view(rep_->message) : ""; }
  // "Corruption: <message>", or "Ok".
  std::string ToString() const;
  // Returns the same error with "<context>: " before its message. An ok status stays ok.
  Status WithContext(std::string_view context) const;

 private:
  struct Rep {
    StatusCode code;
    std::string message;
  };
  std::shared_ptr<const Rep> rep_;
};

template <typename T>
class [[nodiscard]] Result {
 public:
  Result(T value) : value_(std::move(value)) {}         // NOLINT(google-explicit-constructor)
  Result(Status status) : status_(std::move(status)) {  // NOLINT(google-explicit-constructor)
    KIWI_CHECK(!status_.ok(), "a Result made of an ok Status has no value");
  }

  bool ok() const { return value_.has_value(); }
  explicit operator bool() const { return ok(); }
  const Status& status() const { return status_; }

  T& value() & { return Checked(); }
  T&& value() && { return std::move(Checked()); }
  const T& value() const& { return const_cast<Result*>(this)->Checked(); }
  T& operator*() & { return Checked(); }
  T&& operator*() && { return std::move(Checked()); }
  const T& operator*() const& { return value(); }
  T* operator->() { return &Checked(); }
  const T* operator->() const { return &value(); }

 private:
  T& Checked() {
    KIWI_CHECK(value_.has_value(), "value() of a failed Result");
    return *value_;
  }

  Status status_;
  std::optional<T> value_;
};

#define KIWI_RETURN_IF_ERROR(expr)                                           \
  do {                                                                       \
    if (auto kiwi_status_ = (expr); !kiwi_status_.ok()) return kiwi_status_; \
  } while (false)

#define KIWI_CONCAT_INNER(a, b) a##b
#define KIWI_CONCAT(a, b) KIWI_CONCAT_INNER(a, b)
// KIWI_ASSIGN_OR_RETURN(auto x, MakeX()) assigns the value or returns the error.
#define KIWI_ASSIGN_OR_RETURN(lhs, expr) \
  KIWI_ASSIGN_OR_RETURN_IMPL(KIWI_CONCAT(kiwi_result_, __LINE__), lhs, expr)
#define KIWI_ASSIGN_OR_RETURN_IMPL(tmp, lhs, expr) \
  auto tmp = (expr);                               \
  if (!tmp.ok()) return tmp.status();              \
  lhs = std::move(tmp).value()

}  // namespace kiwi
