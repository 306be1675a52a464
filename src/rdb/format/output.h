// Lengths and strings as RDB files and DUMP payloads hold them, for dump_format.cc and its parts.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

namespace kiwi::commands {

void PutLength(std::string* out, uint64_t n);
void PutString(std::string* out, std::string_view bytes);
void PutFooter(std::string* out);  // version and checksum

// Each takes what it reads off `in`. False: it is cut short or malformed.
bool GetPlainLength(std::string_view* in, uint64_t* n);
bool GetString(std::string_view* in, std::string* out);

}  // namespace kiwi::commands
