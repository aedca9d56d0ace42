"""A Django shop with a job queue keeps taking orders while four mistakes are found and undone."""

import json
import shutil
import threading
import time
import unittest
from pathlib import Path
from typing import Any

from browser import Browser
from machine import Machine, fetched, until
from scenario import Mainstay

QUEUE = "rq:queue:default"


class Shop:
    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.mainstay = Mainstay(machine, [fetched("valkey")])
        self.mainstay.run("cluster", "create", "shop", "--engine=postgres")
        self.mainstay.run("cluster", "create", "jobs", "--engine=valkey")
        sql = self.mainstay.json("cluster", "credentials", "shop")
        queue = self.mainstay.json("cluster", "credentials", "jobs")
        shutil.copytree(Path(__file__).parent / "shop", machine.folder / "shop")
        self.env = {f"PG{name.upper()}": str(sql[name]) for name in ("host", "port", "user", "password", "database")}
        self.env["QUEUE_URL"] = "redis://{user}:{password}@{host}:{port}/0".format(**queue)
        self.env["DJANGO_SETTINGS_MODULE"] = "shop.settings"
        self.manage: list[str | Path] = [fetched("django-rq") / "bin/python", "-m", "django"]
        self.run("migrate", "auth")
        self.run("migrate", "--run-syncdb")
        self.port = machine.reserve_port()
        machine.start("shop", *self.manage, "runserver", "--noreload", f"127.0.0.1:{self.port}", env=self.env)
        # The price of each acknowledged order, by its number.
        self.orders: dict[int, int] = {}
        self.failures: list[str] = []
        self.is_open = True
        until(self.order)

    def run(self, *words: str) -> str:
        return self.machine.run(*self.manage, *words, env=self.env)

    def python(self, code: str) -> str:
        return self.run("shell", "--verbosity=0", "-c", f"import django_rq; queue = django_rq.get_connection()\n{code}")

    def sql(self, statement: str) -> list[str]:
        return self.machine.run("psql", "-XAtqc", statement, env=self.env).split()

    def order(self) -> None:
        cents = 100 + len(self.orders)
        reply = Browser(self.port).submit("/orders", name=f"Größe {cents}", cents=str(cents))
        self.orders[json.loads(reply)["order"]] = cents

    def take_orders(self) -> None:
        while self.is_open:
            try:
                self.order()
            except (AssertionError, OSError) as error:
                self.failures.append(str(error))
            time.sleep(0.25)

    def find_and_undo(self, cluster: str, words: str, *options: str) -> None:
        def find() -> Any:
            found = [change for change in self.mainstay.json("change", "list", cluster) if words in change["summary"]]
            assert found, f"no change has {words}"
            return found[0]

        before = len(self.orders)
        self.mainstay.show("change", "undo", until(find)["id"], *options)
        assert len(self.orders) > before, "no order was taken meanwhile"


class Test(unittest.TestCase):
    def test_no_order_and_no_job_is_lost(self) -> None:
        with Machine() as machine:
            shop = Shop(machine)
            shop.sql("INSERT INTO shop_coupon (code) VALUES ('spring'), ('summer')")
            for _ in range(60):
                shop.order()
            shop.run("rqworker", "--burst", "--worker-class=rq.worker.SimpleWorker")
            customers = threading.Thread(target=shop.take_orders, daemon=True)
            customers.start()

            shop.sql("UPDATE shop_order SET cents = 0")
            shop.find_and_undo("shop", "rows of shop_order")
            shop.python("from shop.models import Customer; Customer.objects.filter(id__lte=60).delete()")
            shop.find_and_undo("shop", "60 rows of shop_customer")
            shop.sql("DROP TABLE shop_coupon")
            shop.find_and_undo("shop", "dropped table shop_coupon")
            shop.python("queue.flushall()")
            shop.find_and_undo("jobs", "emptied all databases", "--old-prefix=old:")
            # New jobs have taken the queue's name, so the old ones are put in front of them.
            shop.python(f"while queue.lmove('old:{QUEUE}', '{QUEUE}', 'RIGHT', 'LEFT'): pass")

            shop.is_open = False
            customers.join()
            shop.run("rqworker", "--burst", "--worker-class=rq.worker.SimpleWorker")
            self.assertEqual(shop.failures, [])
            stored = shop.sql("SELECT o.id, cents FROM shop_order o JOIN shop_customer c ON c.id = customer_id ORDER BY 1")
            self.assertEqual(stored, [f"{number}|{cents}" for number, cents in sorted(shop.orders.items())])
            self.assertEqual(shop.sql("SELECT order_number FROM shop_receipt ORDER BY 1"), [str(number) for number in sorted(shop.orders)])
            self.assertEqual(shop.sql("SELECT code FROM shop_coupon ORDER BY 1"), ["spring", "summer"])
