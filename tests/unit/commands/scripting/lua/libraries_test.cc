// Compares the sandbox's modules with the results of Redis 7.0.
#include <gtest/gtest.h>

#include <cstdlib>
#include <string>

#include "commands/scripting/lua/interpreter.h"
#include "keyspace/old_rules.h"

namespace kiwi::lua {
namespace {

class NoHost : public Host {
 public:
  bool Call(Args, int, bool, std::string*, int64_t*) noexcept override { return false; }
  std::optional<bool> MayCall(Args) override { return true; }
  void Log(int, std::string_view) override {}
  Stop Poll() override { return Stop::kNone; }
};

class LibrariesTest : public ::testing::Test {
 protected:
  // Returns the expression's value as text, or its error without the location.
  std::string Eval(const std::string& expression, uint64_t level = keyspace::kNewestFeatureLevel) {
    const std::string text = "local r = {pcall(function() return " + expression +
                             " end)} for i = 2, #r do r[i] = tostring(r[i]) end return "
                             "table.concat(r, ' ', 2)";
    std::string out;
    resp::ReplyWriter reply(&out, 2);
    static uint64_t id = 0;
    interpreter_.Call({.id = ++id, .text = text, .feature_level = level},
                      {.name = "sha", .budget = 100'000'000}, host_, reply);
    if (out[0] != '$') return out;
    const size_t begin = out.find('\n') + 1;
    std::string value = out.substr(begin, out.size() - begin - 2);
    if (value.starts_with("user_script:1: ")) value.erase(0, 15);
    return value;
  }

