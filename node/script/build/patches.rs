//! The changes to the sources of Lua 5.1.5. `tests/script/language.rs` tests them.

use std::fs;
use std::path::Path;

/// Replaces a text that occurs once in a file.
pub(crate) struct Patch {
    file: &'static str,
    old: &'static str,
    new: &'static str,
}

pub(crate) const ALL: &[Patch] = &[
    // As in Redis, `[[` may occur in a long string or comment.
    Patch { file: "luaconf.h", old: "#define LUA_COMPAT_LSTR", new: "#define UNUSED_COMPAT_LSTR" },
    // Lua hashes about 32 bytes of a string, so strings that differ in others take quadratic time. Redis
    // hashes all bytes, one by one. So does this for the last 1,024, which gives the keys of a table the
    // order that they have in Redis. Earlier bytes are hashed as words, which is several times as fast.
    Patch {
        file: "lstring.c",
        old: "for (l1=l; l1>=step; l1-=step)",
        new: "size_t start = 0;
              if (l > 1024) {
                unsigned long long state = l, word;
                for (; start < l - 1024; start += sizeof word) {
                  memcpy(&word, str + start, sizeof word);
                  state = (state ^ word) * 0x9e3779b97f4a7c15ULL;
                  state ^= state >> 32;
                }
                h = (unsigned int) state;
              }
              for (l1 = l; l1 > start; l1--)",
    },
    // Long strings in one bucket often have a common prefix.
    Patch {
        file: "lstring.c",
        old: "ts->tsv.len == l",
        new: "ts->tsv.hash == h && ts->tsv.len == l",
    },
    // Lua makes two calls for each NUL byte. The order is that of the C locale, whichever locale a program
    // that embeds a node has set.
    Patch {
        file: "lvm.c",
        old: "int temp = strcoll(l, r);",
        new: "int temp = memcmp(l, r, ll < lr ? ll : lr);
              if (temp == 0) return (ll > lr) - (ll < lr);",
    },
    // Each global name is looked up in a proxy, its metatable and its target. Only this lookup is inlined.
    Patch {
        file: "lvm.c",
        old: "luaH_get(h, key); /* do a primitive get */",
        new: "ttisstring(key) ? luaH_getstr(h, rawtsvalue(key)) : luaH_get(h, key);",
    },
    // For `Stack::may_have_fields`.
    Patch {
        file: "lapi.c",
        old: "LUA_API size_t lua_objlen",
        new: "LUA_API int lua_mayhavefields (lua_State *L, int idx) {
                const Table *table = hvalue(index2adr(L, idx));
                return table->lsizenode > 0 || !ttisnil(gval(table->node));
              }
              LUA_API size_t lua_objlen",
    },
    // Lua joins two lists of jumps at the end of the first one, so the parser needs quadratic time for a
    // chain of `and`, `or`, `elseif` or `break`. The order is irrelevant, so the shorter list goes first.
    Patch {
        file: "lcode.c",
        old: "int list = *l1;",
        new: "int list = *l1, left = list, right = l2;
              while ((left = getjump(fs, left)) != NO_JUMP) {
                if ((right = getjump(fs, right)) == NO_JUMP) {
                  *l1 = l2;
                  l2 = list;
                  list = *l1;
                  break;
                }
              }",
    },
];

impl Patch {
    pub(crate) fn apply(&self, folder: &Path) -> crate::Result {
        let Self { file, old, new } = self;
        let text = fs::read_to_string(folder.join(file))?;
        if text.matches(old).count() != 1 {
            return Err(format!("{file} of Lua must contain `{old}` once").into());
        }
        Ok(fs::write(folder.join(file), text.replace(old, new))?)
    }
}
