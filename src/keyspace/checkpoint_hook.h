// Copy-on-write for checkpoints. A checkpoint contains the state at its start, so each object that
// existed then is saved exactly once: by the writer during its pass, or by the applier just before
// it changes or removes the object, whichever comes first. Each leaf remembers which of its objects
// are still unsaved.
#pragma once

#include <cstdint>

#include "keyspace/object.h"

namespace kiwi::keyspace {

class ObjectSaver {
 public:
  virtual ~ObjectSaver() = default;
  // The applier is about to change the object, and holds its stripe exclusively. May wait for the disk.
  virtual void SaveObject(uint32_t database_id, const Object& object) = 0;
};

// Changed with all stripes held exclusively.
struct CheckpointHook {
  uint32_t number = 1;           // number of the latest checkpoint since the start
  ObjectSaver* saver = nullptr;  // for the latest checkpoint, which may have ended
};

}  // namespace kiwi::keyspace
