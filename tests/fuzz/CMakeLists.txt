# Each *_fuzz.cc defines LLVMFuzzerTestOneInput. With the preset "fuzz" it becomes a libFuzzer program.
# Otherwise it becomes a test that replays its corpus and a bounded number of mutations.
function(kiwi_fuzz_executable name)
  add_executable(${name} ${ARGN})
  target_link_libraries(${name} PRIVATE kiwi_ctl kiwi_test_tables kiwi_testing)
  target_precompile_headers(${name} REUSE_FROM kiwi_test_main)
endfunction()

file(GLOB names CONFIGURE_DEPENDS RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} *_fuzz.cc)
list(TRANSFORM names REPLACE "\\.cc$" "")

if(KIWI_SANITIZE STREQUAL "fuzzer")
  foreach(name IN LISTS names)
    kiwi_fuzz_executable(${name} ${name}.cc)
    target_link_options(${name} PRIVATE -fsanitize=fuzzer)
  endforeach()
  add_custom_target(fuzzers DEPENDS ${names})
  return()
endif()

# Each valid input loads the whole table of options a dozen times.
set(config_fuzz_mutations 3000)
# An input may make the fuzzer start another server.
set(rpc_fuzz_mutations 10000)

# Linking the server's libraries takes longer than compiling a target, so all replays share one program. The
# preprocessor gives each target's entry points their own names.
kiwi_fuzz_executable(fuzz_replay replay.cc)
add_dependencies(unit_tests fuzz_replay)
foreach(name IN LISTS names)
  target_sources(fuzz_replay PRIVATE ${name}.cc)
  set_property(SOURCE ${name}.cc PROPERTY COMPILE_DEFINITIONS
               LLVMFuzzerTestOneInput=${name}_run LLVMFuzzerCustomMutator=${name}_mutate)
  string(APPEND rows "KIWI_FUZZ_TARGET(${name})\n")
  add_test(NAME ${name} COMMAND fuzz_replay ${name} ${${name}_mutations})
  set_tests_properties(${name} PROPERTIES LABELS unit)
endforeach()
file(GENERATE OUTPUT ../generated/fuzz_targets.inc CONTENT "${rows}")

add_test(NAME config_fuzz_long COMMAND fuzz_replay config_fuzz)
set_tests_properties(config_fuzz_long PROPERTIES LABELS slow)
