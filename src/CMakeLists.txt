set(common_headers
  <algorithm> <array> <atomic> <bitset> <charconv> <chrono> <cmath> <condition_variable> <cstdint> <cstring> <deque>
  <filesystem> <fstream> <functional> <limits> <list> <map> <memory> <mutex> <optional> <set> <span> <string>
  <string_view> <thread> <unordered_map> <unordered_set> <utility> <variant> <vector> <spdlog/fmt/fmt.h>)

# Adds the sources in and below `folder` to `target`, except those of a main(). A unity build compiles
# up to 16 of them together, so their private names must differ (docs/decisions/022).
function(kiwi_add_sources target folder)
  file(GLOB_RECURSE sources CONFIGURE_DEPENDS ${folder}/*.cc)
  list(FILTER sources EXCLUDE REGEX "[/_]main\\.cc$")
  target_sources(${target} PRIVATE ${sources})
  set_target_properties(${target} PROPERTIES UNITY_BUILD_BATCH_SIZE 16)
endfunction()

# Tests, benchmarks and examples replace these sources at link time, so each needs its own object file.
set(replaceable_sources
  base/scheduler/priority_channel.cc commands/core/feature_level.cc server/tables.cc storage/kv/backends.cc)
set_source_files_properties(${replaceable_sources} PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
set_source_files_properties(base/scheduler/priority_channel.cc PROPERTIES
                            COMPILE_OPTIONS $<$<NOT:$<CONFIG:Debug>>:-O2> SKIP_PRECOMPILE_HEADERS ON)

# kiwi_library(<folder> [HOT <prefix>...] [COLD <prefix>...] LIBRARIES <target>...)
#
# Defines the static library kiwi_<folder>. Only code whose speed clients can notice is fully optimised, because that
# doubles its compile time (docs/decisions/022). These are the sources whose path below `folder` begins with a prefix
# in HOT ("." matches all), but with none in COLD. They form the object library kiwi_<folder>_hot, and become a part of
# the static library too.
function(kiwi_library folder)
  cmake_parse_arguments(ARG "" "" "HOT;COLD;LIBRARIES" ${ARGN})
  list(JOIN ARG_HOT | ARG_HOT)
  list(JOIN ARG_COLD | ARG_COLD)
  file(GLOB_RECURSE cold CONFIGURE_DEPENDS RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} ${folder}/*.cc)
  list(REMOVE_ITEM cold ${folder}/main.cc)
  set(hot "")
  foreach(source IN LISTS cold)
    if(ARG_HOT AND source MATCHES "^${folder}/(${ARG_HOT})" AND NOT source IN_LIST replaceable_sources AND
       NOT (ARG_COLD AND source MATCHES "^${folder}/(${ARG_COLD})"))
      list(APPEND hot ${source})
    endif()
  endforeach()
  list(REMOVE_ITEM cold ${hot} "")

  set(name kiwi_${folder})
  add_library(${name} STATIC ${cold})
  target_include_directories(${name} PUBLIC ${CMAKE_CURRENT_SOURCE_DIR})
  target_link_libraries(${name} PUBLIC ${ARG_LIBRARIES})
  target_compile_options(${name} PRIVATE $<IF:$<CONFIG:Debug>,-O0,-Og>)
  set_target_properties(${name} PROPERTIES UNITY_BUILD_BATCH_SIZE 48)
  # A precompiled header serves one level of optimisation. Nearly every source from `request` on includes the headers
  # of the request path, which take longer to parse than the sources themselves.
  if(folder STREQUAL "base")
    kiwi_precompile_headers(${name} ${common_headers})
  elseif(folder STREQUAL "request")
    kiwi_precompile_headers(${name} ${common_headers} [["config/config.h"]] [["request/engine.h"]]
                            [["request/request_path.h"]])
  elseif(TARGET kiwi_request)
    target_precompile_headers(${name} REUSE_FROM kiwi_request)
  else()
    target_precompile_headers(${name} REUSE_FROM kiwi_base)
  endif()

  if(hot)
    add_library(${name}_hot OBJECT ${hot})
    target_include_directories(${name}_hot PRIVATE ${CMAKE_CURRENT_SOURCE_DIR})
    target_link_libraries(${name}_hot PRIVATE ${ARG_LIBRARIES})
    target_sources(${name} PRIVATE $<TARGET_OBJECTS:${name}_hot>)
    if(NOT folder STREQUAL "ctl")
      set_property(GLOBAL APPEND PROPERTY KIWI_HOT_OBJECTS $<TARGET_OBJECTS:${name}_hot>)
    endif()
    set_target_properties(${name}_hot PROPERTIES UNITY_BUILD_BATCH_SIZE 24)
    if(folder STREQUAL "base")
      kiwi_precompile_headers(${name}_hot ${common_headers})
    else()
      target_precompile_headers(${name}_hot REUSE_FROM kiwi_base_hot)
    endif()
  endif()
  set_property(GLOBAL APPEND PROPERTY KIWI_FOLDERS ${folder})
endfunction()

# Defines a server program. The further arguments go to add_executable(); their definitions replace
# those of the libraries.
function(kiwi_server_executable name)
  # The linker keeps the first copy that it sees of an inline function, so the optimised objects go first.
  get_property(hot_objects GLOBAL PROPERTY KIWI_HOT_OBJECTS)
  add_executable(${name} ${ARGN} ${hot_objects} ${PROJECT_SOURCE_DIR}/src/server/main.cc)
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
    if(NOT EXISTS ${file})
      continue()  # kiwi_report_missing_dependencies() names its package.
    endif()
    set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${file})
    cmake_path(GET file FILENAME file_name)
    file(READ ${file} bytes HEX)
    string(REGEX REPLACE "(..)" "\\\\x\\1" bytes "${bytes}")
    string(APPEND rows "{\"${file_name}\", \"${bytes}\"sv},\n")
  endforeach()
  file(GENERATE OUTPUT embedded/${name}.inc CONTENT "${rows}")
  target_include_directories(${target} SYSTEM PRIVATE ${CMAKE_CURRENT_BINARY_DIR}/embedded)
endfunction()

# The libraries, in the order of README.md. Each links only libraries above it.
kiwi_library(base HOT . COLD build health/ host log memory_usage process metrics/report scheduler/scaler
             LIBRARIES deps::concurrentqueue deps::crypto deps::isal deps::json deps::lzf deps::mpfr deps::prometheus
                       deps::spdlog deps::xxhash Threads::Threads)
set_source_files_properties(base/build.cc PROPERTIES COMPILE_DEFINITIONS KIWI_VERSION="${PROJECT_VERSION}")
kiwi_library(storage HOT . COLD crypt/key_file fs/directory_lock fs/fault_injection_fs kv/backend_files kv/factory
                                kv/recovery_check kv/leveldb/ kv/rocksdb/
             LIBRARIES kiwi_base deps::leveldb deps::rocksdb)
kiwi_library(config LIBRARIES kiwi_storage deps::inih)
kiwi_library(net HOT . LIBRARIES kiwi_config deps::hiredis deps::ssl deps::uv)
kiwi_library(keyspace HOT . LIBRARIES kiwi_config deps::lz4 deps::simdjson)
# simdjson's header takes seconds to compile, so keep it from the other sources of a unity build.
set_source_files_properties(keyspace/json/parser.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON SKIP_PRECOMPILE_HEADERS ON)
kiwi_library(commands HOT . COLD acl/commands acl/file acl/rules core/introspection core/redact
                                 keys/keyspace_admin scripting/function scripting/script.cc shared_state
             LIBRARIES kiwi_keyspace kiwi_net deps::lua)
if(KIWI_SANITIZE STREQUAL "fuzzer")
  target_compile_definitions(kiwi_commands_hot PRIVATE KIWI_HEAP_REDZONES)
endif()
# overrides.cc and table.cc in commands/scripting/lua replace these functions, which the Lua library calls.
foreach(symbol pow sprintf __sprintf_chk strcoll lua_tointeger lua_checkstack lua_resume lua_rawgeti lua_getstack
               _Z10luaD_throwP9lua_Statei _Z14luaF_findupvalP9lua_StateP10lua_TValue _Z9luaX_nextP8LexState
               _Z11luaU_undumpP9lua_StateP3ZioP7MbufferPKc _Z11luaY_parserP9lua_StateP3ZioP7MbufferPKc
               _Z17luaF_getlocalnamePK5Protoii _Z9luaC_stepP9lua_State _Z10luaT_gettmP5Table3TMSP7TString
               _Z12luaS_newlstrP9lua_StatePKcm _Z10luaO_str2dPKcPd
               _Z12luaD_precallP9lua_StateP10lua_TValuei _Z12luaD_poscallP9lua_StateP10lua_TValue
               _Z8luaH_newP9lua_Stateii _Z9luaH_freeP9lua_StateP5Table _Z16luaH_resizearrayP9lua_StateP5Tablei
               _Z8luaH_getP5TablePK10lua_TValue _Z11luaH_getnumP5Tablei _Z11luaH_getstrP5TableP7TString
               _Z8luaH_setP9lua_StateP5TablePK10lua_TValue _Z11luaH_setnumP9lua_StateP5Tablei
               _Z11luaH_setstrP9lua_StateP5TableP7TString _Z9luaH_nextP9lua_StateP5TableP10lua_TValue
               _Z9luaH_getnP5Table)
  target_link_options(kiwi_commands INTERFACE LINKER:--wrap=${symbol})
endforeach()
kiwi_library(raft HOT . COLD identity/ core/confchange core/invariants log/cache_log log/open_log node/entry_trace
                             node/node_options snapshot/ transport/call_hub transport/handshake
             LIBRARIES kiwi_net deps::lz4)
kiwi_library(datadir LIBRARIES kiwi_commands kiwi_raft)
kiwi_library(clients HOT . COLD connection/client_filter sentinel/ replicas/commands replicas/data_file
             LIBRARIES kiwi_datadir)
kiwi_library(request HOT . COLD engine memory/client_evictor peer_ request_path LIBRARIES kiwi_clients)
kiwi_library(cluster HOT shards/log/migration_log shards/migration/key_reader LIBRARIES kiwi_request)
kiwi_library(backup LIBRARIES kiwi_cluster deps::curl deps::expat)
kiwi_library(monitoring LIBRARIES kiwi_cluster deps::curl deps::microhttpd)
kiwi_embed_files(kiwi_monitoring status_page_files monitoring/page/index.html monitoring/page/icon.svg
                 monitoring/page/page.css monitoring/page/page.js monitoring/page/samples.js
                 ${chartjs_INCLUDE_DIR}/chart.min.js)
kiwi_library(search HOT . COLD language/schema
             LIBRARIES kiwi_cluster deps::hnswlib deps::stemmer deps::utf8proc)
kiwi_library(server HOT loop_driver LIBRARIES kiwi_backup kiwi_monitoring kiwi_search)
kiwi_library(ctl HOT import/pipeline import/replayer import/replica_feed LIBRARIES kiwi_server deps::cli11)

kiwi_server_executable(kiwi-server)

get_property(hot_objects GLOBAL PROPERTY KIWI_HOT_OBJECTS)
add_executable(kiwi-ctl ${hot_objects} $<TARGET_OBJECTS:kiwi_ctl_hot> ctl/main.cc)
target_link_libraries(kiwi-ctl PRIVATE kiwi_ctl)
target_compile_options(kiwi-ctl PRIVATE $<IF:$<CONFIG:Debug>,-O0,-Og>)
target_precompile_headers(kiwi-ctl REUSE_FROM kiwi_request)
