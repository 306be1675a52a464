# Defines the tests that are written in C++, which ctest runs, and the programs that pytest needs.
kiwi_dependency(gmock libgmock-dev MODULE gmock)

# A definition on the command line would keep every test out of the compiler cache.
file(GENERATE OUTPUT generated/testing/source_dir.h CONTENT "#define KIWI_SOURCE_DIR \"${PROJECT_SOURCE_DIR}\"\n")
include_directories(SYSTEM ${CMAKE_CURRENT_BINARY_DIR}/generated)

# Test code links kiwi_testing. It is optimised less than the libraries, which shortens the build.
add_library(kiwi_testing INTERFACE)
target_include_directories(kiwi_testing INTERFACE ${CMAKE_CURRENT_SOURCE_DIR})
target_compile_options(kiwi_testing INTERFACE $<IF:$<CONFIG:Debug>,-O0,-Og>)
target_link_libraries(kiwi_testing INTERFACE kiwi_base deps::gmock)

add_library(kiwi_test_main STATIC testing/main.cc)
target_link_libraries(kiwi_test_main PUBLIC kiwi_testing)
get_target_property(common_headers kiwi_base PRECOMPILE_HEADERS)
kiwi_precompile_headers(kiwi_test_main ${common_headers} <gmock/gmock.h>)

# These cases repeat a test with further seeds or with the optional engines. A test with the label `slow` or `consensus`
# runs in that suite instead of `make test-all`, and one with the label `smoke` also in `make test`.
set(repetitions Seeds/*/2 Seeds/*/3 Seeds/*/4 Seeds/*/5 Seeds/*/6 Seeds/*/7)
foreach(test All/LogModel All/LogDamage Backends/SnapshotCrash)
  list(APPEND repetitions ${test}.*/rocksdb ${test}.*/leveldb)
endforeach()
list(JOIN repetitions : repetitions)

# kiwi_unit_test(<name> LIBRARIES <target>... [SOURCES <file>...] [ARGS <argument>...])
#
# Defines a GoogleTest program and its test.
add_custom_target(unit_tests)
function(kiwi_unit_test name)
  cmake_parse_arguments(ARG "" "" "LIBRARIES;SOURCES;ARGS" ${ARGN})
  add_executable(${name} ${ARG_SOURCES})
  target_link_libraries(${name} PRIVATE ${ARG_LIBRARIES} kiwi_test_main)
  target_precompile_headers(${name} REUSE_FROM kiwi_test_main)
  add_dependencies(unit_tests ${name})
  add_test(NAME ${name} COMMAND ${name} ${ARG_ARGS})
  set_tests_properties(${name} PROPERTIES LABELS unit)
endfunction()

# Programs that use the server's commands or options link this.
add_library(kiwi_test_tables OBJECT testing/tables.cc)
target_link_libraries(kiwi_test_tables PUBLIC kiwi_server)

# The folders that have commands test them through this harness.
add_library(kiwi_command_harness STATIC unit/commands/harness.cc)
target_link_libraries(kiwi_command_harness PUBLIC kiwi_commands kiwi_testing)
target_precompile_headers(kiwi_command_harness REUSE_FROM kiwi_test_main)

# tests/unit mirrors src: the tests of kiwi_<folder> form the program unit_<folder>.
get_property(folders GLOBAL PROPERTY KIWI_FOLDERS)
foreach(folder IN LISTS folders)
  file(GLOB exists CONFIGURE_DEPENDS unit/${folder})
  if(exists)
    kiwi_unit_test(unit_${folder} LIBRARIES kiwi_${folder} ARGS --gtest_filter=-${repetitions})
    kiwi_add_sources(unit_${folder} unit/${folder})
    # The engine's tests bring their own table of commands, so they link nothing of clients.
    if(NOT folder MATCHES "^(base|storage|net|keyspace|raft|engine)$")
      target_link_libraries(unit_${folder} PRIVATE kiwi_command_harness kiwi_test_tables)
    endif()
  endif()
endforeach()
set_property(TEST unit_base unit_storage unit_raft APPEND PROPERTY LABELS smoke)
foreach(folder datadir keyspace raft)
  add_test(NAME unit_${folder}_repetitions COMMAND unit_${folder} --gtest_filter=${repetitions})
  set_tests_properties(unit_${folder}_repetitions PROPERTIES LABELS "unit;slow")
endforeach()

add_library(slow_sync MODULE testing/slow_sync.cc)
target_compile_options(slow_sync PRIVATE -fPIC) # Overrides -fPIE, which suits only programs.

add_subdirectory(faults/chaos)
add_subdirectory(fuzz)
add_subdirectory(integration)
add_subdirectory(sim)

# The programs that `make test` needs.
add_custom_target(smoke_tests)
add_dependencies(smoke_tests kiwi-server kiwi-ctl kiwi-sim linearize slow_sync unit_base unit_storage unit_raft
                 mutated_sources)
