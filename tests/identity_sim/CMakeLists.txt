# The identity simulator links the real rules. Unlike other tests, it is optimised like them.
add_executable(kiwi-identity-sim main.cc)
kiwi_add_sources(kiwi-identity-sim ${CMAKE_CURRENT_SOURCE_DIR})
target_include_directories(kiwi-identity-sim PRIVATE ${PROJECT_SOURCE_DIR}/tests)
target_link_libraries(kiwi-identity-sim PRIVATE kiwi_cluster)
target_precompile_headers(kiwi-identity-sim REUSE_FROM kiwi_base_hot)

foreach(layout files chart shards)
  add_test(NAME identity_sim_${layout} COMMAND kiwi-identity-sim --all ${layout} 3)
endforeach()
add_test(NAME identity_sim_seeds COMMAND kiwi-identity-sim --seeds 0 3000)
add_test(NAME identity_sim_mutants COMMAND kiwi-identity-sim --mutants)

# These traces have found bugs, and lie beyond the short searches.
function(identity_sim_trace name)
  add_test(NAME identity_sim_${name} COMMAND kiwi-identity-sim --replay ${ARGN})
endfunction()
identity_sim_trace(successor_elsewhere files 1 remove:0:2 cut:1 recover:1:2)
identity_sim_trace(donor_shrinks five 1 cut:3 power-cut:0 recover:1:0:-1:99:2:3 power-cut:1 arrive:0)
identity_sim_trace(other_disk_votes files 1 snapshot remove:1:3 replace:0:2:-1:0 put-back:0:0:-1:0)
identity_sim_trace(forked_members files 1 reuse:1 snapshot wipe:1 put-back remove:-1:3)
identity_sim_trace(unwitnessed_commit nine 1 cut:-4:0:-1:1 cut:8 cut:-3 move:-1:3:2 recover:8:0:-1:1)
identity_sim_trace(recovery_activates nine 1 cut:-2 snapshot move:-1:2:3:11 start cut:7 advice:7 put-back:-3)
identity_sim_trace(slot_passes_through nine 1 move:-1:0:2:7 snapshot move:-1:0:3:8 cut:5 put-back:-3)
