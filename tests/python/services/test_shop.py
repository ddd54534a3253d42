"""examples/shop under gunicorn, with PostgreSQL, through a killed leader, a check and a deploy."""

import contextlib
import os
import shutil
import subprocess
import sys

import httpx
import psycopg
import pytest

import hustings as hs
from harness import ROOT, eventually, whole
from processes import free_ports


def stop(process):
    process.terminate()
    process.wait(60)


def until_success(request):
    """Repeats a request as a customer would, while the service starts or says that it is busy."""

    def attempt():
        with contextlib.suppress(httpx.ConnectError):
            answer = request()
            return answer.status_code != 503 and answer.raise_for_status()

    return eventually(attempt, 90)


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_each_order_is_charged_and_stored_once(database, tmp_path):
    shop = shutil.copytree(ROOT / "examples" / "shop", tmp_path / "shop")
    web, provider, *voters = (f"127.0.0.1:{port}" for port in free_ports(5))
    settings = {
        "DATABASE_URL": database,
        "PAYMENTS_URL": f"http://{provider}",
        "HUSTINGS_CONNECT": ",".join(voters),
        "no_proxy": "*",
    }
    with contextlib.ExitStack() as stack:

        def start(*command):
            process = subprocess.Popen(
                [sys.executable, "-m", *command], cwd=shop, env=os.environ | settings
            )
            stack.callback(stop, process)
            return process

        def start_node(address):
            name = f"n{voters.index(address)}"
            place = ["--name", name, "--listen", address, "--data-dir", name, "--slots", "1"]
            return start(
                "hustings",
                "node",
                *place,
                "--voters",
                "3",
                "--join",
                ",".join(voters),
                "--tasks",
                "tasks",
            )

        def start_web():
            return start(
                "gunicorn",
                "--preload",
                "--workers=2",
                f"--bind={web}",
                "--worker-class=uvicorn_worker.UvicornWorker",
                "web:app",
            )

        def post(path, **body):
            until_success(lambda: http.post(path, json=body))

        def charges():
            return until_success(lambda: http.get(f"http://{provider}/charges")).json()

        sql = stack.enter_context(psycopg.connect(database, autocommit=True))
        sql.execute((shop / "schema.sql").read_text())
        start("uvicorn", "--port", provider.split(":")[1], "--log-level=warning", "provider:app")
        nodes = {address: start_node(address) for address in voters}
        cluster = stack.enter_context(hs.Cluster.connect(*voters, timeout=60))
        eventually(lambda: whole(cluster), 60)
        server = start_web()
        http = stack.enter_context(
            httpx.Client(
                base_url=f"http://{web}",
                timeout=60,
                trust_env=False,
                headers={"Connection": "close"},
            )
        )

        for number in range(60):
            post("/orders", reference=f"A{number}", cents=number + 1)
            if number == 30:
                eventually(charges, 60)
                nodes[leader := cluster.wait_leader().address].kill()
        eventually(lambda: len(charges()) >= 60, 90)

        source = (shop / "tasks.py").read_text()
        source = source.replace(": PositiveInt\n", ": PositiveInt\n    gift: bool = False\n")
        for guard, code in (("", 1), ("if ctx.patched('time to cancel'): ", 0)):
            edited = source.replace(
                "    receipt =", f"    {guard}await ctx.sleep(1)\n    receipt ="
            )
            (shop / "tasks.py").write_text(edited)
            assert start("hustings", "check", "--tasks", "tasks").wait(90) == code
        assert start("pytest", "test_tasks.py").wait(90) == 0
        for address in sorted(voters, key=lambda address: address != leader):
            stop(nodes[address])
            start_node(address)
            eventually(lambda: whole(cluster), 60)
        stop(server)
        start_web()
        post("/orders", reference="A60", cents=61, gift=True)

        for number in range(61):
            post(f"/orders/A{number}/shipment", tracking=f"T{number}")
        receipts = [until_success(lambda n=n: http.get(f"/orders/A{n}")).json() for n in range(61)]
        assert [x["order"] for x in receipts] == [
            {"reference": f"A{n}", "cents": n + 1, "gift": n == 60} for n in range(61)
        ]
        paid = [(x["reference"], x["id"], f"T{x['cents'] - 1}") for x in charges()]
        assert sorted(sql.execute("SELECT * FROM orders")) == sorted(paid)
        assert http.get("/orders/unknown").status_code == 404
