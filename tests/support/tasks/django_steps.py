"""A Django application whose tasks lose their database connections."""

import asyncio
import os

from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connection, transaction

import hustings as hs

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}
if host := os.environ.get("POSTGRES_SOCKET"):
    database = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": "postgres",
        "USER": "shop",
        "HOST": host,
    }
settings.configure(DATABASES={"default": database})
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


@hs.workflow
async def in_thread():
    for _ in range(3):
        await hs.get_context().step(asyncio.to_thread, query, "select 1", True)


@hs.task(concurrency=4)
async def query_async(sql):
    await sync_to_async(query)(sql)


@hs.task(concurrency=4)
async def beside_others():
    await query_async("create temp table of_neighbour (x int)")
    await query_async.submit("select 1")
    await query_async("select x from of_neighbour")


def unit_test():
    async def in_async_test():
        await (await query.submit_async("select 1"))

    with hs.testing.inline(), transaction.atomic():
        query("create table uncommitted (x int)")
        query_async.submit("select x from uncommitted").result()
        beside_others.submit().result()
        asyncio.run(in_async_test())
