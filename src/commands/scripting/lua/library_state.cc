#include "commands/scripting/lua/library_state.h"

#include <algorithm>
#include <bit>
#include <compare>
#include <cstring>
#include <span>
#include <unordered_set>
#include <utility>

#include "commands/scripting/lua/internals.h"

namespace kiwi::lua::overrides {
namespace {

// Finds the content that an object has in an image. Without an image, returns the live objects.
class HeapView {
 public:
  HeapView() = default;
  HeapView(lua_State* L, std::string_view image)
      : base_(reinterpret_cast<uintptr_t>(&HeapOf(L))), image_(image) {}

  template <typename T>
  const T* At(const void* address) const {
    // The nodes of a table without a hash part lie outside the heap.
    const uintptr_t offset = reinterpret_cast<uintptr_t>(address) - base_;
    return static_cast<const T*>(offset < image_.size() ? image_.data() + offset : address);
  }
  std::span<const Value> ArrayOf(const Table& table) const {
    return {At<Value>(table.array), static_cast<size_t>(table.array_size)};
  }
  std::span<const Node> NodesOf(const Table& table) const {
    return {At<Node>(table.nodes), size_t{1} << table.log2_node_count};
  }
  const Value& UpvalueOf(const Closure& closure, int i) const {
    if (closure.is_c != 0) return reinterpret_cast<const Value*>(&closure + 1)[i];
    return *At<Value>(At<Upvalue>(reinterpret_cast<Upvalue* const*>(&closure + 1)[i])->value);
  }
  // Returns `otherwise` for a C function, whose upvalues have no names.
  void* UpvalueName(const Closure& closure, int i, void* otherwise) const {
    return closure.is_c != 0 ? otherwise : At<void*>(At<Prototype>(closure.code)->upvalue_names)[i];
  }
  std::string_view Text(const void* string) const {
    if (string == nullptr) return "?";
    const auto* const header = At<String>(string);
    return {reinterpret_cast<const char*>(header + 1), header->size};
  }

 private:
  uintptr_t base_ = 0;
  std::string_view image_;
};

// A value without its unused bytes, which differ between nodes.
struct Identity {
  explicit Identity(const Value& value) : type(value.type) {
    if (type == LUA_TBOOLEAN) {
      bits = value.boolean != 0 ? 1 : 0;
    } else if (type == LUA_TNUMBER) {
      bits = std::bit_cast<uint64_t>(CanonicalNumber(value.number));
    } else if (type != LUA_TNIL) {
      bits = reinterpret_cast<uintptr_t>(value.pointer);
    }
  }
  auto operator<=>(const Identity&) const = default;

  int type;
  uint64_t bits = 0;
};

// Returns true for a read-only table such as `cjson`, and for a function of one. The iterators of
// gmatch and coroutine.wrap are C functions too, but their upvalues hold state.
bool IsPartOfSandbox(lua_State* L, const Value& value) {
  if (value.type == LUA_TTABLE) {
    const Table* const metatable = static_cast<const Table*>(value.pointer)->metatable;
    return metatable != nullptr && metatable->array_size > 0 &&
           metatable->array[0].type == LUA_TTABLE &&
           metatable->array[0].pointer == lua_topointer(L, LUA_REGISTRYINDEX);  // See Protect.
  }
  if (value.type != LUA_TFUNCTION) return false;
  const auto& closure = *static_cast<const Closure*>(value.pointer);
  if (closure.is_c == 0) return false;
  if (closure.upvalue_count == 0) return true;
  const int type = HeapView().UpvalueOf(closure, 0).type;
  return type == LUA_TFUNCTION || type == LUA_TUSERDATA;
}

void ForEachEntry(const HeapView& view, const Table& table, const auto& visit) {
  lua_Number index = 0;
  for (const Value& value : view.ArrayOf(table)) {
    ++index;
    if (value.type != LUA_TNIL) visit(Value{.number = index, .type = LUA_TNUMBER}, value);
  }
  for (const Node& node : view.NodesOf(table)) {
    if (node.value.type != LUA_TNIL) visit(node.key, node.value);
  }
}

template <typename T>
bool HaveSameBytes(std::span<const T> a, std::span<const T> b) {
  return a.size() == b.size() &&
         (a.empty() || std::memcmp(a.data(), b.data(), a.size_bytes()) == 0);
}

bool TableHasChanged(lua_State* L, const HeapView& image, const Table& table) {
  const HeapView live;
  const Table& old = *image.At<Table>(&table);
  if (old.metatable != table.metatable) return true;
  if (HaveSameBytes(image.ArrayOf(old), live.ArrayOf(table)) &&
      HaveSameBytes(image.NodesOf(old), live.NodesOf(table)))
    return false;

  // Equal entries can have other bytes, for example after a rehash.
  using Entry = std::pair<Identity, Identity>;
  std::vector<Entry> entries;
  ForEachEntry(image, old,
               [&](const Value& key, const Value& value) { entries.emplace_back(key, value); });
  std::ranges::sort(entries);
  size_t kept = 0;
  bool added = false;
  ForEachEntry(live, table, [&](const Value& key, const Value& value) {
    if (std::ranges::binary_search(entries, Entry(key, value))) {
      ++kept;
    } else if (key.type != LUA_TSTRING || !IsPartOfSandbox(L, value)) {
      added = true;
    }
  });
  return added || kept != entries.size();
}

}  // namespace
}  // namespace kiwi::lua::overrides

