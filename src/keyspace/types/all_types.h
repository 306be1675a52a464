// The data types, one row each. ROW(Name) defines Type::kName, and the type must define kNameType
// (types/type.h). The position is the type's number in the stored format, so add new types at the
// end, up to 16 in all.
#pragma once

#define KIWI_TYPES(ROW) \
  ROW(String)           \
  ROW(List)             \
  ROW(Set)              \
  ROW(Zset)             \
  ROW(Hash)             \
  ROW(Stream)
