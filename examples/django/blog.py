"""A site with cached posts and likes. `examples/django/run` starts it.

The triggers of `outbox.toml` invalidate the cache after each commit, of any program. That takes a moment, so the site
also deletes the keys of its own edits.
"""

import os
import sys
from pathlib import Path
from typing import Any

import django
from django.conf import settings
from django.core.cache import cache
from django.core.management import execute_from_command_line
from django.db import connection, models, transaction
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.views.decorators.http import require_POST
from scatterhoard.django import Writes

settings.configure(
    ALLOWED_HOSTS=["localhost", "127.0.0.1"],
    ROOT_URLCONF=__name__,
    SECRET_KEY=os.urandom(32).hex(),
    MIDDLEWARE=["django.middleware.csrf.CsrfViewMiddleware"],
    TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates", "DIRS": [Path(__file__).parent]}],
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.sqlite3",
            "NAME": os.environ["BLOG_DATABASE"],
            # Otherwise a transaction fails if hoard-writer commits between its read and its write.
            "OPTIONS": {"transaction_mode": "IMMEDIATE"},
        }
    },
    CACHES={
        "default": {
            "BACKEND": "scatterhoard.django.ScatterhoardCache",
            "LOCATION": os.environ["BLOG_NODES"],
        }
    },
)
django.setup()
writes = Writes(os.environ["BLOG_NODES"])


class Post(models.Model):
    id = models.BigAutoField(primary_key=True)
    title = models.TextField()
    likes = models.BigIntegerField(default=0)

    class Meta:
        app_label = "blog"


def cached_post(id: int) -> Any:
    # Unlike `get` and `set`, this cannot store a row that has changed during the query.
    return cache.get_or_set(f"post-{id}", Post.objects.filter(id=id).values().first, timeout=3600)


def index(request: HttpRequest) -> HttpResponse:
    ids = cache.get_or_set("post-ids", lambda: sorted(Post.objects.values_list("id", flat=True)), timeout=3600)
    # The visitor's own like may still be in the queue.
    liked = request.GET.get("liked")
    posts = [writes.load(writes.row(Post, id=id)) if str(id) == liked else cached_post(id) for id in ids or []]
    return render(request, "index.html", {"posts": filter(None, posts), "stats": cache_stats()})


@require_POST
def like(request: HttpRequest, id: int) -> HttpResponse:
    if cached_post(id) is None:
        raise Http404
    writes.add(writes.row(Post, id=id), "likes", 1)
    return redirect(f"/?liked={id}")


@require_POST
@transaction.atomic
def rename(request: HttpRequest, id: int) -> HttpResponse:
    if not Post.objects.filter(id=id).update(title=request.POST.get("title", "")):
        raise Http404
    # The redirect can be faster than hoard-writer.
    transaction.on_commit(lambda: cache.delete(f"post-{id}"))
    return redirect("/")


def cache_stats() -> object:
    backend: Any = cache
    return backend.stats()


def create_database() -> None:
    with connection.cursor() as cursor:
        # Readers then do not block hoard-writer or the SQL shell.
        cursor.execute("PRAGMA journal_mode = WAL")
    with connection.schema_editor() as editor:
        editor.create_model(Post)
    Post.objects.bulk_create(Post(title=title) for title in ("Tea", "Acorns", "Winter"))


urlpatterns = [path("", index), path("posts/<int:id>/like", like), path("posts/<int:id>/rename", rename)]

if __name__ == "__main__":
    if sys.argv[1:] == ["create"]:
        create_database()
    else:
        execute_from_command_line()
