// The sizes at which a command takes another code path. A threshold may change where and when work runs,
// but never its result.
//
// The matrix test (tests/integration/matrix) reads this file and runs every command on both sides
// of each threshold. Put a new threshold below the heading of its unit, as `N` or `N << M`.
// The limits of the compact encodings are options, so the test asks the server for them.
#pragma once

#include <cstddef>

namespace kiwi {

// --- elements: of a collection, or keys of a database ---

// A read of at most this many elements is short enough for a net loop.
inline constexpr size_t kShortCount = 128;
// A read visits at most this many elements under its locks, and defers the rest of its reply.
inline constexpr size_t kMaxStepsAtOnce = 4096;
// A flush of at most this many keys marks each of them as modified, for WATCH.
inline constexpr size_t kNoteEachMax = 4096;

// --- value_bytes: of a stored value ---

// A larger value is stored outside its object, because a page of up to 32 objects is written whole.
inline constexpr size_t kInlineValueMax = 1536;
// A string of at most this size is always copied into the reply under the lock, without a cursor.
inline constexpr size_t kNotWorthCursor = 4 << 10;
// A net loop runs a call whose arguments and values together have at most this size.
inline constexpr size_t kSmallValueBytes = 8 << 10;
// A net loop searches or counts the bits of a string of at most this size.
inline constexpr size_t kMaxBytesOnLoop = 64 << 10;
// A read copies at most this much under its locks, and defers the rest of its reply.
inline constexpr size_t kMaxBytesAtOnce = 1 << 20;
// A pass over a connection's requests ends when its replies exceed this size, so that they can be sent.
inline constexpr size_t kPassReplyBytesMax = 1 << 20;
// Larger values are freed in the background (Reaper), since freeing a megabyte may take 100 microseconds.
inline constexpr size_t kFreeInlineMaxBytes = 1 << 20;

// --- arguments: of a command ---

// A net loop neither runs nor begins a command with more arguments.
inline constexpr size_t kFewArguments = 64;
// PFCOUNT merges at most this many keys under their locks.
inline constexpr size_t kMaxKeysAtOnce = 128;
// A transaction with more arguments or watched keys runs on a worker.
inline constexpr size_t kFastQueueArguments = 256;

// --- argument_bytes: of one argument ---

// A write that adds at most this much is short enough for a net loop.
inline constexpr size_t kShortGrowth = 64 << 10;
// A write that adds at most this much is admitted as long as maxmemory is not yet exceeded, as in
// Redis. A larger write must fit below the limit.
inline constexpr size_t kSmallWriteBytes = 64 << 10;
// A batch ends after this many bytes of requests.
inline constexpr size_t kMaxBatchBytes = 256 << 10;
// A net loop runs no batch with more bytes of requests, and applies no pass with more.
inline constexpr size_t kFastBytes = 1 << 20;
// An argument of this size or more is uploaded to the log ahead of its command.
inline constexpr size_t kUploadBytesMin = 2 << 20;

// --- commands: of a pipeline or a transaction ---

// In one pass, a net loop runs at most this many calls that count as short only because their values are small.
inline constexpr size_t kSmallCallsMax = 32;
// A pass may attach this many reads to its writes.
inline constexpr size_t kAttachedReadsMax = 128;
// A batch has at most this many requests.
inline constexpr size_t kMaxBatchRequests = 1024;

}  // namespace kiwi
