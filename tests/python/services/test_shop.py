"""examples/shop under gunicorn, with PostgreSQL, through a killed leader, a check and a rolling
deploy under load."""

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


def edit(path, *replacements):
    text = path.read_text()
    for old, new in replacements:
        assert old in text
        text = text.replace(old, new)
    path.write_text(text)


def add_parameter_and_field(shop):
    mark = "receipt.order.reference + '.express'"
    edit(
        shop / "tasks.py",
        (": PositiveInt\n", ": PositiveInt\n    gift: bool = False\n"),
        ("fulfil(order: Order", "fulfil(order: Order, express: bool = False"),
        ("notify(receipt: Receipt", "notify(receipt: Receipt, express: bool = False"),
        ("notify.submit(receipt", "notify.submit(receipt, express=express"),
        ("    print(", f"    if express: open({mark}, 'w').close()\n    print("),
    )
    edit(shop / "web.py", ("submit_async(order", "submit_async(order, express=order.gift"))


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
            data = tmp_path / name
            place = ["--name", name, "--listen", address, "--data-dir", data, "--slots", "1"]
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

        # The old nodes keep their folder, since a new runner reads the files again.
        shop = shutil.copytree(shop, tmp_path / "next")
        add_parameter_and_field(shop)
        edit(shop / "tasks.py", ("    receipt =", "    await ctx.sleep(1)\n    receipt ="))
        assert start("hustings", "check", "--tasks", "tasks").wait(90) == 1
        guarded = "if ctx.patched('time to cancel'): await ctx.sleep"
        edit(shop / "tasks.py", ("await ctx.sleep", guarded))
        assert start("hustings", "check", "--tasks", "tasks").wait(90) == 0
        assert start("pytest", "test_tasks.py").wait(90) == 0

        def ship(numbers):
            for number in numbers:
                post(f"/orders/A{number}/shipment", tracking=f"T{number}")

        def receipt(number):
            return until_success(lambda: http.get(f"/orders/A{number}")).json()

        start_node(leader)
        eventually(lambda: whole(cluster), 60)
        stop(server)
        start_web()
        gifts = range(60, 90, 2)
        for turn, address in enumerate(x for x in voters if x != leader):
            placed = range(60 + 15 * turn, 75 + 15 * turn)
            for number in placed:
                post("/orders", reference=f"A{number}", cents=number + 1, gift=number in gifts)
            ship(placed[:5])
            for number in placed[:5]:  # these end beside an old node
                receipt(number)
            ship([*range(30 * turn, 30 * turn + 30), *placed[5:]])
            stop(nodes[address])
            start_node(address)
            eventually(lambda: whole(cluster), 60)

        assert [receipt(n)["order"] for n in range(90)] == [
            {"reference": f"A{n}", "cents": n + 1, "gift": n in gifts} for n in range(90)
        ]
        assert {x.stem for x in shop.glob("*.express")} == {f"A{n}" for n in gifts}
        assert not cluster.failed()
        paid = [(x["reference"], x["id"], f"T{x['cents'] - 1}") for x in charges()]
        assert sorted(sql.execute("SELECT * FROM orders")) == sorted(paid)
        assert http.get("/orders/unknown").status_code == 404
