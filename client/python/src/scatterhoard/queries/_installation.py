"""Installs the objects for the site's models."""

import contextlib
from collections.abc import Iterator

from django.apps import apps
from django.db import connections

from .._queries.installation import Installer, TableStatus
from ._site import site, table_of

# The model may belong to another database, or to a migration that has not run.
MISSING = "does not exist"


@contextlib.contextmanager
def installer(alias: str) -> Iterator[Installer | None]:
    """Yields None if cached queries do not support the database."""
    connection = connections[alias]
    # Backends for tenants set the search path for a cursor.
    with connection.cursor():
        yield Installer.on(connection.connection) if connection.vendor == "postgresql" else None


def install(target: Installer) -> list[TableStatus]:
    """Another project may use the same name, so only the tables of this one lose their triggers."""
    current = site()
    own = {table_of(it).unqualified for it in apps.get_models(include_auto_created=True)}
    target.install(current.tables, current.application, own.__contains__)
    return target.status(current.tables)
