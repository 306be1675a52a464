// Lets the applier and a running checkpoint share the keys. A checkpoint contains the state at its begin. So each
// object that existed then is saved once: by the writer during its pass, or by the applier right before it changes
// or removes the object, whichever comes first. Each leaf remembers which of its objects are still unsaved.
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
  uint32_t number = 1;           // of the last checkpoint that began, counted since the start
  ObjectSaver* saver = nullptr;  // of the last one; it knows whether that is still running
};

}  // namespace kiwi::keyspace
