// Runs the fuzz targets without libFuzzer.
//
//   fuzz_replay TARGET [MUTATIONS]  Replays the target's corpus, and then mutations of it from a
//                                   fixed seed, so that each run of the tests is the same.
//   fuzz_replay TARGET SEED COUNT   Prints so many mutations instead, each followed by a NUL.
#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <cstdio>
#include <filesystem>
#include <fstream>
#include <iostream>
#include <iterator>
#include <random>
#include <string>
#include <string_view>
#include <vector>

#include "testing/source_dir.h"

using RunFunction = int(const uint8_t* data, size_t size);
using MutateFunction = size_t(uint8_t* data, size_t size, size_t size_max, unsigned seed);

#define KIWI_FUZZ_TARGET(name)       \
  extern "C" RunFunction name##_run; \
  extern "C" [[gnu::weak]] MutateFunction name##_mutate;
#include "fuzz_targets.inc"
#undef KIWI_FUZZ_TARGET

namespace {

struct Target {
  std::string_view name;
  RunFunction* run;
  MutateFunction* mutate;  // Null unless the target has its own mutator.
};

const Target kTargets[] = {
#define KIWI_FUZZ_TARGET(name) {#name, name##_run, name##_mutate},
#include "fuzz_targets.inc"
#undef KIWI_FUZZ_TARGET
};

constexpr int kMutations = 20000;
// The inputs of a target with its own mutator are valid, and so take longer.
constexpr int kCustomMutations = 1000;
constexpr size_t kCustomBytesMax = 65536;

void Run(const Target& target, const std::string& input) {
  target.run(reinterpret_cast<const uint8_t*>(input.data()), input.size());
}

std::string Mutate(const Target& target, std::string input, std::mt19937* random) {
  const int edits = 1 + static_cast<int>((*random)() % 4);
  if (target.mutate != nullptr) {
    size_t size = input.size();
    input.resize(kCustomBytesMax);
    for (int i = 0; i < 2 * edits; ++i) {
      size = target.mutate(reinterpret_cast<uint8_t*>(input.data()), size, input.size(),
                           static_cast<unsigned>((*random)()));
    }
    return input.substr(0, size);
  }
  for (int i = 0; i < edits; ++i) {
    const size_t at = input.empty() ? 0 : (*random)() % input.size();
    switch ((*random)() % 4) {
      case 0:
        input.insert(at, 1, static_cast<char>((*random)()));
        break;
      case 1:
        if (!input.empty()) input[at] = static_cast<char>((*random)());
        break;
      case 2:
        if (!input.empty()) input.erase(at, 1 + (*random)() % 8);
        break;
      default:
        input.insert(at, input.substr(at / 2, (*random)() % 16));
    }
  }
  return input;
}

std::vector<std::string> ReadCorpus(const Target& target) {
  std::vector<std::string> corpus = {"", "*1\r\n$4\r\nPING\r\n"};
  const auto folder = std::filesystem::path(KIWI_SOURCE_DIR "/tests/fuzz/corpus") / target.name;
  if (!std::filesystem::is_directory(folder)) return corpus;
  for (const auto& entry : std::filesystem::directory_iterator(folder)) {
    std::ifstream file(entry.path(), std::ios::binary);
    corpus.emplace_back(std::istreambuf_iterator<char>(file), std::istreambuf_iterator<char>());
  }
  std::ranges::sort(corpus);  // The order of a directory differs between file systems.
  return corpus;
}

}  // namespace

int main(int argc, char** argv) {
  const std::string_view name = argc > 1 ? argv[1] : "";
  const Target* const target = std::ranges::find(kTargets, name, &Target::name);
  if (target == std::end(kTargets)) {
    std::fputs("The first argument must name a target, such as resp_fuzz.\n", stderr);
    return 2;
  }
  if (argc == 4) {
    std::mt19937 random(static_cast<unsigned>(std::stoul(argv[2])));
    for (int i = std::stoi(argv[3]); i > 0; --i) std::cout << Mutate(*target, "", &random) << '\0';
    return 0;
  }
  const std::vector<std::string> corpus = ReadCorpus(*target);
  for (const std::string& input : corpus) Run(*target, input);
  std::mt19937 random(1);  // NOLINT: the same inputs on every run
  const int usual = target->mutate != nullptr ? kCustomMutations : kMutations;
  const int mutations = argc == 3 ? std::stoi(argv[2]) : usual;
  for (int i = 0; i < mutations; ++i)
    Run(*target, Mutate(*target, corpus[random() % corpus.size()], &random));
  std::printf("%zu inputs and %d mutations\n", corpus.size(), mutations);
  return 0;
}
