// The library `math` and the operator ^. With the C library, the last bit of powers, logarithms and
// trigonometric functions depends on the library version and the processor, so nodes could diverge.
// Kiwi therefore computes these with MPFR, which rounds correctly. The remaining math functions are
// exact on every platform, so Lua's own versions are used.
#include <mpfr.h>

#include <cmath>
#include <optional>

#include "base/extended.h"
#include "commands/scripting/lua/runtime.h"

namespace kiwi::lua {
namespace {

// Work charged to the script's budget for one operation.
constexpr int64_t kMpfrWork = 1000;
constexpr int64_t kQuickPowerWork = 10;

// Holds a double in the form that MPFR's functions take. It does not allocate.
class MpfrDouble {
 public:
  explicit MpfrDouble(double value) {
    PrepareMpfrThread();
    mpfr_custom_init_set(number_, MPFR_ZERO_KIND, 0, std::numeric_limits<double>::digits, &limb_);
    mpfr_set_d(number_, value, MPFR_RNDN);
  }
  MpfrDouble(const MpfrDouble&) = delete;
  MpfrDouble& operator=(const MpfrDouble&) = delete;

  mpfr_ptr get() { return number_; }
  double value() const { return mpfr_get_d(number_, MPFR_RNDN); }

 private:
  mp_limb_t limb_ = 0;
  mpfr_t number_;
};

template <int (*kFunction)(mpfr_ptr, mpfr_srcptr, mpfr_rnd_t)>
int Rounded(lua_State* L) {
  MpfrDouble number(luaL_checknumber(L, 1));
  Charge(L, kMpfrWork);
  kFunction(number.get(), number.get(), MPFR_RNDN);
  lua_pushnumber(L, number.value());
  return 1;
}

int RoundedAtan2(lua_State* L) {
  MpfrDouble y(luaL_checknumber(L, 1));
  MpfrDouble x(luaL_checknumber(L, 2));
  Charge(L, kMpfrWork);
  mpfr_atan2(y.get(), y.get(), x.get(), MPFR_RNDN);
  lua_pushnumber(L, y.value());
  return 1;
}

// Multiplies *product by `factor`. Returns false if the result may have been rounded.
bool MultiplyExactly(double* product, double factor) {
  // Below this magnitude, the rounding error that fma computes could underflow to 0.
  constexpr double kMagnitudeMin = 0x1.0p-900;
  const double before = *product;
  *product *= factor;
  return std::abs(*product) > kMagnitudeMin && std::fma(before, factor, -*product) == 0;
}

// Computes a power without MPFR when at most one operation needs rounding, as for x^2, 2^40 and
// 10^-3. Otherwise returns nullopt.
std::optional<double> QuickPower(double base, double exponent) {
  if (exponent == 2) return base * base;
  if (exponent == 0.5 && base > 0) return std::sqrt(base);
  const double count = std::abs(exponent);
  if (count > 1023 || std::floor(count) != count) return std::nullopt;
  double result = 1;
  for (auto bits = static_cast<unsigned>(count); bits != 0; bits >>= 1) {
    if ((bits & 1) != 0 && !MultiplyExactly(&result, base)) return std::nullopt;
    if (bits > 1 && !MultiplyExactly(&base, base)) return std::nullopt;
  }
  return exponent < 0 ? 1 / result : result;
}

int RoundedPower(lua_State* L) {
  const double base = luaL_checknumber(L, 1);
  lua_pushnumber(L, Power(L, base, luaL_checknumber(L, 2)));
  return 1;
}

// Implements math.fmod. The C library takes as many steps as the operands' binary exponents differ,
// so the script is charged for that difference.
int Remainder(lua_State* L) {
  const double dividend = luaL_checknumber(L, 1);
  const double divisor = luaL_checknumber(L, 2);
  if (const double steps = std::logb(dividend) - std::logb(divisor);
      std::isfinite(steps) && steps > 0) {
    Charge(L, static_cast<int64_t>(steps));
  }
  lua_pushnumber(L, std::fmod(dividend, divisor));
  return 1;
}

// Returns a number in [0, 1). The generator is POSIX's lrand48, scaled as in Redis, so that a seed
// yields the same sequence on both servers.
double NextDouble(uint64_t& state) {
  constexpr uint64_t kStateMask = (uint64_t{1} << 48) - 1;
  state = (state * 0x5DEECE66D + 0xB) & kStateMask;
  return static_cast<double>((state >> 17) % INT32_MAX) / INT32_MAX;
}

int RandomNumber(lua_State* L) {
  const double picked = NextDouble(RunOf(L).random_state);
  lua_Number low = 1;
  lua_Number high = 0;
  switch (lua_gettop(L)) {
    case 0:
      lua_pushnumber(L, picked);
      return 1;
    case 1:
      high = static_cast<lua_Number>(luaL_checkinteger(L, 1));
      luaL_argcheck(L, high >= 1, 1, "interval is empty");
      break;
    case 2:
      low = static_cast<lua_Number>(luaL_checkinteger(L, 1));
      high = static_cast<lua_Number>(luaL_checkinteger(L, 2));
      luaL_argcheck(L, low <= high, 2, "interval is empty");
      break;
    default:
      return luaL_error(L, "wrong number of arguments");
  }
  lua_pushnumber(L, std::floor(picked * (high - low + 1)) + low);
  return 1;
}

int SeedRandom(lua_State* L) {
  const uint64_t seed = static_cast<uint32_t>(luaL_checkinteger(L, 1));
  RunOf(L).random_state = (seed << 16) | 0x330E;  // The formula of srand48.
  return 0;
}

constexpr luaL_Reg kMathFunctions[] = {{"acos", Rounded<mpfr_acos>},
                                       {"asin", Rounded<mpfr_asin>},
                                       {"atan", Rounded<mpfr_atan>},
                                       {"atan2", RoundedAtan2},
                                       {"cos", Rounded<mpfr_cos>},
                                       {"cosh", Rounded<mpfr_cosh>},
                                       {"exp", Rounded<mpfr_exp>},
                                       {"fmod", Remainder},
                                       {"log", Rounded<mpfr_log>},
                                       {"log10", Rounded<mpfr_log10>},
                                       {"mod", Remainder},
                                       {"pow", RoundedPower},
                                       {"sin", Rounded<mpfr_sin>},
                                       {"sinh", Rounded<mpfr_sinh>},
                                       {"tan", Rounded<mpfr_tan>},
                                       {"tanh", Rounded<mpfr_tanh>},
                                       {"random", RandomNumber},
                                       {"randomseed", SeedRandom},
                                       {nullptr, nullptr}};

}  // namespace

double Power(lua_State* L, double base, double exponent) {
  const std::optional<double> quick = QuickPower(base, exponent);
  if (L != nullptr) Charge(L, quick ? kQuickPowerWork : kMpfrWork);
  if (quick) return *quick;
  MpfrDouble result(base);
  mpfr_pow(result.get(), result.get(), MpfrDouble(exponent).get(), MPFR_RNDN);
  return result.value();
}

void OpenMath(lua_State* L) {
  OpenStandard(L, "math");
  SetFunctions(L, kMathFunctions);
}

}  // namespace kiwi::lua
