// A client for S3 and compatible object stores. A `url` has the form s3://bucket/key.
//
// The endpoint and the credentials come from the AWS_* variables and the files of the AWS tools
// (docs/guides/backup.md). Every request rereads them, so credentials can be rotated.
//
// All functions are thread-safe and block. They retry transient failures, and limit only the time
// without progress. Errors name the URL. Unless stated otherwise, they are:
//
//   kInvalidArgument     The URL is malformed.
//   kFailedPrecondition  The bucket does not exist, or the object is in an offline storage class.
//   kNetwork             An outage or a refusal, which says nothing about the stored objects. A
//                        write may still have taken effect.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "storage/fs/files.h"

namespace kiwi::backup::s3 {

inline constexpr std::string_view kScheme = "s3://";

struct Download {
  std::string bytes;
  uint64_t object_bytes = 0;  // The size of the whole object.
  std::string etag;           // Changes when the object is replaced with other bytes.
};

// Reads up to `size` bytes at `offset`, or the whole object if `size` is 0. Returns kNotFound if
// the object does not exist.
Result<Download> Get(const std::string& url, uint64_t offset = 0, uint64_t size = 0);
// Returns true for an object, and false for a mere prefix or a bucket.
Result<bool> Exists(const std::string& url);
// Returns the names of the objects and prefixes directly below `url`, in ascending order.
Result<std::vector<std::string>> List(const std::string& url);

// Stores an object atomically, and returns its ETag. If `expected_etag` is given, returns kBusy if
// the object has another ETag, and kNotFound if it has been deleted. An empty `expected_etag`
// stands for a missing object. Stores without conditional writes skip this check.
Result<std::string> Put(const std::string& url, std::string_view bytes,
                        const std::optional<std::string>& expected_etag = std::nullopt);
// Stores a file of any size as a new object, which appears only when it is complete. Returns kBusy
// if the object exists, and passes on the errors of `file`.
Status Upload(const std::string& url, const storage::FileReader& file);
Status Delete(const std::string& url);  // Succeeds if the object does not exist.

}  // namespace kiwi::backup::s3
