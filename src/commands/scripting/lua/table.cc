// Lua's tables, with their work charged to the budget. The linker substitutes these functions for
// all of Lua's ltable.c, because wrappers cannot meter it: a single insertion may rehash a million
// keys into one collision chain, which takes hours and calls nothing outside that file.
//
// The algorithm is that of Lua 5.1.5, and must stay so in every detail. The placement of keys
// decides the order of `pairs`, and the sequence of allocations decides when a script runs out of
// memory.
//
// A table has an array part for the keys 1 to n, and a hash part of 2^k nodes. The hash of a key
// selects its main node. Keys with the same main node form a chain that starts there and continues
// through free nodes. Removing a key only sets its value to nil. When no node is free, a rehash
// chooses new sizes for both parts.
//
// This file is derived from ltable.c, which carries this notice:
//
// Copyright (C) 1994-2012 Lua.org, PUC-Rio.  All rights reserved.
//
// Permission is hereby granted, free of charge, to any person obtaining
// a copy of this software and associated documentation files (the
// "Software"), to deal in the Software without restriction, including
// without limitation the rights to use, copy, modify, merge, publish,
// distribute, sublicense, and/or sell copies of the Software, and to
// permit persons to whom the Software is furnished to do so, subject to
// the following conditions:
//
// The above copyright notice and this permission notice shall be
// included in all copies or substantial portions of the Software.
//
// THE SOFTWARE IS PROVIDED "AS IS", WITHOUT WARRANTY OF ANY KIND,
// EXPRESS OR IMPLIED, INCLUDING BUT NOT LIMITED TO THE WARRANTIES OF
// MERCHANTABILITY, FITNESS FOR A PARTICULAR PURPOSE AND NONINFRINGEMENT.
// IN NO EVENT SHALL THE AUTHORS OR COPYRIGHT HOLDERS BE LIABLE FOR ANY
// CLAIM, DAMAGES OR OTHER LIABILITY, WHETHER IN AN ACTION OF CONTRACT,
// TORT OR OTHERWISE, ARISING FROM, OUT OF OR IN CONNECTION WITH THE
// SOFTWARE OR THE USE OR OTHER DEALINGS IN THE SOFTWARE.
#include <algorithm>
#include <array>
#include <bit>
#include <climits>
#include <cmath>
#include <cstdint>
#include <cstring>
#include <span>

#include "commands/scripting/lua/internals.h"

