"""Finds the names in a statement as the driver sends it. It follows the lexer of PostgreSQL, with
`standard_conforming_strings`. Walking the tree of an ORM instead would miss subqueries and raw SQL."""

import hashlib
import itertools
import re
from typing import NamedTuple

from .reports import Uncached

WORD = r"[A-Za-z_\x80-\U0010ffff][\w$\x80-\U0010ffff]*+"
# Code, and then a literal, a comment, or a character that only unsupported syntax has.
PIECE = re.compile(
    rf"""((?:"[^"]*+"|(?![eE]'){WORD}|[\s!#%&()*+,.:;<=>?@\[\]^`|~]++|-(?!-)|/(?!\*))*+)"""
    r"""([eE]'(?:[^'\\]++|\\.|'')*+'|'(?:[^']++|'')*+'|[0-9]++|--[^\n\r]*+|/\*(?:(?!/\*|\*/).)*+\*/|.|\Z)""",
    re.S | re.A,
)
# It stands for a literal in a shape.
VALUE = "\0"
VALUES = re.compile(r"\0(?:::\w+)?(?:, ?-?\0(?:::\w+)?)+", re.A)
PART = rf'(?:(?:"[^"]*+")++|{WORD})'
TOKEN = re.compile(rf"({PART}(?:\s*+\.\s*+{PART})*+)|([!#%&*+/<=>?@^`|~-]++|\S)", re.A)
# PostgreSQL reads these as the current time.
RELATIVE_TIME = re.compile(r"(?<![a-z])(?:now|today|tomorrow|yesterday)(?![a-z])", re.I)
# A time of day or a Unix time with a fraction of a second, other than the end of a range such as `time.max`.
EXACT_TIME = re.compile(r"\.(?:(?<=\d:\d\d\.)|(?<=\d{10}\.))(?!999999)0*+[1-9]", re.A)

QUERIES = frozenset({"select", "with", "table", "values"})
REFUSED = {
    **dict.fromkeys(("insert", "update", "delete", "merge", "into"), "writes"),
    **dict.fromkeys(("current_date", "current_time", "current_timestamp"), "uses the current time"),
    **dict.fromkeys(("localtime", "localtimestamp"), "uses the current time"),
    **dict.fromkeys(("regclass", "regnamespace", "regproc", "regprocedure", "regrole", "regtype"), "reads the catalog"),
    # Any function can select another role unobserved.
    **dict.fromkeys(("current_user", "current_role", "user"), "uses the current role"),
    "current_schema": "uses the search path",
    "system_user": "uses SYSTEM_USER",
    "tablesample": "takes a random sample",
    ";": "is followed by another one",
}
BEFORE_TABLES = frozenset({"from", "join", "only", "table", ",", "("})


class Statement(NamedTuple):
    text: str
    """With the binding of its values, and without comments, which may differ in each call."""
    shape: str
    """Without literals, and with lists of any length alike."""
    digest: bytes
    """That of the shape."""


class Names(NamedTuple):
    """Identifiers as they are written. Each list may have too many."""

    relations: list[str]
    calls: list[str]
    fields: list[str]
    operators: list[str]


def lex(text: str, binding: str) -> Statement:
    """It runs for each call. Raises `Uncached`."""
    shape: list[str] = []
    kept = [binding]
    follows_string = False
    for code, end in PIECE.findall(text):
        follows_string = follows_string and not code.strip()
        if end.startswith(("--", "/*")):
            shape += code, " "
            kept += code, " "
            continue
        if len(end) > 1 and end[-1] == "'":
            if follows_string:
                raise Uncached("the statement continues a string in another line")
            if found := RELATIVE_TIME.search(end):
                raise Uncached(f"a text has the word {found[0].lower()!r}, which PostgreSQL can read as a time")
            follows_string = True
        elif end and not end.isdigit():
            raise Uncached("the statement has a dollar quote, a nested comment, or an unexpected character")
        shape += code, end and VALUE
        kept += code, end
    joined = VALUES.sub(VALUE, "".join(shape))
    digest = hashlib.blake2b(joined.encode(errors="surrogatepass"), digest_size=16).digest()
    return Statement("".join(kept), joined, digest)


def names_in(shape: str) -> Names:
    """It runs once for each shape. Raises `Uncached`."""
    tokens = [(_folded(name) or sign, bool(name)) for name, sign in TOKEN.findall(shape.rstrip("; \t\r\n"))]
    texts = [text for text, _ in tokens]
    if next((it for it in texts if it != "("), "") not in QUERIES:
        raise Uncached("the statement is no query")
    for pair in itertools.pairwise(texts):
        if pair in (("for", "update"), ("for", "share"), ("key", "update"), ("key", "share")):
            raise Uncached("the statement locks rows")
    if refused := next((it for it in texts if it in REFUSED), None):
        raise Uncached(f"the statement {REFUSED[refused]}")
    if re.search(r'\bu&["\0]', shape, re.I):
        raise Uncached("the statement has Unicode escapes")
    names = Names([], [], [], [])
    for before, (text, is_name), after in zip(["", *texts], tokens, [*texts[1:], ""], strict=False):
        if not is_name:
            # PostgreSQL splits signs from the end of some operators, as in `a=-1`.
            names.operators.extend((text, text.rstrip("+-")))
        elif after == "(" or before == ".":
            names.calls.append(text)
        else:
            if before in BEFORE_TABLES:
                names.relations.append(text)
            if "." in text:
                names.fields.append(text)
    return Names(*(sorted(set(it) - {"", VALUE}) for it in names))


def _folded(name: str) -> str:
    """Only ASCII is folded. `parse_ident` does so for names with quotes."""
    return name.lower() if name.isascii() and '"' not in name else name
