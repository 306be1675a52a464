# Defines the benchmarks and their load generators. They are built only when asked for by name.
set_directory_properties(PROPERTIES EXCLUDE_FROM_ALL ON)
kiwi_dependency(benchmark libbenchmark-dev HEADER benchmark/benchmark.h LIBRARY benchmark)
kiwi_dependency(benchmark_main libbenchmark-dev HEADER benchmark/benchmark.h LIBRARY benchmark_main)
include_directories(${PROJECT_SOURCE_DIR}/tests)

# As in the server, the optimised objects are linked first.
get_property(path_objects GLOBAL PROPERTY KIWI_PATH_OBJECTS)
file(GLOB sources CONFIGURE_DEPENDS *_bench.cc)
foreach(source IN LISTS sources)
  cmake_path(GET source STEM name)
  add_executable(${name} ${source} ${path_objects} ../testing/tables.cc)
  target_link_libraries(${name} PRIVATE kiwi_server deps::benchmark_main deps::benchmark)
endforeach()

foreach(name cluster_load delay_relay log_latency runtime_load workload_load)
  add_executable(${name} ${name}.cc)
endforeach()
target_link_libraries(workload_load PRIVATE kiwi_net)
target_link_libraries(log_latency PRIVATE kiwi_raft)

add_library(under_callgrind MODULE under_callgrind.cc)
target_compile_options(under_callgrind PRIVATE -fPIC) # Overrides -fPIE, which suits only programs.
