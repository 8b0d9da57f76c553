"""The app `scatterhoard.queries`."""

import sys
from typing import Any

from django.apps import AppConfig
from django.conf import settings
from django.core.signals import setting_changed
from django.db import connections
from django.db.backends.signals import connection_created
from django.db.models.signals import post_migrate

from .._queries.installation import InstallFailed
from ._connections import on_connect
from ._installation import MISSING, install, installer
from ._instances import guard_instances
from ._site import APP, SETTING, site

# `ready` would run after the models are defined.
guard_instances()


class QueriesConfig(AppConfig):
    name = APP
    label = "scatterhoard_queries"
    verbose_name = "Cached queries"

    def ready(self) -> None:
        site.cache_clear()
        site()
        connection_created.connect(on_connect)
        for connection in connections.all(initialized_only=True):
            if connection.connection is not None:
                on_connect(connection)
        post_migrate.connect(_after_migrate, sender=self)
        setting_changed.connect(_on_setting_changed)


def _after_migrate(using: str, verbosity: int = 1, stdout: Any = None, **more: object) -> None:
    """A failure must not stop a deployment: the queries then read the database."""
    # `flush` sends the signal without a plan, after each `TransactionTestCase`. It changes no trigger.
    if "plan" not in more or not hasattr(settings, SETTING):
        return
    with installer(using) as target:
        try:
            status = [it for it in install(target) if it.problem != MISSING] if target else []
        except InstallFailed as error:
            _warn(error)
            return
    if unrepaired := next((it for it in status if it.needs_install), None):
        _warn(unrepaired)
    if verbosity and status:
        lines = [f"Cached queries: watching {sum(not it.problem for it in status)} of {len(status)} tables."]
        (stdout or sys.stdout).write("\n  ".join([*lines, *(str(it) for it in status if it.problem)]) + "\n")


def _warn(cause: object) -> None:
    advice = "An administrator can run the output of `manage.py cached_queries sql`."
    sys.stderr.write(f"Warning: cached queries are not fully installed: {cause}\n{advice}\n")


def _on_setting_changed(setting: str, **_: object) -> None:
    if setting in (SETTING, "CACHES", "INSTALLED_APPS"):
        # During an outage, it would retry for ever.
        if site.cache_info().currsize and (core := site().core):
            core.store.close()
        site.cache_clear()
