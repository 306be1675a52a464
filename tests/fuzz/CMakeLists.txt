# Each *_fuzz.cc defines LLVMFuzzerTestOneInput. With the preset "fuzz" it becomes a libFuzzer program.
# Otherwise it becomes a test that replays its corpus and a bounded number of mutations.
add_library(fuzz_replay STATIC replay.cc)
target_link_libraries(fuzz_replay PRIVATE kiwi_testing)
target_precompile_headers(fuzz_replay REUSE_FROM kiwi_test_main)

# Each valid input loads the whole table of options a dozen times.
set(config_fuzz_mutations 3000)
if(NOT KIWI_SANITIZE)
  add_test(NAME config_fuzz_long COMMAND config_fuzz ${CMAKE_CURRENT_SOURCE_DIR}/corpus/config_fuzz)
  set_tests_properties(config_fuzz_long PROPERTIES LABELS slow)
endif()

# An input may make the fuzzer start another server.
set(rpc_fuzz_mutations 10000)

add_custom_target(fuzzers)
file(GLOB sources CONFIGURE_DEPENDS *_fuzz.cc)
foreach(source IN LISTS sources)
  cmake_path(GET source STEM name)
  add_executable(${name} ${source})
  add_dependencies(fuzzers ${name})
  target_link_libraries(${name} PRIVATE kiwi_ctl kiwi_test_tables kiwi_testing)
  target_precompile_headers(${name} REUSE_FROM kiwi_test_main)
  if(KIWI_SANITIZE STREQUAL "fuzzer")
    target_link_options(${name} PRIVATE -fsanitize=fuzzer)
  else()
    target_link_libraries(${name} PRIVATE fuzz_replay)
    add_dependencies(unit_tests ${name})
    add_test(NAME ${name} COMMAND ${name} ${CMAKE_CURRENT_SOURCE_DIR}/corpus/${name} ${${name}_mutations})
    set_tests_properties(${name} PROPERTIES LABELS unit)
  endif()
endforeach()
