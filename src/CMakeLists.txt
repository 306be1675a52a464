# One static library a folder. What a folder may link is what it may include (utils/layers.txt).
function(kiwi_library name)
  cmake_parse_arguments(ARG "" "DIR" "DEPS" ${ARGN})
  file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/${ARG_DIR}/*.cc)
  if(ARG_DIR STREQUAL "keyspace")
    file(GLOB more CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/keyspace/types/*.cc)
    list(APPEND sources ${more})
  endif()
  list(FILTER sources EXCLUDE REGEX "/main\\.cc$")
  if(NOT sources)
    add_library(${name} INTERFACE)
    target_include_directories(${name} INTERFACE ${CMAKE_CURRENT_SOURCE_DIR})
    target_link_libraries(${name} INTERFACE ${ARG_DEPS})
  else()
    kiwi_join_sources(sources ${ARG_DIR})
    add_library(${name} STATIC ${sources})
    target_include_directories(${name} PUBLIC ${CMAKE_CURRENT_SOURCE_DIR})
    target_link_libraries(${name} PUBLIC ${ARG_DEPS})
    if(name STREQUAL "kiwi_base")
      # Parsed once for all libraries: half of the time of a small file went into these.
      target_precompile_headers(${name} PRIVATE
        <algorithm> <array> <atomic> <chrono> <cstdint> <cstring> <deque> <functional> <limits> <map>
        <memory> <optional> <span> <string> <string_view> <thread> <utility> <vector>
        <spdlog/fmt/fmt.h>)
    else()
      target_precompile_headers(${name} REUSE_FROM kiwi_base)
    endif()
  endif()
endfunction()

kiwi_library(kiwi_base DIR base DEPS deps::crypto deps::isal deps::lzf deps::mpfr deps::spdlog deps::xxhash Threads::Threads)
kiwi_library(kiwi_config DIR config DEPS kiwi_base kiwi_storage deps::inih)
kiwi_library(kiwi_metrics DIR metrics DEPS kiwi_base deps::prometheus deps::microhttpd)
kiwi_library(kiwi_fault DIR fault DEPS kiwi_base)
kiwi_library(kiwi_protocol DIR protocol DEPS kiwi_base)
kiwi_library(kiwi_runtime DIR runtime DEPS kiwi_base kiwi_metrics kiwi_fault deps::concurrentqueue)
kiwi_library(kiwi_storage DIR storage DEPS kiwi_base kiwi_metrics kiwi_fault deps::rocksdb deps::leveldb)
kiwi_library(kiwi_net DIR net DEPS kiwi_base kiwi_runtime kiwi_metrics kiwi_fault deps::uv deps::concurrentqueue)
kiwi_library(kiwi_keyspace DIR keyspace DEPS kiwi_base kiwi_storage kiwi_metrics deps::lz4)
kiwi_library(kiwi_raft_core DIR raft/core DEPS kiwi_base)
kiwi_library(kiwi_raft_storage DIR raft/storage DEPS kiwi_base kiwi_raft_core kiwi_storage)
kiwi_library(kiwi_raft_transport DIR raft/transport DEPS kiwi_base kiwi_raft_core kiwi_net kiwi_metrics
             kiwi_fault deps::lz4 deps::crypto)
kiwi_library(kiwi_raft_node DIR raft/node DEPS kiwi_base kiwi_raft_core kiwi_raft_storage
             kiwi_raft_transport kiwi_runtime kiwi_metrics)
kiwi_library(kiwi_script DIR script DEPS kiwi_base kiwi_keyspace kiwi_protocol deps::lua)
kiwi_library(kiwi_client DIR client DEPS kiwi_base deps::hiredis)
kiwi_library(kiwi_commands DIR commands
             DEPS kiwi_base kiwi_keyspace kiwi_protocol kiwi_script kiwi_client deps::crypto)
kiwi_library(kiwi_datadir DIR datadir DEPS kiwi_base kiwi_config kiwi_keyspace kiwi_raft_node kiwi_storage)
kiwi_library(kiwi_request DIR request DEPS kiwi_base kiwi_protocol kiwi_keyspace kiwi_commands kiwi_datadir
             kiwi_raft_node kiwi_storage kiwi_runtime kiwi_net kiwi_metrics kiwi_fault)
kiwi_library(kiwi_membership DIR membership DEPS kiwi_base kiwi_config kiwi_commands kiwi_request kiwi_datadir
             kiwi_raft_node)
kiwi_library(kiwi_ctl DIR ctl DEPS kiwi_base kiwi_client)
kiwi_library(kiwi_server DIR server DEPS kiwi_base kiwi_config kiwi_membership kiwi_request)

if(EXISTS ${CMAKE_CURRENT_SOURCE_DIR}/server/main.cc)
  add_executable(kiwi-server server/main.cc)
  # jemalloc only where no sanitizer brings an allocator of its own.
  target_link_libraries(kiwi-server PRIVATE kiwi_server $<$<STREQUAL:${KIWI_SANITIZE},>:deps::jemalloc>)
endif()

add_executable(kiwi-ctl ctl/main.cc)
target_link_libraries(kiwi-ctl PRIVATE kiwi_ctl)
