# Compiles through ccache if it is installed, so that a build in one checkout reuses the objects of another.
# No path of the checkout may therefore reach an object file or its key.
find_program(CCACHE_PROGRAM ccache)
if(CCACHE_PROGRAM AND NOT CMAKE_CXX_COMPILER_LAUNCHER AND NOT KIWI_SANITIZE STREQUAL "coverage")
  add_compile_options(-ffile-prefix-map=${PROJECT_SOURCE_DIR}/=)
  set(CMAKE_CXX_COMPILER_LAUNCHER env CCACHE_BASEDIR=${PROJECT_SOURCE_DIR} CCACHE_NOHASHDIR=1 CCACHE_INODECACHE=1
                                  CCACHE_SLOPPINESS=pch_defines,time_macros)
  if(CMAKE_CXX_COMPILER_ID STREQUAL "Clang")
    # clang's precompiled headers contain absolute paths, so they differ between checkouts. They need not be part of a
    # key: clang's preprocessor expands the original headers, and ccache hashes that output.
    list(APPEND CMAKE_CXX_COMPILER_LAUNCHER CCACHE_PCH_EXTSUM=1)
    set(CMAKE_CXX_COMPILE_OPTIONS_USE_PCH -include-pch <PCH_FILE>)
  else()
    # g++ may be a script of deps/toolchain.sh, whose date differs between checkouts.
    list(APPEND CMAKE_CXX_COMPILER_LAUNCHER CCACHE_COMPILERCHECK=string:${CMAKE_CXX_COMPILER_VERSION})
  endif()
  list(APPEND CMAKE_CXX_COMPILER_LAUNCHER ${CMAKE_CURRENT_LIST_DIR}/ccache.sh)
endif()

# Precompiles the further arguments for `target`. Other targets with the same flags may reuse the result.
function(kiwi_precompile_headers target)
  target_precompile_headers(${target} PRIVATE ${ARGN})
  # ccache hashes this file in place of clang's precompiled header.
  file(GENERATE OUTPUT CMakeFiles/${target}.dir/cmake_pch.hxx.pch.sum CONTENT ${target})
endfunction()
