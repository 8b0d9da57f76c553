"""A Django project with cached queries. Django has one project for each process, so `tests/python/run` runs this
folder by itself. `HOARD_TEST_DRIVER=psycopg2` selects that driver."""

import contextlib
import os
import sys

import django
from django.conf import settings
from query_sites import OPTIONS

MODELS = ["shop.Shop", "shop.Tag", "shop.Book"]
POSTGRES = {"ENGINE": "django.db.backends.postgresql", "NAME": "unset", "USER": "app"}

settings.configure(
    INSTALLED_APPS=["shop", "scatterhoard.queries"],
    DATABASES={
        "default": dict(POSTGRES),
        "other": dict(POSTGRES),
        "lite": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"},
    },
    SCATTERHOARD_QUERIES={"models": MODELS, **OPTIONS},
    DEFAULT_AUTO_FIELD="django.db.models.AutoField",
    USE_TZ=True,
    SECRET_KEY="test",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
)
urlpatterns = []

with contextlib.ExitStack() as stack:
    if os.environ.get("HOARD_TEST_DRIVER") == "psycopg2":
        # Django prefers psycopg 3, which the harness needs.
        psycopg = sys.modules["psycopg"]
        stack.callback(sys.modules.update, psycopg=psycopg)
        sys.modules["psycopg"] = None
    django.setup()
