"""A Django application whose tasks lose their database connections."""

from django.conf import settings
from django.db import connection, transaction

import hustings as hs

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}})
__import__("hustings.integrations.django_node")


@hs.task
def query(sql, then_break=False):
    connection.cursor().execute(sql)
    if then_break:
        connection.connection.close()


@hs.workflow
def several():
    ctx = hs.get_context()
    ctx.step(query, "create temp table of_connection (x)")
    with transaction.atomic():
        ctx.step(query, "select x from of_connection")
    ctx.step(query, "select x from of_connection", then_break=True)
    ctx.step(query, "create temp table of_connection (x)")