namespace kiwi::lua {

LibraryState::LibraryState(lua_State* L) {
  const overrides::HeapView live;
  std::unordered_set<void*> seen;
  const auto list = [&](const overrides::Value& value, void* name) {
    const bool has_state =
        value.type == LUA_TTABLE ||
        (value.type == LUA_TFUNCTION &&
         static_cast<const overrides::Closure*>(value.pointer)->upvalue_count != 0);
    if (has_state && seen.insert(value.pointer).second) objects_.push_back({value.pointer, name});
  };
  const auto list_entries = [&](const void* table, void* name) {
    overrides::ForEachEntry(live, *static_cast<const overrides::Table*>(table),
                            [&](const overrides::Value& key, const overrides::Value& value) {
                              list(key, name);
                              list(value, name);
                            });
  };
  // The registry has only the slots, so this reads the callbacks without using Lua's stack.
  overrides::ForEachEntry(
      live, *static_cast<const overrides::Table*>(lua_topointer(L, LUA_REGISTRYINDEX)),
      [&](const overrides::Value& key, const overrides::Value& value) {
        if (key.type == LUA_TNUMBER && key.number == static_cast<int>(kLibraryFunctions))
          list_entries(value.pointer, nullptr);
      });
  // NOLINTNEXTLINE(modernize-loop-convert): the loop appends to objects_.
  for (size_t next = 0; next < objects_.size(); ++next) {
    const auto [object, name] = objects_[next];
    if (static_cast<const overrides::Object*>(object)->type == LUA_TTABLE) {
      const auto& table = *static_cast<const overrides::Table*>(object);
      values_ += std::ssize(live.ArrayOf(table)) + std::ssize(live.NodesOf(table));
      list_entries(object, name);
      continue;
    }
    const auto& closure = *static_cast<const overrides::Closure*>(object);
    values_ += closure.upvalue_count;
    for (int i = 0; i < closure.upvalue_count; ++i)
      list(live.UpvalueOf(closure, i), live.UpvalueName(closure, i, name));
  }
}

std::optional<std::string_view> LibraryState::FindChange(lua_State* L,
                                                         std::string_view image) const {
  const overrides::HeapView live;
  const overrides::HeapView old(L, image);
  for (const auto& [object, name] : objects_) {
    if (static_cast<const overrides::Object*>(object)->type == LUA_TTABLE) {
      if (overrides::TableHasChanged(L, old, *static_cast<const overrides::Table*>(object)))
        return old.Text(name);
      continue;
    }
    const auto& now = *static_cast<const overrides::Closure*>(object);
    const auto& then = *old.At<overrides::Closure>(object);
    // A new closure may have taken the address of one that was collected.
    if (now.code != then.code || now.upvalue_count != then.upvalue_count) return old.Text(name);
    for (int i = 0; i < now.upvalue_count; ++i) {
      const overrides::Value& before = old.UpvalueOf(then, i);
      const overrides::Value& after = live.UpvalueOf(now, i);
      if (overrides::Identity(before) != overrides::Identity(after) &&
          (before.type != LUA_TNIL || !overrides::IsPartOfSandbox(L, after)))
        return old.Text(old.UpvalueName(then, i, name));
    }
  }
  return std::nullopt;
}

}  // namespace kiwi::lua
