# Defines a simulator, with its own copies of the trackers and of the Raft core, which checks its invariants.
function(kiwi_simulator name)
  set(node ${PROJECT_SOURCE_DIR}/src/raft/node)
  add_executable(${name} ${ARGN} ${node}/entry_codec.cc ${node}/poison_tracker.cc ${node}/proposal.cc
                 ${node}/proposal_tracker.cc ${node}/read_lease.cc)
  kiwi_add_sources(${name} ${CMAKE_CURRENT_SOURCE_DIR})
  kiwi_add_sources(${name} ${PROJECT_SOURCE_DIR}/src/raft/core)
  target_include_directories(${name} PRIVATE ${PROJECT_SOURCE_DIR}/tests)
  target_compile_definitions(${name} PRIVATE KIWI_RAFT_INVARIANTS)
  target_link_libraries(${name} PRIVATE kiwi_base)
  target_precompile_headers(${name} REUSE_FROM kiwi_base)
endfunction()

kiwi_simulator(kiwi-sim main.cc)
add_test(NAME sim COMMAND kiwi-sim --seeds 1500 --events 5000 --report)
add_test(NAME sim_replays COMMAND kiwi-sim --seeds 50 --events 5000 --twice)
set_tests_properties(sim sim_replays PROPERTIES LABELS smoke)

# Only this program contains the planted bugs of mutants.h. The simulator or a scenario must find each.
kiwi_simulator(kiwi-sim-mutants EXCLUDE_FROM_ALL mutants_main.cc ../../unit/raft/core/script.cc
               ../../unit/raft/core/script_cluster.cc)
target_compile_definitions(kiwi-sim-mutants PRIVATE KIWI_MUTANTS)