  Interpreter interpreter_;
  NoHost host_;
};

TEST_F(LibrariesTest, Format) {
  EXPECT_EQ(
      Eval("string.format('%5d|%-4s|%.2s|%05.1f|%#x|%o|%e|%G|%c|%i%%', 3.9, 'a', 'abc', 2.25, "
           "255, 8, 1, 1e-9, 65, '7')"),
      "    3|a   |ab|002.2|0xff|10|1.000000e+00|1E-09|A|7%");
  EXPECT_EQ(Eval(R"(string.format('%q', 'a"\\\n\r\0'))"), "\"a\\\"\\\\\\\n\\r\\000\"");
  EXPECT_EQ(Eval("#string.format('%s%99.99f', string.rep('a', 1000), -1e308)"), "1410");
  EXPECT_EQ(Eval("string.format('%d')"), "bad argument #2 to 'format' (no value)");
  EXPECT_EQ(Eval("string.format('%y', 1)"), "invalid option '%y' to 'format'");
  EXPECT_EQ(Eval("string.format('%', 1)"), "invalid option '%' to 'format'");
  EXPECT_EQ(Eval("string.format('%100d', 1)"), "invalid format (width or precision too long)");
  EXPECT_EQ(Eval("string.format('%------d', 1)"), "invalid format (repeated flags)");
}

TEST_F(LibrariesTest, IntegersOutOfRangeAreThoseOfX86) {
  EXPECT_EQ(Eval("string.format('%x %u %x %d', -1, 2^63, 1e30, 1e30)"),
            "ffffffffffffffff 9223372036854775808 0 -9223372036854775808");
  EXPECT_EQ(Eval("string.sub('abc', 1e30), string.rep('a', 1e30)"), "abc ");
}

TEST_F(LibrariesTest, OnlyOldEntriesLeaveABinaryPrefixToTheCLibrary) {
  const bool accepted = std::strtoul("0b11", nullptr, 2) == 3;
  EXPECT_EQ(Eval("tostring(tonumber('0b11', 2))", keyspace::kLevelOfVersion11),
            accepted ? "3" : "nil");
  EXPECT_EQ(Eval("tostring(tonumber('0b11', 2))", keyspace::kLevelOfVersion12), "nil");
}

TEST_F(LibrariesTest, NanHasOneForm) {
  for (const std::string nan : {"tonumber('nan')", "tonumber('-nan')", "math.sqrt(-1)"}) {
    EXPECT_EQ(Eval(nan + ", " + nan + " .. '', string.format('%f', " + nan + ")"), "nan nan nan");
    EXPECT_EQ(Eval("struct.pack('>df', " + nan + ", " + nan + "):byte(1, 9)"),
              "127 248 0 0 0 0 0 0 127");
    EXPECT_EQ(Eval("cmsgpack.pack(" + nan + "):byte(1, 3)"), "203 127 248");
  }
}

TEST_F(LibrariesTest, MathsIsCorrectlyRounded) {
  EXPECT_EQ(Eval("2^10, 10^-3, (-2)^3, 0^0, 0^-1, (-8)^(1/3), 2^1024, 2^-1074, 9^0.5, 3^40"),
            "1024 0.001 -8 1 inf nan inf 4.9406564584125e-324 3 1.2157665459057e+19");
  EXPECT_EQ(Eval("math.log10(1000), math.log(0), math.exp(1e300), math.atan2(-1, 0), math.acos(2)"),
            "3 -inf inf -1.5707963267949 nan");
  // The C library of Debian 12 is off by one bit for these arguments.
  EXPECT_EQ(Eval("string.format('%.17g %.17g %.17g', math.log10(11), math.sinh(2), 893^0.3)"),
            "1.0413926851582251 3.6268604078470186 7.6781295879539595");
}

TEST_F(LibrariesTest, Patterns) {
  EXPECT_EQ(Eval("string.find('hello', 'l+')"), "3 4");
  EXPECT_EQ(Eval("string.find('a.b', '.', 1, true)"), "2 2");
  EXPECT_EQ(Eval("string.find('abc', '(b)(c)')"), "2 3 b c");
  EXPECT_EQ(Eval("string.match('key = value', '^(%w+)%s*=%s*(%w+)$')"), "key value");
  EXPECT_EQ(Eval("string.match('  x', '^%s*(.-)%s*$')"), "x");
  EXPECT_EQ(Eval("string.match('f(a(b)c)d', '%b()')"), "(a(b)c)");
  EXPECT_EQ(Eval("string.gsub('THE (quick) fox', '%f[%a]%a+', 'x')"), "x (x) x 3");
  EXPECT_EQ(Eval("string.gsub('hello world', '(%w+)', '<%1>')"), "<hello> <world> 2");
  EXPECT_EQ(Eval("string.gsub('abc', '', '-')"), "-a-b-c- 4");
  EXPECT_EQ(Eval("string.gsub('$a $b', '%$(%w+)', {a = 1})"), "1 $b 2");
  EXPECT_EQ(Eval("string.gsub('abc', 'b', function() return nil end)"), "abc 1");
  EXPECT_EQ(Eval("string.match('aa', '(a)%1')"), "a");
  EXPECT_EQ(Eval("string.match('x]', '[]]')"), "]");
  EXPECT_EQ(Eval("string.match('a-z', '[a%-]+')"), "a-");
  EXPECT_EQ(Eval("string.match('1999-12', '()%-()')"), "5 6");
  EXPECT_EQ(Eval("string.find('', '')"), "1 0");
  EXPECT_EQ(Eval("string.find('abc', '', 10)"), "4 3");
  EXPECT_EQ(Eval("(function() local s = '' for k, v in ('a=1,b=2'):gmatch('(%w)=(%w)') do s = s .. "
                 "k .. v end return s end)()"),
            "a1b2");
  EXPECT_EQ(Eval("string.find('abc', '[a')"), "malformed pattern (missing ']')");
  EXPECT_EQ(Eval("string.find('abc', '%')"), "malformed pattern (ends with '%')");
  EXPECT_EQ(Eval("string.gsub('abc', 'b', '%2')"), "invalid capture index");
  EXPECT_EQ(Eval("string.find('abc', '(b')"), "unfinished capture");
}

TEST_F(LibrariesTest, PatternsEndAtNulButPlainTextDoesNot) {
  EXPECT_EQ(Eval("string.match('abc', 'b\\0[')"), "b");
  EXPECT_EQ(Eval("string.gmatch('abc', 'b\\0[')()"), "b");
  EXPECT_EQ(Eval("string.gsub('abc', 'b\\0[', '-')"), "a-c 1");
  EXPECT_EQ(Eval("string.find('ab\\0[', 'b\\0[')"), "2 4");
}

TEST_F(LibrariesTest, ErrorRepliesEndAtNul) {
  EXPECT_EQ(Eval("redis.error_reply('a\\0 b').err"), "ERR a");
}

TEST_F(LibrariesTest, LoadReturnsErrorsOfItsReader) {
  EXPECT_EQ(Eval("load(function() error('lost', 0) end)"), "nil lost");
  EXPECT_EQ(Eval("load(function() return {} end)"),
            "nil user_script:1: reader function must return a string");
}

TEST_F(LibrariesTest, Json) {
  EXPECT_EQ(Eval("cjson.encode({a = {}, b = {1, 2}})"), R"({"a":{},"b":[1,2]})");
  EXPECT_EQ(Eval("cjson.encode({[1] = 1, [3] = 2})"), "[1,null,2]");
  EXPECT_EQ(Eval("cjson.encode({[1] = 1, [11] = 2})"),
            "Cannot serialise table: excessively sparse array");
  EXPECT_EQ(Eval("cjson.encode(0.1) .. cjson.encode(1e20)"), "0.11e+20");
  EXPECT_EQ(Eval(R"(cjson.encode('a/b"\\'))"), R"("a\/b\"\\")");
  EXPECT_EQ(Eval("cjson.encode(cjson.null)"), "null");
  EXPECT_EQ(Eval(R"(cjson.decode('{"a":[1,{"b":"\\u00e9"}]}').a[2].b)"), "\xc3\xa9");
  EXPECT_EQ(Eval(R"(cjson.decode('"\\ud83d\\ude00"'))"), "\xf0\x9f\x98\x80");
  EXPECT_EQ(Eval("cjson.decode('{')"), "Expected object key string but found T_END at character 2");
  EXPECT_EQ(Eval("cjson.decode('[1,]')"), "Expected value but found T_ARR_END at character 4");
  EXPECT_EQ(Eval("cjson.decode('abc')"), "Expected value but found invalid token at character 1");
  EXPECT_EQ(Eval("cjson.decode('1 2')"), "Expected the end but found T_NUMBER at character 3");
  EXPECT_EQ(Eval("cjson.decode(string.rep('[', 1001))"),
            "Found too many nested data structures (1001) at character 1001");
}

TEST_F(LibrariesTest, MessagePack) {
  const auto hex = [&](const std::string& values) {
    return Eval("(cmsgpack.pack(" + values +
                "):gsub('.', function(c) return string.format('%02x', c:byte()) end))");
  };
  EXPECT_EQ(hex("0.1"), "cb3fb999999999999a");
  EXPECT_EQ(hex("-1099511627776"), "d3ffffff0000000000");
  EXPECT_EQ(hex("1.5, -1, -33, 255, 256, 65536, 2^32"),
            "ca3fc00000ffd0dfccffcd0100ce00010000cf0000000100000000");
  EXPECT_EQ(hex("{1, 2, nil, 4}"), "83010102020404") << "not dense";
  EXPECT_EQ(hex("{a = 1}, {1, 2}"), "81a16101920102");
  EXPECT_EQ(Eval("cmsgpack.unpack(cmsgpack.pack(1, 'a', true))"), "1 a true");
  EXPECT_EQ(Eval("cmsgpack.unpack_limit('\\1\\2\\3', 2)"), "2 1 2");
  EXPECT_EQ(Eval("cmsgpack.unpack_one('\\1')"), "-1 1");
  EXPECT_EQ(Eval("cmsgpack.unpack('\\146\\1')"), "Missing bytes in input.");
}

TEST_F(LibrariesTest, BitsAndStructures) {
  EXPECT_EQ(Eval("bit.tobit(2^40 + 5), bit.bnot(0), bit.rshift(-1, 28), bit.arshift(-8, 1)"),
            "5 -1 15 -4");
  EXPECT_EQ(Eval("bit.tobit(2.5), bit.tobit(-1.5), bit.tobit(1/0), bit.tobit(1e308)"),
            "2 -2 0 -2048145248");
  EXPECT_EQ(Eval("bit.tohex(255), bit.tohex(255, -4), bit.tohex(65535, -2147483648)"),
            "000000ff 00FF 0000FFFF");
  EXPECT_EQ(Eval("struct.unpack('>I2', 'ab')"), "24930 3");
  EXPECT_EQ(Eval("struct.unpack('Bc0', '\\3abcd')"), "abc 5");
  EXPECT_EQ(Eval("struct.unpack('<i3', '\\1\\2\\255')"), "-65023 4");
  EXPECT_EQ(Eval("struct.unpack('>dfs', struct.pack('>dfs', 0.1, 0.5, 'x'))"), "0.1 0.5 x 15");
  EXPECT_EQ(Eval("struct.size('!8bhil')"), "16");
}

}  // namespace
}  // namespace kiwi::lua
