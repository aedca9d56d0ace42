"""The changes in place that the example does not make, and resources that are removed one by one."""

import socket
import subprocess
import urllib.request

from world import APPLY, ROOT, World, resource

SHOP = "${mainstay_cluster.shop.id}"


class Changes(World):
    def start_s3(self) -> str:
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        command = [ROOT / ".deps/moto/bin/moto_server", "-H", "127.0.0.1", "-p", str(port)]
        self.addCleanup(self.enterContext(subprocess.Popen(command, stderr=subprocess.DEVNULL)).terminate)

        def listens() -> bool:
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        self.until(listens)
        endpoint = f"http://127.0.0.1:{port}"
        urllib.request.urlopen(urllib.request.Request(f"{endpoint}/backups", method="PUT")).close()
        return endpoint

    def test_storage_and_notifier(self) -> None:
        bucket = {"kind": "s3", "endpoint": self.start_s3(), "bucket": "backups", "prefix": "a/b", "access_key": "key"}
        hook = {"kind": "webhook", "secret": "s" * 16}
        self.configure(
            resource("storage", "cloud", **bucket, secret_key="old", bandwidth=10**7),
            resource("notifier", "ops", **hook, url=self.receiver, enabled=False),
        )
        self.apply()
        added = self.mainstay("storage", "show", "cloud")
        self.assertEqual((added["offsite"], added["read_budget"]), (True, 1))
        self.configure(
            resource("storage", "cloud", **bucket, secret_key="new", parallel=2, offsite=False, read_budget="none"),
            resource("notifier", "ops", **hook, url=f"{self.receiver}/new", enabled=True, events=["failover"]),
        )
        self.assertIn("0 added, 2 changed, 0 destroyed", self.apply())
        changed = self.mainstay("storage", "show", "cloud")
        self.assertEqual((changed["offsite"], changed["read_budget"]), (False, None))
        self.assertEqual(self.mainstay("notifier", "show", "ops")["events"], ["failover"])
        (self.folder / "terraform.tfstate").unlink()
        self.tofu("import", "mainstay_storage.cloud", "default/cloud")
        self.tofu("import", "mainstay_notifier.ops", "default/ops")
        self.assertEqual(self.planned()["cloud"], {"access_key", "secret_key"})
        self.configure()
        self.apply()
        self.assertEqual(self.names("storage") + self.names("notifier"), ["local"])

    def storages_of_shop(self) -> list[list[str]]:
        """Those of the cluster, of its schedule and of its WAL archive."""
        cluster = self.mainstay("cluster", "show", "shop")
        archive = [each["storage"] for each in cluster["point_in_time"]["storages"]]
        return [sorted(names) for names in (cluster["storages"], self.mainstay("schedule", "show", "shop")["storages"], archive)]

    def test_a_cluster_uses_the_offsite_storage_by_default(self) -> None:
        far = resource("storage", "far", kind="local", path=str(self.folder / "backups/far"), offsite=True)
        nightly = resource("schedule", "default", cluster_id=SHOP, times=["02:30"])

        def apply_with(**arguments: object) -> None:
            shop = resource("cluster", "shop", engine="postgres", pitr_days=7, depends_on=["mainstay_storage.far"], **arguments)
            self.configure(far, shop.replace('"mainstay_storage.far"', "mainstay_storage.far"), nightly)
            self.assertIn("0 destroyed", self.apply())

        apply_with()
        self.assertEqual(self.storages_of_shop(), [["far", "local"]] * 3)
        apply_with(storages=["far"])
        self.assertEqual(self.storages_of_shop(), [["far"]] * 3)
        apply_with(storages=["local", "far"], pitr_storages=["far"])
        self.assertEqual(self.storages_of_shop(), [["far", "local"], ["far", "local"], ["far"]])

    def test_a_cluster_with_only_a_name_is_protected(self) -> None:
        bare = resource("cluster", "bare", engine="postgres", pitr_days=0, first_backup=False, maintenance_window="off")
        self.configure(resource("cluster", "shop", engine="postgres"), bare)
        self.apply()
        shop = self.mainstay("cluster", "show", "shop")
        self.assertIsNotNone(shop["point_in_time"]["from"])
        self.assertEqual((shop["maintenance_window"]["window"], shop["maintenance_window"]["auto_upgrade"]), ("sun 03:00-05:00", True))
        self.assertEqual([backup["cluster"] for backup in self.mainstay("backup", "list")], ["shop"])
        self.assertEqual((self.state("bare")["pitr_days"], self.state("bare")["maintenance_window"]), (0, "off"))

    def test_a_plan_shows_the_warnings_of_the_server(self) -> None:
        self.configure(resource("cluster", "cache", engine="valkey", settings={"maxmemory-policy": "allkeys-lru"}))
        self.apply()
        fill = "for n = 1, 100 do redis.call('SETRANGE', 'key' .. n, 1000000, 'x') end"
        self.call("redis-cli", "--no-auth-warning", "-u", self.state("cache")["url"], "EVAL", fill, "0")
        settings = {"maxmemory-policy": "allkeys-lru", "maxmemory": "64MB"}
        self.configure(resource("cluster", "cache", engine="valkey", settings=settings, allow_list=["192.0.2.7"]))
        plan = " ".join(self.tofu("plan").split())
        self.assertIn("keys are evicted at once", plan)
        self.assertIn("your own IP address is not on this list", plan)

    def test_cluster_and_its_parts(self) -> None:
        databases = resource("database", "kept", cluster_id=SHOP) + resource("database", "dropped", cluster_id=SHOP, drop_on_destroy=True)
        self.configure(
            resource("cluster", "shop", engine="postgres", settings={"work_mem": "16MB"}),
            databases,
            resource("database_user", "web", cluster_id=SHOP, access="read-only", connection_limit=5),
            resource("schedule", "extra", cluster_id=SHOP, days=["mon"], times=["4:00"]),
        )
        self.apply()
        window = {"maintenance_window": "Sat 1-3", "time_zone": "Europe/Berlin", "auto_upgrade": False}
        access = {"require_tls": True, "allow_list": ["127.0.0.0/8", "192.0.2.7"], "protected": True}
        self.configure(
            resource("cluster", "shop", engine="postgres", pitr_days=3, auto_failover=False, **window, **access),
            databases,
            resource("database_user", "web", cluster_id=SHOP, access="read-write", connection_limit=0, databases=["kept"]),
            resource("schedule", "extra", cluster_id=SHOP, days=["tue"], keep_last=3, enabled=False),
        )
        self.assertIn("0 added, 3 changed, 0 destroyed", self.apply())
        self.assertIn("sslmode", self.state("shop")["url"])
        self.assertEqual(self.mainstay("cluster", "show", "shop")["maintenance_window"]["window"], "sat 01:00-03:00")
        self.assertEqual(self.mainstay("schedule", "show", "shop", "--name", "extra")["days"], ["tue"])

        self.configure(
            resource(
                "cluster", "shop", engine="postgres", pitr_days=0, pitr_storages=["local"], require_tls=False, maintenance_window="off"
            )
        )
        self.assert_refused("termination protection", *APPLY)
        self.mainstay("cluster", "protect", "shop", "off")
        self.apply()
        self.assertEqual({"kept", "dropped"} & set(self.names("database", "shop")), {"kept"})
        self.assertEqual(self.names("db-user", "shop") + self.names("schedule", "shop"), ["default"])
        self.assertEqual(len(self.state("shop")["allow_list"]), 2)
        self.assertNotEqual(self.sql(self.state("shop")["url"], "SHOW work_mem"), "16MB")
