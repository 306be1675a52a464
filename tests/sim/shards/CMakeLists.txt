# The simulator has its own, optimised copy of the migration's rules, with the bugs of mutants.toml.
set(core ${PROJECT_SOURCE_DIR}/src/cluster/shards/core)
kiwi_mutated_library(kiwi_migration_mutants ${core}/migration.cc)
add_library(kiwi_shard_simulation STATIC EXCLUDE_FROM_ALL simulation.cc ${core}/slots.cc ${core}/state.cc)
target_link_libraries(kiwi_shard_simulation PRIVATE kiwi_migration_mutants)

add_executable(shard_sim EXCLUDE_FROM_ALL simulation_test.cc)
target_link_libraries(shard_sim PRIVATE kiwi_shard_simulation kiwi_test_main)
add_test(NAME shard_sim COMMAND shard_sim)
set_tests_properties(shard_sim PROPERTIES LABELS consensus)
