#include "base/extended.h"

#include <mpfr.h>

#include <array>

#include "base/check.h"

namespace kiwi {
namespace {

struct MpfrThreadState {
  // Sets the x87 exponent range, in which magnitudes lie in [2^-16445, 2^16384). The exponents
  // below follow MPFR's convention that significands lie in [0.5, 1).
  MpfrThreadState() {
    mpfr_set_emin(-16444);
    mpfr_set_emax(16384);
  }
  ~MpfrThreadState() { mpfr_free_cache2(MPFR_FREE_LOCAL_CACHE); }
};

}  // namespace

void PrepareMpfrThread() { thread_local const MpfrThreadState state; }

namespace {

constexpr size_t kFloatTextBytesMax = 5 * 1024;  // Redis has the same limit.
constexpr mpfr_prec_t kSignificandBits = 64;
static_assert(GMP_NUMB_BITS == kSignificandBits, "the significand must be one limb");

std::string NearestIntegerText(mpfr_srcptr number) {
  std::array<char, kFloatTextBytesMax> text;  // The largest number has 4933 digits.
  mpz_t integer;
  mpz_init(integer);
  mpfr_get_z(integer, number, MPFR_RNDN);
  mpz_get_str(text.data(), 10, integer);
  mpz_clear(integer);
  return text.data();
}

}  // namespace

// A copy of an Extended in the form that MPFR's functions take. Does not allocate.
class Extended::Mpfr {
 public:
  explicit Mpfr(const Extended& value = {}) : limb_(value.significand_) {
    PrepareMpfrThread();
    mpfr_custom_init_set(number_, value.kind_, value.exponent_, kSignificandBits, &limb_);
  }
  Mpfr(const Mpfr&) = delete;
  Mpfr& operator=(const Mpfr&) = delete;

  mpfr_ptr get() { return number_; }

  Extended ToExtended() {
    Extended value;
    value.kind_ = mpfr_custom_get_kind(number_);
    value.exponent_ = mpfr_custom_get_exp(number_);
    value.significand_ = limb_;
    return value;
  }

 private:
  mp_limb_t limb_;
  mpfr_t number_;
};

Extended::Extended() : kind_(MPFR_ZERO_KIND) {}

bool Extended::Parse(std::string_view text, Extended* value) {
  if (text.empty() || text.size() >= kFloatTextBytesMax) return false;
  // Reject forms that MPFR accepts but Redis does not: leading white space, "@inf@" and "1@5". The
  // base is given explicitly, because base 0 would also accept "0b1".
  if (text.front() <= ' ' || text.find('@') != std::string_view::npos) return false;
  const int base = text.find_first_of("xX") == std::string_view::npos ? 10 : 16;

  const std::string terminated(text);
  char* end = nullptr;
  Mpfr number;
  const bool rounded = mpfr_strtofr(number.get(), terminated.c_str(), &end, base, MPFR_RNDN) != 0;
  if (end != terminated.c_str() + terminated.size() || mpfr_nan_p(number.get())) return false;
  const bool out_of_range = rounded && !mpfr_regular_p(number.get());
  if (out_of_range) return false;
  *value = number.ToExtended();
  return true;
}

Extended Extended::Max() {
  Mpfr number;
  mpfr_set_ui_2exp(number.get(), UINT64_MAX, 16384 - kSignificandBits, MPFR_RNDN);
  return number.ToExtended();
}

bool Extended::finite() const { return mpfr_number_p(Mpfr(*this).get()) != 0; }

// Scales the number to an integer and prints that, because mpfr_snprintf is several times slower.
std::string Extended::ToString() const {
  KIWI_CHECK(finite(), "only finite numbers are printed");
  Mpfr number(*this);
  if (mpfr_integer_p(number.get())) return NearestIntegerText(number.get());

  constexpr size_t kDecimals = 17;
  constexpr uint64_t kScale = 100'000'000'000'000'000;
  MPFR_DECL_INIT(scaled, 2 * kSignificandBits);  // Wide enough for an exact product.
  mpfr_mul_ui(scaled, number.get(), kScale, MPFR_RNDN);
  std::string text = NearestIntegerText(scaled);

  const size_t sign = text.starts_with('-') ? 1 : 0;
  const size_t digits = text.size() - sign;
  if (digits <= kDecimals) text.insert(sign, kDecimals + 1 - digits, '0');
  text.insert(text.size() - kDecimals, 1, '.');
  text.erase(text.find_last_not_of('0') + 1);
  if (text.ends_with('.')) text.pop_back();
  return text;
}

Extended operator+(const Extended& a, const Extended& b) {
  Extended::Mpfr sum(a);
  mpfr_add(sum.get(), sum.get(), Extended::Mpfr(b).get(), MPFR_RNDN);
  return sum.ToExtended();
}

Extended operator-(const Extended& a, const Extended& b) {
  Extended::Mpfr difference(a);
  mpfr_sub(difference.get(), difference.get(), Extended::Mpfr(b).get(), MPFR_RNDN);
  return difference.ToExtended();
}

bool operator<(const Extended& a, const Extended& b) {
  return mpfr_less_p(Extended::Mpfr(a).get(), Extended::Mpfr(b).get()) != 0;
}

}  // namespace kiwi
