/*
 * Lets the time limit of a script reach into Lua's C code. `src/pace.rs` has the rules, and the
 * functions that are declared here.
 *
 * `lua.h` includes this file in each source file of Lua. A source file defines its own name first,
 * such as `ltablib_c`, so a macro below changes the calls of that file alone.
 */

#include <stdint.h>

void kv_lua_step(lua_State *L);
void kv_lua_hurry(lua_State *L);
void kv_lua_note_string(lua_State *L, size_t bytes);

/* The loops of `table` run as far as an argument or `#t` says, which can be 2^32 rounds. */
#ifdef ltablib_c
#define lua_rawgeti(L, table, index) (kv_lua_step(L), lua_rawgeti(L, table, index))
#define lua_next(L, table) (kv_lua_step(L), lua_next(L, table))
#endif

/* Each of thousands of arguments can be a long string that is converted to a number. */
#if defined(lmathlib_c) || defined(lstrlib_c)
#define luaL_checknumber(L, argument) (kv_lua_step(L), luaL_checknumber(L, argument))
#define luaL_checkinteger(L, argument) (kv_lua_step(L), luaL_checkinteger(L, argument))
#endif

/*
 * The compiler takes quadratic time for a chain of `and`, `or`, `elseif` or `break`, and for
 * constants that collide. The lexer calls `isalnum` at the end of each number and each name.
 */
#ifdef llex_c
#define luaS_newlstr kv_lua_new_word
#undef isalnum
#define isalnum(letter) (kv_lua_step(ls->L), isalnum(letter))
#endif

/* The collector searches `__mode` anew for each table. No valid mode has more than two letters. */
#ifdef lgc_c
#undef strchr
#define strchr(mode, letter) memchr(mode, letter, strnlen(mode, 64))
#endif

/* Each coroutine has a count of its own, which short coroutines never use up. */
#ifdef lbaselib_c
#define lua_resume(coroutine, arguments) \
    (kv_lua_hurry(L), kv_lua_hurry(coroutine), lua_resume(coroutine, arguments))
/* One call of the collector can visit all data. */
#define lua_gc(L, what, data) (kv_lua_hurry(L), lua_gc(L, what, data))
#endif

#ifdef lstring_c
/*
 * The hash of a string takes each `step`th of its `l` bytes, and only 32 in all, so records that
 * differ in a few bytes collide. Here it takes up to 4,096. Hashing all bytes would make each
 * append to a long string twenty times slower. The other loops of the file see only these dummies.
 */
static __thread size_t step;
static const size_t l = 0;
#define for(...) for (step = (l >> 12) + 1, __VA_ARGS__)
/* This file copies only the bytes of a new string. Short strings do not change the pace. */
#define memcpy(to, from, bytes) \
    ((bytes) >= 1 << 14 ? kv_lua_note_string(L, bytes) : (void)0, memcpy(to, from, bytes))
#endif

/*
 * This file copies only the bits of a number that it hashes for the table `t`. Nothing can stop a
 * table while it grows, and numbers that collide in the new size would take quadratic time. So a
 * large table mixes them with an address, which differs in each process. Up to 16,384 slots, the
 * order of `pairs` is that of Redis. A check follows each resize, since a full table can be resized
 * for every insertion.
 */
#ifdef ltable_c
#define luaM_realloc_ kv_lua_resize_table
static inline void kv_lua_mix(unsigned int halves[2]) {
    uint64_t bits = ((uint64_t)halves[1] << 32 | halves[0]) ^ (uintptr_t)&kv_lua_step;
    unsigned __int128 product = (unsigned __int128)bits * 0x9e3779b97f4a7c15u;
    bits = (uint64_t)(product >> 64) ^ (uint64_t)product;
    halves[0] = (unsigned int)bits;
    halves[1] = (unsigned int)(bits >> 32);
}
#define memcpy(to, from, bytes) (memcpy(to, from, bytes), t->lsizenode > 14 ? kv_lua_mix(to) : (void)0)
#endif
