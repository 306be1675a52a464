// Says whether a thread may block: wait for a lock that others hold for long, wait for a disk, or do what takes
// long. Net loops may not, nor may a thread that holds stripes of the keyspace (ThreadMayBlock).
//
// Whether some work is slow is another question, whoever does it: runtime::Affinity answers it for a task, and
// raft::Proposal::slow for a write.
#pragma once

namespace kiwi {

enum class MayBlock : bool { kNo, kYes };

}  // namespace kiwi
