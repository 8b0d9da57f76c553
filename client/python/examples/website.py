"""A Django site in one file: `CACHE_URLS=redis://localhost:6379/1 gunicorn --preload --workers 4 website`."""

import os
import uuid

from django.conf import settings
from django.core.cache import cache
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import path

settings.configure(
    ALLOWED_HOSTS=["localhost", "127.0.0.1"],
    ROOT_URLCONF=__name__,
    CACHES={
        "default": {
            "BACKEND": "scatterhoard.django.ScatterhoardCache",
            "LOCATION": os.environ["CACHE_URLS"],
            "OPTIONS": {"near_bytes": 16 << 20},
        }
    },
)


def render() -> str:
    """Stands for an expensive page."""
    return uuid.uuid4().hex


def page(request: HttpRequest) -> HttpResponse:
    if request.method == "DELETE":
        cache.delete("page")
        return HttpResponse(status=204)
    return HttpResponse(cache.get_or_set("page", render))


urlpatterns = [path("", page)]
application = get_wsgi_application()
# With --preload, the workers inherit a cache that is in use.
cache.get_or_set("page", render)
