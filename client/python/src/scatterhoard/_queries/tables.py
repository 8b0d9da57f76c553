"""The names of watched tables."""

import re
from typing import NamedTuple, Self

PART = r'"(?:[^"]|"")+"|[^".]+'
QUALIFIED = re.compile(rf"(?:({PART})\.)?({PART})")
# PostgreSQL cuts longer names.
NAME_BYTES_MAX = 63


class TableName(NamedTuple):
    schema: str | None
    name: str

    @classmethod
    def of(cls, table: object) -> Self:
        """Accepts `name` and `schema.name` in their exact case, and a table or model of SQLAlchemy. A part that has a
        dot or a quote needs double quotes."""
        if isinstance(table, str):
            if "\0" in table or not (parts := QUALIFIED.fullmatch(table)):
                raise ValueError(f"{table!r} is not the name of a table; write name or schema.name")
            return cls(parts[1] and _unquoted(parts[1]), _unquoted(parts[2]))
        table = getattr(table, "__table__", table)
        if not (hasattr(table, "schema") and isinstance(name := getattr(table, "name", None), str)):
            raise TypeError(f"a table must be a name, or a table or model of SQLAlchemy, not {table!r}")
        return cls(table.schema and str(table.schema), str(name))

    @property
    def unqualified(self) -> str:
        """As in the catalog."""
        return self.name.encode()[:NAME_BYTES_MAX].decode(errors="ignore")

    def quoted(self) -> str:
        return ".".join('"' + it.replace('"', '""') + '"' for it in self if it)

    def __str__(self) -> str:
        return ".".join(filter(None, self))


def _unquoted(part: str) -> str:
    return part[1:-1].replace('""', '"') if part.startswith('"') else part
