# The functions whose calls from the Lua library the linker redirects (--wrap) to overrides.cc and table.cc. Lua is built
# as C++, so the names of its internal functions are mangled.
set(wrapped_lua_symbols
  # Results must be equal on all nodes, whatever their processor, C library and locale (overrides.cc).
  pow                                            # the operator ^
  sprintf                                        # number to text
  __sprintf_chk                                  # sprintf with _FORTIFY_SOURCE
  strcoll                                        # string comparison
  lua_tointeger                                  # number to integer

  # Weak tables would reveal when the garbage collector has run (overrides.cc).
  _Z10luaT_gettmP5Table3TMSP7TString             # luaT_gettm: look up a metamethod

  # Crafted input must not forge values or cause hash collisions (overrides.cc).
  _Z11luaU_undumpP9lua_StateP3ZioP7MbufferPKc    # luaU_undump: load bytecode
  _Z12luaS_newlstrP9lua_StatePKcm                # luaS_newlstr: intern a string

  # The instruction count misses the work of these functions, so their wrappers charge for it (overrides.cc).
  lua_checkstack                                 # reserve stack space
  lua_getstack                                   # walk up the call stack
  lua_rawgeti                                    # read an element
  lua_resume                                     # resume a coroutine
  _Z9luaC_stepP9lua_State                        # luaC_step: collect garbage
  _Z12luaD_precallP9lua_StateP10lua_TValuei      # luaD_precall: pass arguments
  _Z12luaD_poscallP9lua_StateP10lua_TValue       # luaD_poscall: return results
  _Z10luaD_throwP9lua_Statei                     # luaD_throw: raise an error
  _Z14luaF_findupvalP9lua_StateP10lua_TValue     # luaF_findupval: capture a local variable
  _Z17luaF_getlocalnamePK5Protoii                # luaF_getlocalname: name a local variable
  _Z10luaO_str2dPKcPd                            # luaO_str2d: text to number
  _Z9luaX_nextP8LexState                         # luaX_next: read a token
  _Z11luaY_parserP9lua_StateP3ZioP7MbufferPKc    # luaY_parser: compile a chunk

  # All of ltable.c is replaced, to charge for collisions and rehashes (table.cc).
  _Z8luaH_newP9lua_Stateii                       # luaH_new: create a table
  _Z9luaH_freeP9lua_StateP5Table                 # luaH_free: free a table
  _Z16luaH_resizearrayP9lua_StateP5Tablei        # luaH_resizearray: resize the array part
  _Z8luaH_getP5TablePK10lua_TValue               # luaH_get: read by any key
  _Z11luaH_getnumP5Tablei                        # luaH_getnum: read by integer
  _Z11luaH_getstrP5TableP7TString                # luaH_getstr: read by string
  _Z8luaH_setP9lua_StateP5TablePK10lua_TValue    # luaH_set: write by any key
  _Z11luaH_setnumP9lua_StateP5Tablei             # luaH_setnum: write by integer
  _Z11luaH_setstrP9lua_StateP5TableP7TString     # luaH_setstr: write by string
  _Z9luaH_nextP9lua_StateP5TableP10lua_TValue    # luaH_next: iterate
  _Z9luaH_getnP5Table                            # luaH_getn: the operator #
)
