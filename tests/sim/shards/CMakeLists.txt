# The simulator has its own, optimised copy of the migration's rules, with the planted bugs of
# cluster/shards/core/mutants.h.
set(core ${PROJECT_SOURCE_DIR}/src/cluster/shards/core)
add_library(kiwi_shard_simulation STATIC EXCLUDE_FROM_ALL
            simulation.cc ${core}/migration.cc ${core}/slots.cc ${core}/state.cc)
target_include_directories(kiwi_shard_simulation PRIVATE ${PROJECT_SOURCE_DIR}/tests)
target_compile_definitions(kiwi_shard_simulation PUBLIC KIWI_MUTANTS)
target_link_libraries(kiwi_shard_simulation PRIVATE kiwi_base)

add_executable(shard_sim EXCLUDE_FROM_ALL simulation_test.cc)
target_link_libraries(shard_sim PRIVATE kiwi_shard_simulation kiwi_test_main)
add_test(NAME shard_sim COMMAND shard_sim)
set_tests_properties(shard_sim PROPERTIES LABELS consensus)
