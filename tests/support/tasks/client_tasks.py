"""Tasks that submit tasks in each possible way, and return the clients that those had."""

from concurrent.futures import ThreadPoolExecutor

import hustings as hs


@hs.task
def own_client(_=None):
    return hs.current_cluster().client_name


@hs.task
def by_child():
    return own_client.submit().result()


@hs.task
def by_grandchild():
    return by_child.submit().result()


@hs.workflow
def by_workflow():
    return own_client.submit().result()


@hs.task
def by_thread():
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(own_client.submit).result().result()


@hs.task
def by_chunks():
    (name,) = set(own_client.map(range(4), chunksize=2))
    return name


@hs.task
def by_executor():
    with hs.current_cluster().executor() as executor:
        return executor.submit(own_client).result()


@hs.task
def by_named_child():
    return by_child.options(client="other").submit().result()


@hs.task(client="declared")
def declared():
    return hs.current_cluster().client_name