namespace kiwi::lua::overrides {

// Lua's own functions, and the value by whose address it recognizes a missing key.
extern Value lua_missing asm("luaO_nilobject_");
void LuaLink(lua_State* L, void* object, uint8_t type) asm("_Z9luaC_linkP9lua_StateP8GCObjecth");
void LuaMarkAgain(lua_State* L, Table* table) asm("_Z16luaC_barrierbackP9lua_StateP5Table");
[[noreturn]] void LuaRaise(lua_State* L, const char* format,
                           ...) asm("_Z13luaG_runerrorP9lua_StatePKcz");

// The replacements, which Lua calls.
Table* NewTable(lua_State* L, int array_size,
                int node_count) asm("__wrap__Z8luaH_newP9lua_Stateii");
void FreeTable(lua_State* L, Table* table) asm("__wrap__Z9luaH_freeP9lua_StateP5Table");
void ResizeArray(lua_State* L, Table* table,
                 int size) asm("__wrap__Z16luaH_resizearrayP9lua_StateP5Tablei");
Value* Get(Table* table, const Value* key) asm("__wrap__Z8luaH_getP5TablePK10lua_TValue");
Value* GetAt(Table* table, int index) asm("__wrap__Z11luaH_getnumP5Tablei");
Value* GetField(Table* table, String* name) asm("__wrap__Z11luaH_getstrP5TableP7TString");
Value* Set(lua_State* L, Table* table,
           const Value* key) asm("__wrap__Z8luaH_setP9lua_StateP5TablePK10lua_TValue");
Value* SetAt(lua_State* L, Table* table,
             int index) asm("__wrap__Z11luaH_setnumP9lua_StateP5Tablei");
Value* SetField(lua_State* L, Table* table,
                String* name) asm("__wrap__Z11luaH_setstrP9lua_StateP5TableP7TString");
int Next(lua_State* L, Table* table,
         Value* key) asm("__wrap__Z9luaH_nextP9lua_StateP5TableP10lua_TValue");
int Length(Table* table) asm("__wrap__Z9luaH_getnP5Table");

namespace {

constexpr int kLog2SizeMax = 26;  // for each part of a table
// The collector gives this type to the key of a removed entry, if that key is an object.
constexpr int kDeadKeyType = LUA_TTHREAD + 3;

// The hash part of all tables that have none. It is never written.
constexpr Node kNoNodes = {};

size_t NodeCount(const Table& table) { return size_t{1} << table.log2_node_count; }
bool HasNodes(const Table& table) { return table.nodes != &kNoNodes; }
bool IsNil(const Value& value) { return value.type == LUA_TNIL; }
bool IsObject(const Value& value) { return value.type >= LUA_TSTRING; }
Value NumberValue(lua_Number number) { return {.number = number, .type = LUA_TNUMBER}; }
int CeilLog2(int number) { return std::bit_width(static_cast<unsigned>(number - 1)); }

// Copies field by field, because one wide load would have to wait for the two recent stores.
void Assign(Value* to, const Value& from) {
  std::memcpy(&to->number, &from.number, sizeof(from.number));
  to->type = from.type;
}

// Returns `key` if it is an integer from 1 to `last`, and otherwise 0.
int IndexUpTo(const Value& key, int last) {
  if (key.type != LUA_TNUMBER || !(key.number >= 1 && key.number <= last)) return 0;
  const int index = static_cast<int>(key.number);
  return index == key.number ? index : 0;
}

// --- lookups ---

Node* NodeByMask(const Table& table, uint32_t hash) {
  return &table.nodes[hash & (NodeCount(table) - 1)];
}

// Numbers and addresses often have equal low bits, so they are divided by an odd number.
Node* NodeByRemainder(const Table& table, uint32_t hash) {
  return &table.nodes[hash % (static_cast<uint32_t>(NodeCount(table) - 1) | 1)];
}

Node* MainNodeOfNumber(const Table& table, lua_Number number) {
  const auto bits = std::bit_cast<uint64_t>(number);
  if (bits << 1 == 0) return table.nodes;  // 0 and -0 are the same key.
  return NodeByRemainder(table, static_cast<uint32_t>(bits + (bits >> 32)));
}

inline Node* MainNode(const Table& table, const Value& key) {
  switch (key.type) {
    case LUA_TSTRING:
      return NodeByMask(table, static_cast<const String*>(key.pointer)->hash);
    case LUA_TNUMBER:
      return MainNodeOfNumber(table, key.number);
    case LUA_TBOOLEAN:
      return NodeByMask(table, static_cast<uint32_t>(key.boolean));
    default:
      return NodeByRemainder(table,
                             static_cast<uint32_t>(reinterpret_cast<uintptr_t>(key.pointer)));
  }
}

bool IsSameKey(const Value& left, const Value& right) {
  if (left.type != right.type) return false;
  if (left.type == LUA_TNUMBER) return left.number == right.number;
  return left.type == LUA_TBOOLEAN ? left.boolean == right.boolean : left.pointer == right.pointer;
}

// Returns `found`. Callers end with this call, so that their usual path needs no stack frame.
[[gnu::noinline]] Value* ChargeCollisions(int64_t collisions, Value* found) {
  PayVisits(t_running, collisions);
  return found;
}

// Returns the value of the first node in a chain that `matches`, or &lua_missing. Every walk along
// a chain goes through this function, which charges for it.
template <typename Predicate>
[[gnu::always_inline]] inline Value* FindInChain(Node* node, Predicate matches) {
  if (matches(*node)) return &node->value;
  int64_t collisions = 1;
  for (node = node->next; node != nullptr && !matches(*node); node = node->next) ++collisions;
  Value* const found = node != nullptr ? &node->value : &lua_missing;
  return collisions <= kFreeCollisionsMax ? found : ChargeCollisions(collisions, found);
}

// Returns the node that holds `value`.
Node* NodeOf(Value* value) { return reinterpret_cast<Node*>(value); }

[[gnu::always_inline]] inline Value* FindNumber(const Table& table, lua_Number number) {
  return FindInChain(MainNodeOfNumber(table, number), [number](const Node& node) {
    return node.key.type == LUA_TNUMBER && node.key.number == number;
  });
}

[[gnu::always_inline]] inline Value* FindString(const Table& table, const String* string) {
  return FindInChain(NodeByMask(table, string->hash), [string](const Node& node) {
    return node.key.type == LUA_TSTRING && node.key.pointer == string;
  });
}

[[gnu::noinline]] Value* FindOther(const Table& table, const Value& key) {
  if (IsNil(key)) return &lua_missing;
  return FindInChain(MainNode(table, key),
                     [&key](const Node& node) { return IsSameKey(node.key, key); });
}

// --- sizes ---

template <typename Element>
Element* Reallocate(lua_State* L, Element* block, size_t old_count, size_t count) {
  return static_cast<Element*>(
      LuaAllocate(L, block, old_count * sizeof(Element), count * sizeof(Element)));
}

void GrowArray(lua_State* L, Table* table, int size) {
  if (size <= table->array_size) return;
  table->array = Reallocate(L, table->array, table->array_size, size);
  for (int i = table->array_size; i < size; ++i) table->array[i].type = LUA_TNIL;
  table->array_size = size;
}

// Gives the table an empty hash part with at least `count` nodes. The caller frees the old one.
inline void ReplaceNodes(lua_State* L, Table* table, int count) {
  if (count == 0) {
    table->last_free = table->nodes = const_cast<Node*>(&kNoNodes);
    table->log2_node_count = 0;
    return;
  }
  const int log2_count = CeilLog2(count);
  if (log2_count > kLog2SizeMax) LuaRaise(L, "table overflow");
  table->nodes = Reallocate<Node>(L, nullptr, 0, size_t{1} << log2_count);
  table->log2_node_count = static_cast<uint8_t>(log2_count);
  table->last_free = table->nodes + NodeCount(*table);
  for (Node& node : std::span(table->nodes, table->last_free)) {
    node.key.type = node.value.type = LUA_TNIL;
    node.next = nullptr;
  }
}

// A charge may stop the script in the middle, and leave the table inconsistent. That is safe,
// because Lua is never resumed after a stop, and the next call restores the heap.
void Resize(lua_State* L, Table* table, int array_size, int node_count) {
  const int old_array_size = table->array_size;
  const std::span<Node> old_nodes(table->nodes, HasNodes(*table) ? NodeCount(*table) : 0);
  GrowArray(L, table, array_size);
  ReplaceNodes(L, table, node_count);
  if (array_size < old_array_size) {
    table->array_size = array_size;
    for (int i = array_size; i < old_array_size; ++i) {
      if (!IsNil(table->array[i])) Assign(SetAt(L, table, i + 1), table->array[i]);
    }
    table->array = Reallocate(L, table->array, old_array_size, array_size);
  }
  for (auto node = old_nodes.rbegin(); node != old_nodes.rend(); ++node) {
    if (!IsNil(node->value)) Assign(Set(L, table, &node->key), node->value);
  }
  if (!old_nodes.empty()) Reallocate(L, old_nodes.data(), old_nodes.size(), 0);
}

// Counts the keys of a table, to choose the sizes of its parts.
struct KeyCensus {
  int keys = 0;
  int indexes = 0;  // the keys that an array part could hold
  // Element i counts the indexes above 2^(i-1) and up to 2^i.
  std::array<int, kLog2SizeMax + 1> by_log2 = {};

