"""The possible effects of a SQL statement, judged by its words. It may overstate them, and does not see into functions
and triggers."""

import functools
import re
from typing import NamedTuple

WORD = re.compile(r"[^\W\d]\w*")
QUOTED = re.compile(r"""'[^'\\]*+'|"[^"]*+"|--[^\n\r]*+|/\*(?:(?!/\*|\*/).)*+\*/""", re.S)
# No attempt passes a semicolon, or a text with many of them would take quadratic time. So a comment can seem to have no
# end, and its slash then counts as an unknown verb.
VERB = re.compile(r"(?:\A|;)(?:[\s(]|--[^\n;]*+|/\*[^;]*?\*/)*+(\w+|/)")
# A query without a table is mostly the call of a function, which may do anything.
READS_TABLE = re.compile(r'\bfrom\s++[\w."]++(?!\s*\()')
ROW_LOCK = re.compile(r"\bfor\s+(?:no\s+key\s+update|update|key\s+share|share)\b")
WRITE = re.compile(r"\b(?:insert|update|delete|merge|truncate|copy)\b")
# It follows all foreign keys, whatever their actions.
CASCADING_TRUNCATE = frozenset({"truncate", "cascade"})

QUERIES = frozenset({"select", "with", "table", "values", "explain"})
WRITES = frozenset({"insert", "update", "delete", "merge", "replace", "truncate", "copy"})
SAVEPOINTS = frozenset({"savepoint", "release"})
SESSION_COMMANDS = frozenset(
    {"set", "reset", "show", "discard", "begin", "start", "commit", "end", "rollback", "abort", "lock", "pragma"}
    | {"listen", "unlisten", "notify", "declare", "fetch", "move", "close", "deallocate", "analyze", "vacuum"}
)
KNOWN = QUERIES | WRITES | SAVEPOINTS | SESSION_COMMANDS
# Longer statements mostly have their values in the text, and never repeat.
REMEMBERED_LENGTH_MAX = 8192


class Effect(NamedTuple):
    may_set: bool = False
    """It may change a setting of the session, such as the search path, or undo such a change."""
    writes: bool = False
    """It changes or locks rows."""
    words: frozenset[str] = frozenset()
    """The names of the tables that it changes consist of some of these, in lower case."""
    deletes: bool = False
    """It may also change the tables whose foreign keys have an action for deletions."""
    reaches_all: bool = False
    """It may change any table."""
    may_define: bool = False
    """It may create or alter objects."""
    calls: bool = False
    """It is a query without a table, so it probably calls a function for its effect."""


NONE = Effect()
ANY = Effect(may_set=True, writes=True, reaches_all=True, may_define=True)


def effect_of(sql: object) -> Effect:
    if isinstance(sql, bytes):
        sql = sql.decode(errors="replace")
    if not isinstance(sql, str):
        return ANY
    return _remembered_effect(sql) if len(sql) <= REMEMBERED_LENGTH_MAX else _effect(sql)


def reads_rows(sql: str) -> bool:
    """Returns true for a query, unless it only calls functions, as those that set up a connection do."""
    code = QUOTED.sub(_placeholder, sql).lower()
    return bool((verb := VERB.match(code)) and verb[1] in QUERIES and words_of(code) & {"from", "table"})


def words_of(text: str) -> frozenset[str]:
    return frozenset(WORD.findall(text.lower()))


def _effect(sql: str) -> Effect:
    code = QUOTED.sub(_placeholder, sql).lower()
    # After a backslash or a dollar quote, the end of a string is uncertain.
    if not (is_certain := "'" not in code and "$" not in code):
        code = sql.lower()
    verbs = VERB.findall(code)
    if not verbs or not KNOWN.issuperset(verbs) or ("commit" in verbs and "prepared" in code):
        return ANY
    verb, is_single = verbs[0], ";" not in code.rstrip("; \n")
    is_ordinary = verb in WRITES or verb in SAVEPOINTS or (verb in QUERIES and READS_TABLE.search(code))
    may_set = not (is_single and is_ordinary) or "set_config" in sql.lower()
    code, locks_count = ROW_LOCK.subn("", code)
    if verb in WRITES or ((verb in ("with", "explain") or not is_single) and WRITE.search(code)):
        names = QUOTED.sub(lambda it: it[0] if it[0][0] == '"' else " ", sql) if is_certain else sql
        words = words_of(names)
        return Effect(may_set, True, words, "delete" in words, reaches_all=words >= CASCADING_TRUNCATE)
    calls = verb in QUERIES and not is_ordinary and "(" in code
    return Effect(may_set, locks_count > 0, calls=calls) if may_set or locks_count else NONE


def _placeholder(quoted: re.Match[str]) -> str:
    return '""' if quoted[0][0] in "'\"" else " "


_remembered_effect = functools.lru_cache(1024)(_effect)
