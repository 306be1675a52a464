// The sizes at which a command takes another code path. A threshold may change where and when work
// runs, but never its result.
//
// The matrix test (tests/integration/matrix) reads this file and runs every command on both sides
// of each threshold. Put a new threshold below the heading of its unit, as `N` or `N << M`.
// The limits of the compact encodings are options, so the test asks the server for them.
#pragma once

#include <cstddef>

namespace kiwi {

// --- elements: of a collection, or keys of a database ---

// A read of at most this many elements is short enough for a net loop or for the applier.
inline constexpr size_t kShortCount = 128;
// A read visits at most this many elements while holding its stripe locks. The rest of its reply is
// produced later.
inline constexpr size_t kMaxStepsAtOnce = 4096;

// --- value_bytes: of a stored value ---

// Values up to this size are stored inline in their Object. The limit is low because a checkpoint
// copies the inline values of up to 32 objects at once.
inline constexpr size_t kInlineValueMax = 1536;
// A string of at most this size is always copied into the reply under the lock, because deferring
// the copy would not pay off.
inline constexpr size_t kNotWorthCursor = 4 << 10;
// A command may run on a net loop if its arguments and values total at most this many bytes.
inline constexpr size_t kSmallValueBytes = 8 << 10;
// A reply refers to a value of at least this size instead of copying it.
inline constexpr size_t kSharedValueBytesMin = 16 << 10;
// The longest string in which a net loop may search for bits or count them. A read that cannot
// defer its work, such as SUNION, may run in the applier if its values total at most this size.
inline constexpr size_t kMaxBytesOnLoop = 64 << 10;
// A read copies at most this many bytes while holding its stripe locks. The rest of its reply is
// produced later.
inline constexpr size_t kMaxBytesAtOnce = 1 << 20;
// A connection stops executing requests once its unsent replies exceed this size, so that the
// replies can be sent first.
inline constexpr size_t kPassReplyBytesMax = 1 << 20;
// Larger values are freed in the background (LazyFree), since freeing a megabyte may take 100 us.
inline constexpr size_t kFreeInlineMaxBytes = 1 << 20;

// --- arguments: of a command ---

// A call with more arguments goes to a worker, unless its row has a higher fast_args_max.
inline constexpr size_t kFewArguments = 64;
// PFCOUNT merges at most this many keys while holding their stripe locks. With more keys, the merge
// is deferred.
inline constexpr size_t kMaxKeysAtOnce = 128;
// A transaction runs on a worker if it has more than this many arguments or watched keys.
inline constexpr size_t kFastQueueArguments = 256;

// --- argument_bytes: of one argument ---

// The records of a pass refer to an argument of at least this size instead of copying it.
inline constexpr size_t kSplicedArgumentBytesMin = 512;
// A write may run on a net loop if it adds at most this many bytes.
inline constexpr size_t kShortGrowth = 64 << 10;
// A write that adds at most this many bytes is admitted as long as maxmemory is not yet exceeded,
// as in Redis. A larger write must fit below the limit.
inline constexpr size_t kSmallWriteBytes = 64 << 10;
// A session stops adding requests to a batch once they have this many bytes.
inline constexpr size_t kMaxBatchBytes = 256 << 10;
// A batch of requests, a transaction or a set of encoded writes above this size is too slow for a
// net loop.
inline constexpr size_t kFastBytes = 1 << 20;
// An argument of this size or more is uploaded to the log ahead of its command.
inline constexpr size_t kUploadBytesMin = 2 << 20;

// --- commands: of a pipeline or a transaction ---

// A normally slow command may run on a net loop or in the applier if its work is small. One pass
// over a batch (request::Pass) makes at most this many such exceptions.
inline constexpr size_t kSmallCallsMax = 32;
// When reads follow writes in a pipeline, at most this many of the reads are handed to the applier
// together with the writes.
inline constexpr size_t kAttachedReadsMax = 128;
// A batch has at most this many requests.
inline constexpr size_t kMaxBatchRequests = 1024;

}  // namespace kiwi
