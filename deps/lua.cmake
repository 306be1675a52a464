# Defines deps::lua, which is Lua 5.1.5 as a static C++ library. Its errors are exceptions, so destructors run.
#
# Every node must compute the same results and prices for a script (docs/decisions/051). Debian's library for x86-64 is
# the reference. Other builds may fuse the operations of `%`, or inline the calls that src/CMakeLists.txt redirects. So
# all other systems compile Debian's source, or the source in KIWI_LUA_SOURCE.
set(KIWI_LUA_SOURCE "" CACHE PATH "The unpacked source of Lua 5.1.5, in place of Debian's packages")
if(NOT KIWI_LUA_SOURCE AND NOT "$ENV{KIWI_LUA_SOURCE}" STREQUAL "")
  file(REAL_PATH "$ENV{KIWI_LUA_SOURCE}" lua_source)
  set_property(CACHE KIWI_LUA_SOURCE PROPERTY VALUE ${lua_source})
endif()

# Unpacks Debian's source package into `folder`, unless it is there already.
function(kiwi_fetch_lua folder)
  file(LOCK ${folder}.lock GUARD FUNCTION)
  if(EXISTS ${folder})
    return()
  endif()
  message(NOTICE "Fetching the source of Lua 5.1.5")
  execute_process(COMMAND ${PROJECT_SOURCE_DIR}/deps/debian_source.sh trixie lua5.1 ${folder}.partial
                  RESULT_VARIABLE failed OUTPUT_QUIET ERROR_VARIABLE errors)
  if(failed)
    message(FATAL_ERROR "Cannot fetch the source of Lua. Unpack https://www.lua.org/ftp/lua-5.1.5.tar.gz, and name its "
                        "folder in the CMake option or the environment variable KIWI_LUA_SOURCE.\n${errors}")
  endif()
  file(RENAME ${folder}.partial ${folder})
endfunction()

# Copies the library's files from `source` to `copy`. The original release gets two of Debian's patches on the way: C
# linkage for the API, and the fix of CVE-2014-5461, which also changes when a stack grows.
function(kiwi_copy_lua source copy)
  if(EXISTS ${source}/src/lua.h)
    file(STRINGS ${source}/src/lua.h release REGEX "LUA_RELEASE.*\"Lua 5\\.1\\.5\"")
  endif()
  if(NOT release)
    message(FATAL_ERROR "${source} is not the source of Lua 5.1.5: src/lua.h is missing or has another version.")
  endif()
  file(GLOB files ${source}/src/l*.[ch] ${source}/etc/lua.hpp)
  list(FILTER files EXCLUDE REGEX "/luac?\\.c$")
  foreach(file IN LISTS files)
    file(READ ${file} text)
    string(REPLACE "LUA_API\t\textern\n" "LUA_API\t\textern \"C\"\n" text "${text}")
    string(REPLACE "p->maxstacksize);\n    func =" "p->maxstacksize + p->numparams);\n    func =" text "${text}")
    cmake_path(GET file FILENAME name)
    file(CONFIGURE OUTPUT ${copy}/${name} CONTENT "@text@" @ONLY)
  endforeach()
  # Debian's luaconf.h needs this header for the path of modules, which Kiwi never loads.
  file(CONFIGURE OUTPUT ${copy}/lua5.1-deb-multiarch.h CONTENT "#define DEB_HOST_MULTIARCH \"\"\n")
endfunction()

# Defines deps::lua from `source`. Like Debian's library, it has the same code in every type of build, and no sanitizer.
function(kiwi_build_lua source)
  set(folder ${PROJECT_BINARY_DIR}/lua)
  kiwi_copy_lua(${source} ${folder}/lua5.1)
  file(GLOB sources ${folder}/lua5.1/*.c)
  set_source_files_properties(${sources} PROPERTIES LANGUAGE CXX)
  add_library(lua STATIC ${sources})
  # The linker's --wrap redirects only the calls between object files.
  set_target_properties(lua PROPERTIES UNITY_BUILD OFF INTERPROCEDURAL_OPTIMIZATION_RELEASE OFF
                                       POSITION_INDEPENDENT_CODE ON EXPORT_COMPILE_COMMANDS OFF)
  target_compile_options(lua PRIVATE -O2 -w -fno-lto -ffp-contract=off -fsigned-char -fstack-protector-strong
                                     -U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=2 -DLUA_USE_POSIX)
  target_include_directories(lua SYSTEM INTERFACE ${folder})
  add_library(deps::lua ALIAS lua)
endfunction()

cmake_host_system_information(RESULT distribution QUERY DISTRIB_ID)
if(distribution STREQUAL "debian" AND CMAKE_LIBRARY_ARCHITECTURE STREQUAL "x86_64-linux-gnu")
  find_library(lua_LIBRARY liblua5.1-c++.a)
endif()
if(KIWI_LUA_SOURCE)
  kiwi_build_lua(${KIWI_LUA_SOURCE})
elseif(lua_LIBRARY)
  kiwi_dependency(lua liblua5.1-0-dev HEADER lua5.1/lua.hpp LIBRARY liblua5.1-c++.a)
else()
  kiwi_fetch_lua(${PROJECT_SOURCE_DIR}/.cache/lua)
  kiwi_build_lua(${PROJECT_SOURCE_DIR}/.cache/lua)
endif()
