// Encodes structs as bytes, field by field (docs/formats.md, "Fields").
//
// Supported are integers, enumerations, strings, vectors, optionals, variants, and structs that
// list their fields:
//
//   struct Address {
//     std::string host;
//     int port = 0;
//     static auto Fields(auto& a) { return std::tie(a.host, a.port); }
//   };
//
// To extend a struct, add the field at the end of its list. Older builds skip the field, and newer
// ones keep its default if it is missing. To extend a variant, add the alternative at the end;
// older builds cannot decode it. A struct with a method `bool Valid() const` decodes only if that
// returns true. An enumeration decodes to any value of its underlying type. A decoded string_view
// points into the input. An enumeration whose stored numbers differ from its own declares a
// function Renumbered, which must be its own inverse.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <type_traits>
#include <utility>
#include <variant>
#include <vector>

#include "base/coding.h"

namespace kiwi {

template <typename T>
constexpr T Renumbered(T value) {
  return value;
}

template <typename T>
void Put(std::string* out, const T& value) {
  if constexpr (std::is_enum_v<T> || std::is_unsigned_v<T>) {
    PutVarint(out, static_cast<uint64_t>(Renumbered(value)));
  } else if constexpr (std::is_integral_v<T>) {
    PutVarint(out, ZigZag(value));
  } else if constexpr (std::is_same_v<T, std::string> || std::is_same_v<T, std::string_view>) {
    PutLengthPrefixed(out, value);
  } else if constexpr (requires { T::Fields(value); }) {
    std::string fields;
    std::apply([&](const auto&... field) { (Put(&fields, field), ...); }, T::Fields(value));
    PutLengthPrefixed(out, fields);
  } else if constexpr (requires { value.has_value(); }) {
    PutVarint(out, value.has_value());
    if (value) Put(out, *value);
  } else if constexpr (requires { std::variant_size<T>::value; }) {
    PutVarint(out, value.index());
    std::visit([out](const auto& alternative) { Put(out, alternative); }, value);
  } else {
    PutVarint(out, value.size());
    for (const auto& item : value) Put(out, item);
  }
}

template <typename T>
bool Get(std::string_view* in, T* value);

// Reads the next field of a struct. If the input has ended, the field keeps its default value; a
// default struct must still pass its Valid() check.
template <typename T>
bool GetField(std::string_view* in, T* field) {
  if (!in->empty()) return Get(in, field);
  if constexpr (requires { T::Fields(*field); }) {
    std::string_view no_fields("\0", 1);
    return Get(&no_fields, field);
  }
  return true;
}

// Reads a value from the start of `*in` into a default-constructed `*value`. Returns false if it is
// malformed.
template <typename T>
bool Get(std::string_view* in, T* value) {
  uint64_t number = 0;
  std::string_view bytes;
  if constexpr (std::is_enum_v<T> || std::is_unsigned_v<T>) {
    if (!GetVarint(in, &number)) return false;
    *value = Renumbered(static_cast<T>(number));
    return static_cast<uint64_t>(static_cast<T>(number)) == number;
  } else if constexpr (std::is_integral_v<T>) {
    if (!GetVarint(in, &number)) return false;
    *value = static_cast<T>(UnZigZag(number));
    return *value == UnZigZag(number);
  } else if constexpr (std::is_same_v<T, std::string> || std::is_same_v<T, std::string_view>) {
    if (!GetLengthPrefixed(in, &bytes)) return false;
    *value = bytes;
    return true;
  } else if constexpr (requires { T::Fields(*value); }) {
    const auto get_all = [&](auto&... field) { return (GetField(&bytes, &field) && ...); };
    if (!GetLengthPrefixed(in, &bytes) || !std::apply(get_all, T::Fields(*value))) return false;
    if constexpr (requires { value->Valid(); }) return value->Valid();
    return true;
  } else if constexpr (requires { value->has_value(); }) {
    return GetVarint(in, &number) && (number == 0 || Get(in, &value->emplace()));
  } else if constexpr (requires { std::variant_size<T>::value; }) {
    const auto get_one = [&]<size_t... kIndex>(std::index_sequence<kIndex...>) {
      return ((number == kIndex && Get(in, &value->template emplace<kIndex>())) || ...);
    };
    return GetVarint(in, &number) && get_one(std::make_index_sequence<std::variant_size_v<T>>());
  } else {
    if (!GetVarint(in, &number) || number > in->size()) return false;
    for (value->clear(); number > 0; --number) {
      if (!Get(in, &value->emplace_back())) return false;
    }
    return true;
  }
}

template <typename T>
std::string Encode(const T& value) {
  std::string out;
  Put(&out, value);
  return out;
}

// Returns nullopt if the bytes are malformed.
template <typename T>
std::optional<T> Decode(std::string_view bytes) {
  T value{};
  if (!Get(&bytes, &value) || !bytes.empty()) return std::nullopt;
  return value;
}

}  // namespace kiwi
