"""Runs Django's own tests of cache backends against a node, whose data they delete.

pip download --no-deps --no-binary django django==VERSION && tar xf django-*.tar.gz
python django_suite.py django-VERSION redis://127.0.0.1:6379/1
"""

import importlib
import sys
import types
from pathlib import Path

import django
from django.conf import settings
from django.test import TestCase, override_settings
from django.test.runner import DiscoverRunner


def main(source, url):
    sys.path.insert(0, str(Path(source) / "tests"))
    databases = {"default": {"ENGINE": "django.db.backends.sqlite3"}}
    settings.configure(DATABASES=databases, INSTALLED_APPS=["cache"], SECRET_KEY="test", USE_TZ=False)
    django.setup()
    tests = importlib.import_module("cache.tests")
    module = sys.modules["suite"] = types.ModuleType("suite")
    for name, near_bytes in ("WithoutNearCache", 0), ("WithNearCache", 1 << 20):
        base = {"BACKEND": "scatterhoard.django.ScatterhoardCache", "LOCATION": url}
        # As for Redis: only backends with MAX_ENTRIES cull.
        caches = tests.caches_setting_for_tests(base, exclude={"cull", "zero_cull"}, OPTIONS={"near_bytes": near_bytes})
        case = type(name, (tests.BaseCacheTests, TestCase), {"incr_decr_type_error": TypeError})
        setattr(module, name, override_settings(CACHES=caches)(case))
    return DiscoverRunner().run_tests(["suite"])


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
