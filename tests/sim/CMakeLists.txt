# Copying is cheap, so every build of the tests finds an edit that no longer matches the sources.
add_custom_target(mutated_sources ALL)

# kiwi_mutated_library(<name> <source>...)
#
# Defines an object library of copies of the sources, with the deliberate bugs of mutants.toml in the current folder.
function(kiwi_mutated_library name)
  set(script ${CMAKE_CURRENT_FUNCTION_LIST_DIR}/plant_mutants.py)
  set(table ${CMAKE_CURRENT_SOURCE_DIR}/mutants.toml)
  set(folder ${CMAKE_CURRENT_BINARY_DIR}/mutated)
  set(copies ${folder}/mutants.cc)
  foreach(source IN LISTS ARGN)
    file(RELATIVE_PATH path ${PROJECT_SOURCE_DIR} ${source})
    list(APPEND paths ${path})
    list(APPEND copies ${folder}/${path})
  endforeach()
  add_custom_command(OUTPUT ${copies} COMMAND python3 ${script} ${table} ${folder} ${paths}
                     DEPENDS ${script} ${table} ${ARGN} WORKING_DIRECTORY ${PROJECT_SOURCE_DIR}
                     COMMENT "Planting the mutants of ${name}" VERBATIM)
  add_custom_target(${name}_sources DEPENDS ${copies})
  add_dependencies(mutated_sources ${name}_sources)

  add_library(${name} OBJECT EXCLUDE_FROM_ALL ${copies})
  add_dependencies(${name} ${name}_sources)
  # The linters check the originals.
  set_target_properties(${name} PROPERTIES EXPORT_COMPILE_COMMANDS OFF UNITY_BUILD_BATCH_SIZE 24)
  target_compile_options(${name} PRIVATE -Wno-misleading-indentation)
  target_include_directories(${name} PUBLIC ${PROJECT_SOURCE_DIR}/tests)
  target_link_libraries(${name} PUBLIC kiwi_base)
  target_precompile_headers(${name} REUSE_FROM kiwi_base)
endfunction()

add_subdirectory(identity)
add_subdirectory(raft)
add_subdirectory(shards)
