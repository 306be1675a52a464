# The simulator compiles the trackers and the Raft core itself, so that the core checks its invariants.
set(node ${PROJECT_SOURCE_DIR}/src/raft/node)
add_executable(kiwi-sim main.cc ${node}/entry_codec.cc ${node}/poison_tracker.cc ${node}/proposal.cc
               ${node}/proposal_tracker.cc ${node}/read_lease.cc)
kiwi_add_sources(kiwi-sim ${CMAKE_CURRENT_SOURCE_DIR})
kiwi_add_sources(kiwi-sim ${PROJECT_SOURCE_DIR}/src/raft/core)
target_include_directories(kiwi-sim PRIVATE ${PROJECT_SOURCE_DIR}/tests)
target_compile_definitions(kiwi-sim PRIVATE KIWI_RAFT_INVARIANTS)
target_link_libraries(kiwi-sim PRIVATE kiwi_base)
target_precompile_headers(kiwi-sim REUSE_FROM kiwi_base)
add_test(NAME sim COMMAND kiwi-sim --seeds 1500 --events 5000 --report)
add_test(NAME sim_replays COMMAND kiwi-sim --seeds 50 --events 5000 --twice)
set_tests_properties(sim sim_replays PROPERTIES LABELS smoke)

# Only this program contains the bugs of mutants.toml. The simulator or a scenario must find each.
get_target_property(sources kiwi-sim SOURCES)
list(REMOVE_ITEM sources main.cc)
kiwi_mutated_library(kiwi_raft_mutants ${sources})
target_compile_definitions(kiwi_raft_mutants PUBLIC KIWI_RAFT_INVARIANTS)
add_executable(kiwi-sim-mutants EXCLUDE_FROM_ALL mutants_main.cc ../../unit/raft/core/script.cc
               ../../unit/raft/core/script_cluster.cc)
target_link_libraries(kiwi-sim-mutants PRIVATE kiwi_raft_mutants)
target_precompile_headers(kiwi-sim-mutants REUSE_FROM kiwi_base)