  void AddKey(const Value& key) {
    ++keys;
    if (const int index = IndexUpTo(key, 1 << kLog2SizeMax)) {
      ++indexes;
      ++by_log2[CeilLog2(index)];
    }
  }

  void AddArray(const Table& table) {
    for (int log2 = 0, begin = 0; log2 <= kLog2SizeMax && begin < table.array_size; ++log2) {
      const int end = std::min(1 << log2, table.array_size);
      const auto count =
          static_cast<int>(std::count_if(table.array + begin, table.array + end,
                                         [](const Value& value) { return !IsNil(value); }));
      keys += count;
      indexes += count;
      by_log2[log2] += count;
      begin = end;
    }
  }
};

// Resizes the table for its keys and `new_key`. The array part becomes the largest power of two
// that is more than half full.
[[gnu::noinline]] void Rehash(lua_State* L, Table* table, const Value& new_key) {
  // A full table in which keys come and go is rehashed at every insertion. The charge comes first,
  // because a script can catch a failure to allocate, and try again.
  Surcharge(L, table->array_size / 4);
  PayVisits(L, 2 * static_cast<int64_t>(NodeCount(*table)));
  KeyCensus census;
  census.AddArray(*table);
  for (const Node& node : std::span(table->nodes, NodeCount(*table))) {
    if (!IsNil(node.value)) census.AddKey(node.key);
  }
  census.AddKey(new_key);
  int array_size = 0;
  int in_array = 0;
  for (int log2 = 0, indexes = 0; log2 <= kLog2SizeMax && (1 << log2) / 2 < census.indexes;
       ++log2) {
    indexes += census.by_log2[log2];
    if (census.by_log2[log2] > 0 && indexes > (1 << log2) / 2) {
      array_size = 1 << log2;
      in_array = indexes;
    }
  }
  Resize(L, table, array_size, census.keys - in_array);
}

// --- insertions ---

// Returns null if the hash part is full.
Node* TakeFreeNode(Table* table) {
  while (table->last_free > table->nodes) {
    if (IsNil((--table->last_free)->key)) return table->last_free;
  }
  return nullptr;
}

// Returns the node for a new key whose main node is occupied. An occupant that belongs to another
// chain moves to `spare`.
Node* ResolveCollision(const Table& table, Node* main, Node* spare) {
  Node* const occupants_main = MainNode(table, main->key);
  if (occupants_main == main) {
    spare->next = main->next;
    main->next = spare;
    return spare;
  }
  NodeOf(FindInChain(occupants_main, [main](const Node& node) {
    return node.next == main;
  }))->next = spare;
  *spare = *main;
  main->next = nullptr;
  main->value.type = LUA_TNIL;
  return main;
}

// Adds a key that the table does not have, and returns its value, which is nil.
[[gnu::noinline]] Value* Insert(lua_State* L, Table* table, const Value& key) {
  if (IsNil(key)) LuaRaise(L, "table index is nil");
  if (key.type == LUA_TNUMBER && std::isnan(key.number)) LuaRaise(L, "table index is NaN");
  Node* node = MainNode(*table, key);
  if (!IsNil(node->value) || node == &kNoNodes) {
    Node* const spare = TakeFreeNode(table);
    if (spare == nullptr) {
      Rehash(L, table, key);
      table->absent_metamethods = 0;
      Value* const value = Get(table, &key);
      return value != &lua_missing ? value : Insert(L, table, key);
    }
    node = ResolveCollision(*table, node, spare);
  }
  Assign(&node->key, key);
  if ((table->marks & kBlack) != 0 && IsObject(key) &&
      (static_cast<const Object*>(key.pointer)->marks & kWhites) != 0) {
    LuaMarkAgain(L, table);
  }
  return &node->value;
}

bool IsCheap(lua_State* L) {
  const HeapState* const heap = FindHeap(L);
  return heap != nullptr && Follows(heap->feature_level, keyspace::old::kCheapLua);
}

// Calls Insert. Version 0.9 charged only for the array part of a rehash, and only in this place.
Value* InsertByIndex(lua_State* L, Table* table, const Value& key) {
  const Node* const nodes = table->nodes;
  Value* const value = Insert(L, table, key);
  if (table->nodes != nodes && IsCheap(L)) Owe(L, table->array_size / 4);
  return value;
}

// --- traversals ---
//
// The places of a table are the slots of its array part, followed by its nodes.

// Returns the place at which a traversal continues after `key`, whose entry may have been removed.
size_t PlaceAfter(lua_State* L, const Table& table, const Value& key) {
  if (IsNil(key)) return 0;
  if (const int index = IndexUpTo(key, table.array_size)) return index;
  Value* const value = FindInChain(MainNode(table, key), [&key](const Node& node) {
    return IsSameKey(node.key, key) ||
           (node.key.type == kDeadKeyType && IsObject(key) && node.key.pointer == key.pointer);
  });
  if (value == &lua_missing) LuaRaise(L, "invalid key to 'next'");
  return table.array_size + (NodeOf(value) - table.nodes) + 1;
}

// Replaces key[0] with the next key, and sets key[1] to its value. Returns 0 after the last key.
int Advance(lua_State* L, const Table& table, Value* key) {
  const auto array_size = static_cast<size_t>(table.array_size);
  size_t place = PlaceAfter(L, table, *key);
  for (; place < array_size; ++place) {
    if (IsNil(table.array[place])) continue;
    Assign(&key[0], NumberValue(static_cast<int>(place) + 1));
    Assign(&key[1], table.array[place]);
    return 1;
  }
  for (const Node& node : std::span(table.nodes, NodeCount(table)).subspan(place - array_size)) {
    if (IsNil(node.value)) continue;
    Assign(&key[0], node.key);
    Assign(&key[1], node.value);
    return 1;
  }
  return 0;
}

// Returns the key's place, or 0 if the key is missing.
size_t PlaceOf(Table* table, const Value* key) {
  const auto value = reinterpret_cast<uintptr_t>(Get(table, key));
  const auto array_size = static_cast<size_t>(table->array_size);
  const size_t in_array = (value - reinterpret_cast<uintptr_t>(table->array)) / sizeof(Value);
  if (in_array < array_size) return in_array;
  const size_t in_nodes = (value - reinterpret_cast<uintptr_t>(table->nodes)) / sizeof(Node);
  return in_nodes < NodeCount(*table) ? array_size + in_nodes : 0;
}

// --- lengths ---
//
// The length of a table is a border: an index that is present or 0, and whose successor is absent.

template <typename Predicate>
int BisectForBorder(size_t present, size_t absent, Predicate has) {
  while (absent - present > 1) {
    const size_t middle = (present + absent) / 2;
    if (has(middle)) {
      present = middle;
    } else {
      absent = middle;
    }
  }
  return static_cast<int>(present);
}

// Finds a border beyond the array part, by doubling an index until it is absent. If the index would
// overflow, scans the table from 1 instead.
[[gnu::noinline]] int FindBorderInNodes(Table* table) {
  constexpr int64_t kProbeWork = 2;
  int64_t probes = 0;
  const auto has = [&](size_t index) {
    ++probes;
    return !IsNil(*GetAt(table, static_cast<int>(index)));
  };
  auto present = static_cast<size_t>(table->array_size);
  size_t absent = present + 1;
  for (; absent <= INT_MAX && has(absent); absent *= 2) present = absent;
  int border = 0;
  if (absent <= INT_MAX) {
    border = BisectForBorder(present, absent, has);
  } else {
    while (has(border + 1)) ++border;
    if (border >= table->array_size && IsCheap(t_running)) Pay(t_running, border);
  }
  if (probes > 1) Surcharge(t_running, kProbeWork * probes);
  return border;
}

}  // namespace

Table* NewTable(lua_State* L, int array_size, int node_count) {
  auto* const table = Reallocate<Table>(L, nullptr, 0, 1);
  LuaLink(L, table, LUA_TTABLE);
  table->absent_metamethods = UINT8_MAX;
  table->metatable = nullptr;
  table->array = nullptr;
  table->array_size = 0;
  ReplaceNodes(L, table, 0);  // The table must be valid if an allocation fails.
  GrowArray(L, table, array_size);
  if (node_count != 0) ReplaceNodes(L, table, node_count);
  return table;
}

void FreeTable(lua_State* L, Table* table) {
  if (HasNodes(*table)) Reallocate(L, table->nodes, NodeCount(*table), 0);
  if (table->array_size != 0) Reallocate(L, table->array, table->array_size, 0);
  Reallocate(L, table, 1, 0);
}

void ResizeArray(lua_State* L, Table* table, int size) {
  Resize(L, table, size, HasNodes(*table) ? static_cast<int>(NodeCount(*table)) : 0);
}

Value* Get(Table* table, const Value* key) {
  if (key->type == LUA_TSTRING) return FindString(*table, static_cast<String*>(key->pointer));
  if (key->type != LUA_TNUMBER) return FindOther(*table, *key);
  const int index = IndexUpTo(*key, table->array_size);
  return index != 0 ? &table->array[index - 1] : FindNumber(*table, key->number);
}

Value* GetAt(Table* table, int index) {
  return index >= 1 && index <= table->array_size ? &table->array[index - 1]
                                                  : FindNumber(*table, index);
}

Value* GetField(Table* table, String* name) { return FindString(*table, name); }

Value* Set(lua_State* L, Table* table, const Value* key) {
  table->absent_metamethods = 0;
  Value* const value = Get(table, key);
  return value != &lua_missing ? value : InsertByIndex(L, table, *key);
}

Value* SetAt(lua_State* L, Table* table, int index) {
  Value* const value = GetAt(table, index);
  return value != &lua_missing ? value : InsertByIndex(L, table, NumberValue(index));
}

Value* SetField(lua_State* L, Table* table, String* name) {
  Value* const value = GetField(table, name);
  return value != &lua_missing ? value : Insert(L, table, {.pointer = name, .type = LUA_TSTRING});
}

// A table keeps the slots of removed entries, so one step of a traversal may skip millions of them.
// In a large table, each step is charged for the slots that it skips.
int Next(lua_State* L, Table* table, Value* key) {
  constexpr size_t kSmallPlacesMax = 64;
  constexpr size_t kPlacesPerUnit = 4;
  Pay(L, 2);
  const size_t places = static_cast<size_t>(table->array_size) + NodeCount(*table);
  if (places <= kSmallPlacesMax) return Advance(L, *table, key);
  const size_t from = PlaceOf(table, key);
  const int found = Advance(L, *table, key);
  const size_t to = found != 0 ? PlaceOf(table, key) : places;
  Pay(L, static_cast<int64_t>((to - from) / kPlacesPerUnit));
  return found;
}

int Length(Table* table) {
  constexpr int kFreeSearchSizeMax = 256;
  const int size = table->array_size;
  if (size == 0 || !IsNil(table->array[size - 1]))
    return HasNodes(*table) ? FindBorderInNodes(table) : size;
  const int border = BisectForBorder(
      0, size, [array = table->array](size_t index) { return !IsNil(array[index - 1]); });
  if (size > kFreeSearchSizeMax) Surcharge(t_running, CeilLog2(size) / 2);
  return border;
}

}  // namespace kiwi::lua::overrides
