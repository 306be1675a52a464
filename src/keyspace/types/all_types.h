// The list of data types. ROW(Name) defines the enumerator Type::kName, and the type's
// implementation must define the TypeSpec kNameType (types/type.h). A row's position is the type's
// number in the stored format, so add new types at the end. There can be at most 16.
#pragma once

#define KIWI_TYPES(ROW) \
  ROW(String)           \
  ROW(List)             \
  ROW(Set)              \
  ROW(Zset)             \
  ROW(Hash)             \
  ROW(Stream)           \
  ROW(Json)
