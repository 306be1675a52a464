// Detects that a call has changed the state of its function library: the upvalues of its functions,
// and the tables that they reach. The next call starts from the library's image again (heap.h), so
// such a change would be lost.
//
// The image holds the old values, and this class only lists the objects to compare with it. It
// neither allocates in Lua's heap nor charges work.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string_view>
#include <vector>

struct lua_State;

namespace kiwi::lua {

class LibraryState {
 public:
  LibraryState() = default;  // The state of a script, which has none.
  // Lists the objects of the library that `L` has just loaded.
  explicit LibraryState(lua_State* L);

  // Returns the name of a local variable through which the call has changed the state, if it has.
  // `image` is the one that the call began with, and the name points into it. The result is the
  // same on all nodes. Replacing nil with a part of the sandbox, as in `call = call or redis.call`,
  // is no change, because each call can repeat it.
  std::optional<std::string_view> FindChange(lua_State* L, std::string_view image) const;

  // Returns the number of values that FindChange compares.
  int64_t values() const { return values_; }
  // Returns the work of one FindChange, which compares an unchanged table as a block of bytes.
  int64_t compare_work() const { return std::ssize(objects_) + values_ / 4; }
  size_t memory_bytes() const { return objects_.capacity() * sizeof(Listed); }

 private:
  struct Listed {
    void* object;  // A table or a closure.
    void* name;    // The name of the variable through which it was found, or null.
  };

  // Each object comes after one that refers to it. A change may let the collector free later
  // objects, so the comparison must end at the first change.
  std::vector<Listed> objects_;
  int64_t values_ = 0;
};

}  // namespace kiwi::lua
