// Prints packed values as JSON text, byte for byte as Redis does.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

#include "keyspace/json/meter.h"
#include "keyspace/json/value.h"

namespace kiwi::json {

// The whitespace of the text, which is compact by default.
struct Format {
  std::string_view indent;   // Begins a line, once for each enclosing container.
  std::string_view newline;  // Precedes each item of a container, and its closing bracket.
  std::string_view space;    // Follows the colon after a name.
};

// Appends text to a string. The text is incomplete if the meter runs out.
class Printer {
 public:
  // All arguments must outlive the printer.
  Printer(std::string* out, Meter& meter, const Format& format = {})
      : out_(*out), meter_(meter), format_(format), held_(out->size()) {}

  void Print(Value value);

  // These print a container that is no part of a document. Call Item before each element of an
  // array, and Name before each value of an object.
  void Open(char bracket);
  void Item();
  void Name(std::string_view name);
  void Close(char bracket);

 private:
  void PrintValue(Value value);
  void PrintString(std::string_view text);
  void PrintInteger(Integer value);
  void PrintDouble(double value);
  void BreakLine();
  // Charges the meter for the text so far, and for `more` bytes. Returns false if it has run out.
  bool Reserve(size_t more);
  bool ReserveWhitespace(size_t bytes);

  std::string& out_;
  Meter& meter_;
  const Format format_;
  size_t held_;  // The size of out_ up to which the meter has been charged.
  size_t depth_ = 0;
  bool has_items_ = false;  // True if the innermost open container has an item.
};

// Returns the compact text, which takes at most six times the packed size.
std::string ToText(Value value);

}  // namespace kiwi::json
