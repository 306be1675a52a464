set(common_headers
  <algorithm> <array> <atomic> <bitset> <charconv> <chrono> <cmath> <condition_variable> <cstdint> <cstring> <deque>
  <filesystem> <fstream> <functional> <limits> <list> <map> <memory> <mutex> <optional> <set> <span> <string>
  <string_view> <thread> <unordered_map> <unordered_set> <utility> <variant> <vector> <spdlog/fmt/fmt.h>)

# Adds the sources in and below `folder` to `target`, except those of a main(). A unity build compiles
# them in batches, so their private names must differ.
function(kiwi_add_sources target folder)
  file(GLOB_RECURSE sources CONFIGURE_DEPENDS ${folder}/*.cc)
  list(FILTER sources EXCLUDE REGEX "[/_]main\\.cc$")
  target_sources(${target} PRIVATE ${sources})
  set_target_properties(${target} PROPERTIES UNITY_BUILD_BATCH_SIZE 16)
endfunction()

# Tests and examples replace these sources at link time, so each needs its own object file.
set(replaceable_sources commands/core/feature_level.cc server/tables.cc storage/kv/backends.cc)
set_source_files_properties(${replaceable_sources} PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
list(JOIN replaceable_sources | replaceable_pattern)

set(off_path_options $<$<CONFIG:Debug>:-O0> $<$<CONFIG:RelWithDebInfo>:-Og>)

# kiwi_library(<folder> [OFF_PATH] LIBRARIES <target>...)
#
# Defines the static library kiwi_<folder>. OFF_PATH marks a folder that is not on the path of a command. Except in the
# release build, it is optimised less, which halves its compile time.
function(kiwi_library folder)
  cmake_parse_arguments(ARG "OFF_PATH" "" "LIBRARIES" ${ARGN})
  set(name kiwi_${folder})
  if(NOT TARGET ${name})
    add_library(${name} STATIC)
  endif()
  kiwi_add_sources(${name} ${folder})
  target_include_directories(${name} PUBLIC ${CMAKE_CURRENT_SOURCE_DIR})
  target_link_libraries(${name} PUBLIC ${ARG_LIBRARIES})
  set_target_properties(${name} PROPERTIES UNITY_BUILD_BATCH_SIZE 32)
  set_property(GLOBAL APPEND PROPERTY KIWI_FOLDERS ${folder})

  # A precompiled header serves one level of optimisation. Nearly every source from `cluster` on includes the headers
  # of the request path, which take longer to parse than the sources themselves.
  if(ARG_OFF_PATH)
    target_compile_options(${name} PRIVATE ${off_path_options})
    if(folder STREQUAL "cluster")
      kiwi_precompile_headers(${name} ${common_headers} [["config/config.h"]] [["engine/engine.h"]]
                              [["request/request_path.h"]])
    elseif(TARGET kiwi_cluster)
      target_precompile_headers(${name} REUSE_FROM kiwi_cluster)
    endif()
  else()
    set_property(GLOBAL APPEND PROPERTY KIWI_PATH_OBJECTS
                 "$<FILTER:$<TARGET_OBJECTS:${name}>,EXCLUDE,${replaceable_pattern}>")
    if(folder STREQUAL "base")
      kiwi_precompile_headers(${name} ${common_headers})
    else()
      target_precompile_headers(${name} REUSE_FROM kiwi_base)
    endif()
  endif()
endfunction()

# Defines a server program. The further arguments go to add_executable(); their definitions replace
# those of the libraries.
function(kiwi_server_executable name)
  # The linker keeps the first copy that it sees of an inline function, so the optimised objects go first.
  get_property(path_objects GLOBAL PROPERTY KIWI_PATH_OBJECTS)
  add_executable(${name} ${ARGN} ${path_objects} ${PROJECT_SOURCE_DIR}/src/server/main.cc)
  target_link_libraries(${name} PRIVATE kiwi_server)
  if(NOT KIWI_SANITIZE)  # Sanitizers bring their own allocator.
    target_link_libraries(${name} PRIVATE deps::jemalloc)
  endif()
endfunction()

# Writes the header `name`.inc for `target`, which has a row {"file name", "content"sv} for each further argument.
function(kiwi_embed_files target name)
  set(rows "")
  foreach(file IN LISTS ARGN)
    cmake_path(ABSOLUTE_PATH file)
    set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${file})
    cmake_path(GET file FILENAME file_name)
    file(READ ${file} bytes HEX)
    string(REGEX REPLACE "(..)" "\\\\x\\1" bytes "${bytes}")
    string(APPEND rows "{\"${file_name}\", \"${bytes}\"sv},\n")
  endforeach()
  file(GENERATE OUTPUT embedded/${name}.inc CONTENT "${rows}")
  target_include_directories(${target} SYSTEM PRIVATE ${CMAKE_CURRENT_BINARY_DIR}/embedded)
endfunction()

# Ninja starts the units in the order of their targets. These have the longest ones, which must not end the build alone.
add_library(kiwi_search STATIC)
add_library(kiwi_request STATIC)

# The libraries, in the order of README.md. Each links only libraries above it.
kiwi_library(base
             LIBRARIES deps::concurrentqueue deps::crypto deps::isal deps::json deps::lzf deps::mpfr deps::prometheus
                       deps::spdlog deps::xxhash Threads::Threads)
target_link_libraries(kiwi_base PRIVATE deps::utf8proc)
set_source_files_properties(base/build.cc PROPERTIES COMPILE_DEFINITIONS KIWI_VERSION="${PROJECT_VERSION}")
kiwi_library(storage LIBRARIES kiwi_base deps::leveldb deps::rocksdb)
kiwi_library(config OFF_PATH LIBRARIES kiwi_storage)
kiwi_library(net LIBRARIES kiwi_config deps::hiredis deps::ssl deps::uv)
kiwi_library(keyspace LIBRARIES kiwi_config deps::lz4 deps::simdjson)
target_link_libraries(kiwi_keyspace PRIVATE deps::re2)
# simdjson's header takes seconds to compile, so keep it from the other sources of a unity build.
set_source_files_properties(keyspace/json/parser.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON SKIP_PRECOMPILE_HEADERS ON)
kiwi_library(commands LIBRARIES kiwi_keyspace kiwi_net deps::lua)
if(KIWI_SANITIZE STREQUAL "fuzzer")
  target_compile_definitions(kiwi_commands PRIVATE KIWI_HEAP_REDZONES)
endif()
include(commands/scripting/lua/wrapped_symbols.cmake)
foreach(symbol IN LISTS wrapped_lua_symbols)
  target_link_options(kiwi_commands INTERFACE LINKER:--wrap=${symbol})
endforeach()
kiwi_library(raft LIBRARIES kiwi_net deps::lz4)
kiwi_library(datadir OFF_PATH LIBRARIES kiwi_commands kiwi_raft)
kiwi_library(engine LIBRARIES kiwi_datadir)
kiwi_library(clients LIBRARIES kiwi_datadir)
kiwi_library(request LIBRARIES kiwi_clients kiwi_engine)
kiwi_library(upkeep LIBRARIES kiwi_request)
kiwi_library(cluster OFF_PATH LIBRARIES kiwi_request)
kiwi_library(backup OFF_PATH LIBRARIES kiwi_cluster deps::curl deps::expat deps::lz4 deps::zstd)
kiwi_library(monitoring OFF_PATH LIBRARIES kiwi_cluster deps::curl deps::microhttpd)
kiwi_embed_files(kiwi_monitoring status_page_files monitoring/page/index.html monitoring/page/icon.svg
                 monitoring/page/page.css monitoring/page/page.js monitoring/page/samples.js monitoring/page/top.js
                 ${chartjs_file})
kiwi_library(search LIBRARIES kiwi_cluster deps::hnswlib deps::stemmer deps::utf8proc)
kiwi_library(server OFF_PATH LIBRARIES kiwi_backup kiwi_monitoring kiwi_search kiwi_upkeep)
kiwi_library(ctl OFF_PATH LIBRARIES kiwi_server deps::cli11)
# CLI11's header takes seconds to compile, so keep it from the other sources of a unity build.
set_source_files_properties(ctl/command_line.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)

kiwi_server_executable(kiwi-server)

get_property(path_objects GLOBAL PROPERTY KIWI_PATH_OBJECTS)
add_executable(kiwi-ctl ${path_objects} ctl/main.cc)
target_link_libraries(kiwi-ctl PRIVATE kiwi_ctl)
target_compile_options(kiwi-ctl PRIVATE ${off_path_options})
target_precompile_headers(kiwi-ctl REUSE_FROM kiwi_cluster)
