# Kiwi needs the C++ library of GCC 16, also where clang compiles. That is newer than the system's on Debian 12 and 13.
set(gcc ${CMAKE_CXX_COMPILER})
if(NOT CMAKE_CXX_COMPILER_ID STREQUAL "GNU")
  set(gcc g++)
endif()
execute_process(COMMAND ${gcc} -dumpfullversion OUTPUT_VARIABLE gcc_version OUTPUT_STRIP_TRAILING_WHITESPACE)
# The cross build serves only tests, and takes the newest cross compiler that it can get.
if(gcc_version VERSION_LESS 16 AND NOT CMAKE_CROSSCOMPILING)
  message(FATAL_ERROR "Kiwi needs GCC 16 or later as g++ on the PATH, but ${gcc} is version ${gcc_version}. "
                      "If this build folder was made with an older compiler, run `make clean`.")
endif()

# Sets `variable` to the real path of the file `name` of GCC.
function(kiwi_gcc_file variable name)
  execute_process(COMMAND ${gcc} -print-file-name=${name} OUTPUT_VARIABLE path OUTPUT_STRIP_TRAILING_WHITESPACE)
  file(REAL_PATH ${path} path)
  set(${variable} ${path} PARENT_SCOPE)
endfunction()

if(CMAKE_CXX_COMPILER_ID STREQUAL "Clang")
  kiwi_gcc_file(libgcc libgcc.a)
  cmake_path(GET libgcc PARENT_PATH gcc_folder)
  add_compile_options(--gcc-install-dir=${gcc_folder})
  add_link_options(--gcc-install-dir=${gcc_folder})
endif()

# conda-forge configures GCC for a glibc that lacks this function. Timed waits would then follow the wall clock, and
# Raft's timers would stand still while it is set back.
add_compile_definitions(_GLIBCXX_USE_PTHREAD_COND_CLOCKWAIT=1)

# Installed programs get a copy of GCC's library, so that they run without GCC. It is not linked statically, because
# RocksDB and other libraries would then load a second one into the process.
kiwi_gcc_file(libstdcxx libstdc++.so.6)
install(FILES ${libstdcxx} DESTINATION lib/kiwi RENAME libstdc++.so.6)
install(CODE [[file(RPATH_REMOVE FILE "$ENV{DESTDIR}${CMAKE_INSTALL_PREFIX}/lib/kiwi/libstdc++.so.6")]])
set(CMAKE_INSTALL_RPATH $ORIGIN/../lib/kiwi)
# A search path that changes at the installation would be padded with an empty entry, which is the working directory.
set(CMAKE_BUILD_WITH_INSTALL_RPATH ON)
if(CMAKE_BUILD_TYPE STREQUAL "Release" AND NOT BUILD_TESTING)
  # Programs that are meant to be installed must not name a folder of the machine that built them.
  file(MAKE_DIRECTORY ${PROJECT_BINARY_DIR}/lib/kiwi)
  file(CREATE_LINK ${libstdcxx} ${PROJECT_BINARY_DIR}/lib/kiwi/libstdc++.so.6 SYMBOLIC)
else()
  cmake_path(GET libstdcxx PARENT_PATH libstdcxx_folder)
  list(APPEND CMAKE_INSTALL_RPATH ${libstdcxx_folder})
endif()
