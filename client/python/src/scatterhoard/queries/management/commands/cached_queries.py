"""`manage.py cached_queries`."""

from typing import Any

from django.core.management.base import BaseCommand, CommandError, CommandParser
from django.db import DEFAULT_DB_ALIAS, connections

from ...._queries.installation import InstallFailed, TableStatus, script
from ..._installation import install, installer
from ..._site import SETTING, site


class Command(BaseCommand):
    help = "Shows, installs or removes the triggers of cached queries. `migrate` also installs them."

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument(
            "action",
            nargs="?",
            default="status",
            choices=["status", "install", "sql", "uninstall"],
            help="status (the default) lists the watched tables, and fails if one needs `install`; install creates or "
            "repairs the triggers; sql prints a script that does the same; uninstall removes the schema "
            "scatterhoard_queries and all its triggers, also those of other applications",
        )
        parser.add_argument("--database", default=DEFAULT_DB_ALIAS, choices=list(connections), help="its alias")

    def handle(self, *_: str, **options: Any) -> None:
        current, action = site(), options["action"]
        if action == "sql":
            self.stdout.write(script(current.tables, current.application))
            return
        with installer(options["database"]) as target:
            if target is None:
                self.stdout.write("Cached queries need PostgreSQL 14 or later. On this database, they run uncached.")
                return
            try:
                if action == "uninstall":
                    target.uninstall()
                    self.stdout.write(f"Removed. The next `migrate` installs them again, unless you remove {SETTING}.")
                else:
                    self._show(install(target) if action == "install" else target.status(current.tables))
            except InstallFailed as error:
                raise CommandError(error) from error

    def _show(self, status: list[TableStatus]) -> None:
        self.stdout.write("\n".join(map(str, status)) or f"No table is watched: {SETTING} has no models.")
        if absence := site().absence:
            self.stdout.write(f"No query is cached: {absence}.")
        if any(it.needs_install for it in status):
            raise CommandError("run `manage.py cached_queries install`, with the role that owns the objects")
