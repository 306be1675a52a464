// Tells a function whether its thread may block on a contended lock, on the disk, or on long work.
// Net loops must not block, nor may a thread that holds keyspace stripes (ThreadMayBlock).
//
// This describes the thread. Slow work is marked by runtime::Affinity for a task, and by
// raft::Proposal::slow for a write.
#pragma once

namespace kiwi {

enum class MayBlock : bool { kNo, kYes };

}  // namespace kiwi
