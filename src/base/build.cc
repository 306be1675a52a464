#include "base/build.h"

#include <elf.h>
#include <link.h>
#include <spdlog/fmt/fmt.h>
#include <spdlog/fmt/ranges.h>

#include <algorithm>
#include <cstring>

namespace kiwi {
namespace {

constexpr size_t kIdBytesShown = 8;

// Searches ELF notes for the build id. Each note consists of a header, an owner name and the
// content; the name and the content are each padded to a multiple of four bytes.
std::string FindBuildId(const char* notes, size_t size) {
  const auto padded = [](size_t n) { return (n + 3) & ~size_t{3}; };
  while (size > sizeof(ElfW(Nhdr))) {
    ElfW(Nhdr) note;
    std::memcpy(&note, notes, sizeof(note));
    const size_t content = sizeof(note) + padded(note.n_namesz);
    const size_t whole = content + padded(note.n_descsz);
    if (whole > size) return {};
    const std::string_view owner(notes + sizeof(note), note.n_namesz);
    if (note.n_type == NT_GNU_BUILD_ID && owner == std::string_view("GNU\0", 4)) {
      const auto* const id = reinterpret_cast<const unsigned char*>(notes) + content;
      const size_t shown = std::min<size_t>(note.n_descsz, kIdBytesShown);
      return fmt::format("{:02x}", fmt::join(id, id + shown, ""));
    }
    notes += whole;
    size -= whole;
  }
  return {};
}

// Callback for dl_iterate_phdr, which visits the program before its libraries. Returns 1 to stop
// after the program.
int OnObject(dl_phdr_info* object, size_t, void* found) {
  for (int i = 0; i < object->dlpi_phnum; ++i) {
    const auto& part = object->dlpi_phdr[i];
    if (part.p_type != PT_NOTE) continue;
    const auto* const notes = reinterpret_cast<const char*>(object->dlpi_addr + part.p_vaddr);
    std::string id = FindBuildId(notes, part.p_memsz);
    if (id.empty()) continue;
    *static_cast<std::string*>(found) = std::move(id);
    break;
  }
  return 1;
}

}  // namespace

constexpr std::string_view kKiwiVersion = KIWI_VERSION;

const std::string& BuildId() {
  static const auto* const id = [] {
    auto* const text = new std::string;
    dl_iterate_phdr(OnObject, text);
    if (text->empty()) *text = "0";
    return text;
  }();
  return *id;
}

}  // namespace kiwi
