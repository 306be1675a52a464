cmake_minimum_required(VERSION 4.4)
# CMake would prefer c++, which may still be the system's older compiler.
if(NOT CMAKE_CXX_COMPILER AND NOT DEFINED ENV{CXX})
  set(CMAKE_CXX_COMPILER g++)
endif()
project(kiwi VERSION 0.14.0 LANGUAGES CXX)

option(BUILD_TESTING "Build the tests and the examples" ON)
option(KIWI_BENCHMARKS "Define the targets of tests/bench" OFF)
option(CMAKE_UNITY_BUILD "Compile several sources of a library at a time" ON)
set(KIWI_SANITIZE "" CACHE STRING "address (with undefined), thread, fuzzer, coverage, or empty")

if(NOT CMAKE_BUILD_TYPE)
  set(CMAKE_BUILD_TYPE RelWithDebInfo)
endif()
set(CMAKE_CXX_STANDARD 23)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_EXTENSIONS OFF)
set(CMAKE_CXX_SCAN_FOR_MODULES OFF)
set(CMAKE_EXPORT_COMPILE_COMMANDS ON)
# Line tables are enough for stack traces and profiles. Full debug information slows the build.
set(CMAKE_CXX_FLAGS_RELWITHDEBINFO "-O2 -g1 -DNDEBUG")
# The package and the image contain the release build, which optimises every folder, and across folders.
set(CMAKE_CXX_FLAGS_RELEASE "${CMAKE_CXX_FLAGS_RELWITHDEBINFO}")
set(CMAKE_INTERPROCEDURAL_OPTIMIZATION_RELEASE ON)

include(GNUInstallDirs)
include(deps/compiler.cmake)
include(deps/ccache.cmake)
include(deps/dependencies.cmake)

add_compile_definitions(_FILE_OFFSET_BITS=64)
add_compile_options(-Wall -Wextra -Wshadow -Wnon-virtual-dtor -Woverloaded-virtual -fno-omit-frame-pointer)
# All nodes must compute the same results, whether or not their processors can fuse multiply and add.
add_compile_options(-ffp-contract=off)
# `char` is unsigned by default on arm64, where bytes from 0x80 on would compare and convert differently.
if(NOT CMAKE_SYSTEM_PROCESSOR STREQUAL "x86_64")
  add_compile_options(-fsigned-char)
  # g++ would note each argument that its versions before 10 passed differently.
  add_compile_options(-Wno-psabi)
endif()
# Designated initialisers leave the other members at their defaults on purpose.
add_compile_options(-Wno-missing-field-initializers)
if(CMAKE_CXX_COMPILER_ID STREQUAL "Clang")
  add_compile_options(-Wthread-safety -Wreserved-identifier)
else()
  # After inlining, g++ reports these faults on paths that cannot be taken. The sanitizers find the real ones.
  add_compile_options(-Wno-array-bounds -Wno-stringop-overflow -Wno-stringop-overread -Wno-maybe-uninitialized)
  # Link-time optimisation repeats that analysis.
  add_link_options(-Wno-stringop-overread)
  # g++ treats the sources of a unity build as headers, and objects to their anonymous namespaces.
  add_compile_options(-Wno-subobject-linkage)
  # g++ is faster if it collects its garbage only above 512 MB.
  add_compile_options(--param=ggc-min-heapsize=524288)
endif()
# --version and INFO show the build id.
add_link_options(-Wl,--build-id -Wl,--as-needed)

# mold links five times as fast. lld would too, but its --wrap also redirects the calls within one object of Lua, so
# scripts would be charged differently than on other nodes.
find_program(MOLD_PROGRAM mold)
if(MOLD_PROGRAM AND NOT CMAKE_CROSSCOMPILING AND NOT CMAKE_BUILD_TYPE STREQUAL "Release")
  set(CMAKE_LINKER_TYPE MOLD)
endif()

# These are Debian's hardening flags. _FORTIFY_SOURCE needs optimisation, and sanitizers make the same
# checks themselves.
add_link_options(LINKER:-z,relro,-z,now)
if(CMAKE_BUILD_TYPE MATCHES "Rel" AND NOT KIWI_SANITIZE)
  add_compile_options(-fPIE -fstack-protector-strong -fstack-clash-protection -Werror=format-security
                      -U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=2)
  string(APPEND CMAKE_EXE_LINKER_FLAGS " -pie")
endif()

if(KIWI_SANITIZE STREQUAL "address")
  add_compile_options(-fsanitize=address,undefined -fno-sanitize-recover=undefined)
  add_link_options(-fsanitize=address,undefined)
elseif(KIWI_SANITIZE STREQUAL "thread")
  add_compile_options(-fsanitize=thread)
  add_link_options(-fsanitize=thread)
elseif(KIWI_SANITIZE STREQUAL "fuzzer")
  add_compile_options(-fsanitize=fuzzer-no-link,address,undefined -fno-sanitize-recover=undefined)
  add_link_options(-fsanitize=address,undefined)
elseif(KIWI_SANITIZE STREQUAL "coverage")
  add_compile_options(--coverage)
  add_link_options(--coverage)
elseif(KIWI_SANITIZE)
  message(FATAL_ERROR "KIWI_SANITIZE must be address, thread, fuzzer, coverage or empty")
endif()

add_subdirectory(src)
if(BUILD_TESTING)
  enable_testing()
  add_subdirectory(tests)
  add_subdirectory(examples)
endif()
if(KIWI_BENCHMARKS)
  add_subdirectory(tests/bench)
endif()
kiwi_report_missing_dependencies()

install(TARGETS kiwi-server kiwi-ctl)
install(FILES conf/kiwi.conf conf/cache.conf conf/runtime.conf DESTINATION ${CMAKE_INSTALL_DATADIR}/kiwi)
