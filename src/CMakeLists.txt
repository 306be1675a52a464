set(common_headers
  <algorithm> <array> <atomic> <chrono> <cmath> <condition_variable> <cstdint> <cstring> <deque>
  <filesystem> <functional> <limits> <map> <memory> <mutex> <optional> <set> <span> <string>
  <string_view> <thread> <unordered_map> <utility> <vector> <spdlog/fmt/fmt.h>)

# Adds the sources in and below `folder` to `target`, except those of a main(). A unity build compiles
# up to 16 of them together, so their private names must differ (docs/decisions/022).
function(kiwi_add_sources target folder)
  file(GLOB_RECURSE sources CONFIGURE_DEPENDS ${folder}/*.cc)
  list(FILTER sources EXCLUDE REGEX "[/_]main\\.cc$")
  target_sources(${target} PRIVATE ${sources})
  set_target_properties(${target} PROPERTIES UNITY_BUILD_BATCH_SIZE 16)
endfunction()

# Defines the static library kiwi_<folder>, which links the further arguments. utils/layers.txt says
# what each folder may include.
function(kiwi_library folder)
  string(REPLACE "/" "_" name kiwi_${folder})
  add_library(${name} STATIC)
  kiwi_add_sources(${name} ${folder})
  target_link_libraries(${name} PUBLIC ${ARGN})
  if(NOT folder STREQUAL "base")
    target_link_libraries(${name} PUBLIC kiwi_base)
  endif()

  # Full optimisation pays only on the path of a command. Elsewhere it would prolong the first build, and double the
  # compile time of instrumented code. A precompiled header serves one level of optimisation.
  set(header_owner kiwi_base)
  if(folder MATCHES "^(backup|config|ctl|datadir|identity|membership|sentinel|server|shard|stats)")
    target_compile_options(${name} PRIVATE $<IF:$<CONFIG:Debug>,-O0,-O1>)
    set(header_owner kiwi_config)
  endif()
  if(name STREQUAL header_owner)
    kiwi_precompile_headers(${name} ${common_headers})
  else()
    target_precompile_headers(${name} REUSE_FROM ${header_owner})
  endif()
  set_property(GLOBAL APPEND PROPERTY KIWI_FOLDERS ${folder})
endfunction()

# Defines a server program. The further arguments go to add_executable(); their definitions replace
# those of the libraries.
function(kiwi_server_executable name)
  add_executable(${name} ${ARGN} $<TARGET_OBJECTS:kiwi_server_main>)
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

kiwi_library(base deps::crypto deps::isal deps::json deps::lzf deps::mpfr deps::spdlog deps::xxhash
             Threads::Threads)
set_source_files_properties(base/build.cc PROPERTIES COMPILE_DEFINITIONS KIWI_VERSION="${PROJECT_VERSION}")
target_include_directories(kiwi_base PUBLIC ${CMAKE_CURRENT_SOURCE_DIR})

kiwi_library(metrics deps::curl deps::prometheus deps::microhttpd)
kiwi_embed_files(kiwi_metrics status_page_files metrics/page/index.html metrics/page/icon.svg metrics/page/page.css
                 metrics/page/page.js metrics/page/samples.js ${chartjs_INCLUDE_DIR}/chart.min.js)
kiwi_library(fault)
kiwi_library(protocol)
kiwi_library(tls kiwi_metrics deps::ssl)
kiwi_library(client kiwi_tls deps::hiredis)
kiwi_library(runtime kiwi_metrics kiwi_fault deps::concurrentqueue)
kiwi_library(storage kiwi_metrics kiwi_fault deps::crypto deps::rocksdb deps::leveldb)
# The table of options lists the rows of all folders (server/options.cc). Folders below `commands` include only
# config/option.h, which needs no library.
kiwi_library(config kiwi_storage deps::inih kiwi_server)
kiwi_library(net kiwi_runtime kiwi_tls deps::uv)
kiwi_library(keyspace kiwi_storage deps::lz4)
kiwi_library(rdb/format)
kiwi_library(rdb/values kiwi_rdb_format kiwi_keyspace)
kiwi_library(raft/core)
kiwi_library(identity kiwi_raft_core)
kiwi_library(raft/storage kiwi_raft_core kiwi_storage)
kiwi_library(raft/transport kiwi_raft_core kiwi_net deps::lz4)
kiwi_library(raft/node kiwi_raft_storage kiwi_raft_transport)
kiwi_library(raft/snapshot kiwi_raft_node)
kiwi_library(shard/core kiwi_identity)
kiwi_library(shard/plan kiwi_shard_core)
kiwi_library(datadir kiwi_identity kiwi_keyspace kiwi_raft_node)
kiwi_library(script kiwi_keyspace kiwi_protocol deps::lua)
if(KIWI_SANITIZE STREQUAL "fuzzer")
  target_compile_definitions(kiwi_script PRIVATE KIWI_HEAP_REDZONES)
endif()
# script/overrides.cc replaces these functions, which the Lua library calls.
foreach(symbol pow sprintf __sprintf_chk strcoll lua_tointeger lua_checkstack lua_resume lua_rawgeti
               _Z10luaD_throwP9lua_Statei _Z9luaH_getnP5Table _Z8luaH_setP9lua_StateP5TablePK10lua_TValue
               _Z11luaH_setnumP9lua_StateP5Tablei _Z14luaF_findupvalP9lua_StateP10lua_TValue _Z9luaX_nextP8LexState
               _Z11luaU_undumpP9lua_StateP3ZioP7MbufferPKc
               _Z9luaH_nextP9lua_StateP5TableP10lua_TValue _Z10luaT_gettmP5Table3TMSP7TString
               _Z12luaS_newlstrP9lua_StatePKcm _Z10luaO_str2dPKcPd
               _Z12luaD_precallP9lua_StateP10lua_TValuei _Z12luaD_poscallP9lua_StateP10lua_TValue)
  target_link_options(kiwi_script INTERFACE LINKER:--wrap=${symbol})
endforeach()
# The command table lists the families of all folders (server/families.cc), so the libraries from here on link in a cycle.
kiwi_library(commands kiwi_config kiwi_rdb_values kiwi_client kiwi_server)
set_target_properties(kiwi_commands PROPERTIES LINK_INTERFACE_MULTIPLICITY 4)
kiwi_library(acl kiwi_commands)
kiwi_library(scripting kiwi_acl kiwi_script)
kiwi_library(shard/log kiwi_scripting kiwi_shard_core)
kiwi_library(connection kiwi_acl kiwi_net)
kiwi_library(sentinel kiwi_connection)
kiwi_library(replication kiwi_connection kiwi_datadir)
kiwi_library(pubsub kiwi_replication kiwi_raft_snapshot)
kiwi_library(request kiwi_pubsub kiwi_shard_log)
kiwi_library(memory kiwi_request)
kiwi_library(membership kiwi_request kiwi_sentinel)
kiwi_library(sharding kiwi_membership kiwi_memory kiwi_shard_plan)
kiwi_library(backup kiwi_sharding)
kiwi_library(stats kiwi_membership kiwi_memory)
kiwi_library(server kiwi_backup kiwi_stats)
kiwi_library(ctl kiwi_server deps::cli11)

# Tests, benchmarks and examples replace these sources at link time, so each needs its own object file.
set_source_files_properties(commands/core/feature_level.cc server/families.cc runtime/priority_channel.cc
                            storage/kv/backends.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)

add_library(kiwi_server_main OBJECT server/main.cc)
target_link_libraries(kiwi_server_main PRIVATE kiwi_server)
target_precompile_headers(kiwi_server_main REUSE_FROM kiwi_base)
kiwi_server_executable(kiwi-server)

add_executable(kiwi-ctl ctl/main.cc)
target_link_libraries(kiwi-ctl PRIVATE kiwi_ctl)
