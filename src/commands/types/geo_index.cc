#include "commands/types/geo_index.h"

#include <algorithm>
#include <cmath>

namespace kiwi::commands {
namespace {

constexpr int kDepthMax = 26;

// Puts a zero before each of the 32 bits.
uint64_t SpreadBits(uint64_t bits) {
  bits &= 0xffffffff;
  bits = (bits | (bits << 16)) & 0x0000ffff0000ffff;
  bits = (bits | (bits << 8)) & 0x00ff00ff00ff00ff;
  bits = (bits | (bits << 4)) & 0x0f0f0f0f0f0f0f0f;
  bits = (bits | (bits << 2)) & 0x3333333333333333;
  return (bits | (bits << 1)) & 0x5555555555555555;
}

// Takes every second bit.
uint64_t Gather(uint64_t bits) {
  bits &= 0x5555555555555555;
  bits = (bits | (bits >> 1)) & 0x3333333333333333;
  bits = (bits | (bits >> 2)) & 0x0f0f0f0f0f0f0f0f;
  bits = (bits | (bits >> 4)) & 0x00ff00ff00ff00ff;
  bits = (bits | (bits >> 8)) & 0x0000ffff0000ffff;
  return (bits | (bits >> 16)) & 0x00000000ffffffff;
}

// Where the n-th of 2^depth equal parts of [-max, max] begins.
double Edge(uint64_t n, int depth, double max) {
  return -max + static_cast<double>(n) / static_cast<double>(uint64_t{1} << depth) * (2 * max);
}

uint64_t PartOf(double degrees, int depth, double max) {
  return static_cast<uint64_t>((degrees + max) / (2 * max) *
                               static_cast<double>(uint64_t{1} << depth));
}

double Middle(uint64_t n, double max) {
  const double middle = (Edge(n, kDepthMax, max) + Edge(n + 1, kDepthMax, max)) / 2;
  return std::clamp(middle, -max, max);
}

// Sorted sets may have scores that no place has. They give what Redis gives on x86-64.
uint64_t BitsOf(double score) {
  constexpr double kSignBit = 0x1p63;
  if (score >= -kSignBit && score < kSignBit) {
    return static_cast<uint64_t>(static_cast<int64_t>(score));
  }
  if (score >= kSignBit) return score < 2 * kSignBit ? static_cast<uint64_t>(score) : 0;
  return uint64_t{1} << 63;
}

}  // namespace

double ScoreOf(const Place& place) { return Cell(place, kDepthMax).scores().begin; }

Place PlaceOf(double score) {
  const uint64_t bits = BitsOf(score);
  return {Middle(Gather(bits >> 1), kLongitudeMax), Middle(Gather(bits), kLatitudeMax)};
}

std::string GeohashText(const Place& place) {
  constexpr std::string_view kLetters = "0123456789bcdefghjkmnpqrstuvwxyz";
  constexpr int kLetterBits = 5;
  constexpr int kWholeLetters = 2 * kDepthMax / kLetterBits;
  // The whole Earth here, from pole to pole.
  const uint64_t bits = Cell(place, kDepthMax, 90).bits();
  std::string text;
  for (int i = 1; i <= kWholeLetters; ++i) {
    text += kLetters[(bits >> (2 * kDepthMax - i * kLetterBits)) & 31];
  }
  return text + '0';  // two bits are left of the last letter; Redis leaves them out
}

Cell::Cell(const Place& place, int depth, double latitude_max)
    : depth_(depth),
      column_(PartOf(place.longitude, depth, kLongitudeMax)),
      row_(PartOf(place.latitude, depth, latitude_max)) {}

Cell Cell::Neighbour(int east, int north) const {
  const uint64_t mask = (uint64_t{1} << depth_) - 1;
  Cell cell = *this;
  if (east != 0) cell.column_ = (column_ + static_cast<uint64_t>(east)) & mask;
  if (north != 0) cell.row_ = (row_ + static_cast<uint64_t>(north)) & mask;
  return cell;
}

Cell::Edges Cell::edges() const {
  return {.west = Edge(column_, depth_, kLongitudeMax),
          .south = Edge(row_, depth_, kLatitudeMax),
          .east = Edge(column_ + 1, depth_, kLongitudeMax),
          .north = Edge(row_ + 1, depth_, kLatitudeMax)};
}

uint64_t Cell::bits() const { return SpreadBits(column_) << 1 | SpreadBits(row_); }

Cell::Scores Cell::scores() const {
  const int shift = 2 * (kDepthMax - depth_);
  return {static_cast<double>(bits() << shift), static_cast<double>((bits() + 1) << shift)};
}

}  // namespace kiwi::commands
