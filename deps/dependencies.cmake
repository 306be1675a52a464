# Finds the third-party libraries as imported targets deps::<name>. A missing library does not stop
# CMake at once, so that kiwi_report_missing_dependencies() can name all of them together.
find_package(Threads REQUIRED)
find_package(PkgConfig REQUIRED)

# kiwi_dependency(<name> <Debian package> MODULE <pkg-config module>)
# kiwi_dependency(<name> <Debian package> HEADER <file> [SUFFIXES <folder>...] [PATHS <folder>...] [LIBRARY <name>...])
#
# Defines deps::<name>. The second form is for libraries that pkg-config does not describe.
function(kiwi_dependency name package)
  cmake_parse_arguments(ARG "" "MODULE;HEADER" "SUFFIXES;PATHS;LIBRARY" ${ARGN})
  add_library(deps::${name} INTERFACE IMPORTED GLOBAL)
  if(ARG_MODULE)
    pkg_check_modules(${name} QUIET IMPORTED_TARGET GLOBAL ${ARG_MODULE})
    if(${name}_FOUND)
      target_link_libraries(deps::${name} INTERFACE PkgConfig::${name})
      return()
    endif()
  else()
    find_path(${name}_INCLUDE_DIR ${ARG_HEADER} PATHS ${ARG_PATHS} PATH_SUFFIXES ${ARG_SUFFIXES})
    if(ARG_LIBRARY)
      find_library(${name}_LIBRARY NAMES ${ARG_LIBRARY})
    endif()
    if(${name}_INCLUDE_DIR AND (${name}_LIBRARY OR NOT ARG_LIBRARY))
      target_include_directories(deps::${name} INTERFACE ${${name}_INCLUDE_DIR})
      target_link_libraries(deps::${name} INTERFACE ${${name}_LIBRARY})
      return()
    endif()
  endif()
  set_property(GLOBAL APPEND_STRING PROPERTY KIWI_MISSING "  ${name} (Debian: ${package})\n")
endfunction()

# Stops CMake if any call of kiwi_dependency() did not find its library.
function(kiwi_report_missing_dependencies)
  get_property(missing GLOBAL PROPERTY KIWI_MISSING)
  if(missing)
    message(FATAL_ERROR "Install these libraries with their headers:\n${missing}"
                        "With -DBUILD_TESTING=OFF, only the server's libraries are needed.")
  endif()
endfunction()

# The status page embeds this script. No compiler includes it.
kiwi_dependency(chartjs libjs-chart.js HEADER chart.min.js PATHS /usr/share/javascript/chart.js)
kiwi_dependency(cli11 libcli11-dev MODULE CLI11)
kiwi_dependency(concurrentqueue libconcurrentqueue-dev HEADER concurrentqueue.h
                SUFFIXES concurrentqueue concurrentqueue/moodycamel moodycamel)
kiwi_dependency(crypto libssl-dev MODULE libcrypto)
kiwi_dependency(curl libcurl4-openssl-dev MODULE libcurl>=7.87)
kiwi_dependency(expat libexpat1-dev MODULE expat)
kiwi_dependency(hiredis libhiredis-dev MODULE hiredis)
kiwi_dependency(inih libinih-dev MODULE inih)
kiwi_dependency(isal libisal-dev MODULE libisal)
kiwi_dependency(jemalloc libjemalloc-dev MODULE jemalloc)
kiwi_dependency(json nlohmann-json3-dev MODULE nlohmann_json)
kiwi_dependency(leveldb libleveldb-dev HEADER leveldb/db.h LIBRARY leveldb)
# In Lua's C++ build, errors are exceptions, so destructors run. Static linking gives all nodes the
# same interpreter.
kiwi_dependency(lua liblua5.1-0-dev HEADER lua5.1/lua.hpp LIBRARY liblua5.1-c++.a)
kiwi_dependency(lz4 liblz4-dev MODULE liblz4)
kiwi_dependency(lzf liblzf-dev MODULE liblzf)
kiwi_dependency(microhttpd libmicrohttpd-dev MODULE libmicrohttpd)
kiwi_dependency(mpfr libmpfr-dev MODULE mpfr)
kiwi_dependency(prometheus prometheus-cpp-dev MODULE prometheus-cpp-core)
kiwi_dependency(rocksdb librocksdb-dev MODULE rocksdb)
kiwi_dependency(simdjson libsimdjson-dev MODULE simdjson)
kiwi_dependency(spdlog libspdlog-dev MODULE spdlog)
kiwi_dependency(ssl libssl-dev MODULE libssl)
kiwi_dependency(uv libuv1-dev MODULE libuv)
kiwi_dependency(xxhash libxxhash-dev MODULE libxxhash)
