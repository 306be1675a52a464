# The program linearize checks the history of a chaos run for linearizability.
add_library(chaos_checker STATIC checker.cc history.cc)
target_include_directories(chaos_checker PUBLIC ${PROJECT_SOURCE_DIR}/tests)
target_link_libraries(chaos_checker PUBLIC kiwi_base)
target_precompile_headers(chaos_checker REUSE_FROM kiwi_base)

add_executable(linearize linearize_main.cc)
target_link_libraries(linearize PRIVATE chaos_checker)

kiwi_unit_test(unit_chaos_checker SOURCES checker_test.cc LIBRARIES chaos_checker)
