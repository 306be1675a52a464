# The test of rolling upgrades needs a server that is one feature level ahead. next_build.cc replaces
# feature_level.cc, and the command table gets one more command.
kiwi_server_executable(kiwi-server-next next_build.cc ${PROJECT_SOURCE_DIR}/src/server/tables.cc)
target_compile_definitions(kiwi-server-next PRIVATE KIWI_NEXT_BUILD)
target_precompile_headers(kiwi-server-next REUSE_FROM kiwi_base)
