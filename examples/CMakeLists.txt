# Each folder is an example. Nothing in src depends on it.

# Builds kiwi-server-<name> from the storage backend in the calling folder, and tests the backend. The
# folder's sources define storage::Backends(), and link the further arguments.
function(kiwi_storage_example name)
  file(GLOB tests CONFIGURE_DEPENDS *_test.cc)
  file(GLOB sources CONFIGURE_DEPENDS *.cc)
  list(REMOVE_ITEM sources ${tests})
  add_library(storage_${name} OBJECT ${sources})
  target_link_libraries(storage_${name} PUBLIC ${ARGN} kiwi_storage)

  kiwi_server_executable(kiwi-server-${name})
  target_link_libraries(kiwi-server-${name} PRIVATE storage_${name})
  set_target_properties(kiwi-server-${name} PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/src)

  kiwi_unit_test(unit_storage_${name} LIBRARIES storage_${name}
                 SOURCES ${PROJECT_SOURCE_DIR}/tests/unit/storage/kv/backend_contract_test.cc ${tests})
endfunction()

file(GLOB examples CONFIGURE_DEPENDS */CMakeLists.txt)
foreach(example IN LISTS examples)
  cmake_path(GET example PARENT_PATH folder)
  add_subdirectory(${folder})
endforeach()
