"""The example's life with PostgreSQL, from the first apply to the recycle bin and back."""

from world import DESTROY, ROOT, World

ROWS = "SELECT count(*), md5(string_agg(note, ',' ORDER BY id)) FROM items"
IMPORTS = {
    "project.store": "store",
    "storage.disk": "store/disk",
    "cluster.shop": "store/shop",
    "database.orders": "store/shop/orders",
    "database_user.web": "store/shop/web",
    "schedule.nightly": "store/shop/default",
    "notifier.team": "store/team",
}


class Example(World):
    project = "store"

    def test_the_rows_outlive_every_step(self) -> None:
        self.create()
        cluster = self.state("shop")["id"]
        self.sql(self.state("web")["url"], "CREATE TABLE items AS SELECT id, random()::text AS note FROM generate_series(1, 5000) id")
        rows = self.sql(self.state("web")["url"], ROWS)
        for step in (self.grow, self.promote_and_shrink, self.drift, self.refusals, self.import_all, self.destroy_and_undelete):
            step()
            self.assertEqual(self.sql(self.state("web")["url"], ROWS), rows, step.__name__)
            self.assertEqual(self.state("shop")["id"], cluster)

    def create(self) -> None:
        (self.folder / "main.tf").write_text((ROOT / "terraform/example/main.tf").read_text())
        self.env |= {"TF_VAR_backup_directory": str(self.folder / "backups/disk"), "TF_VAR_slack_url": f"{self.receiver}/hook"}
        self.tofu("fmt", "-check")
        output = self.apply() + self.tofu("show")
        for secret in (self.state("shop")["password"], self.state("web")["password"], "/hook"):
            self.assertNotIn(secret, output)
        self.assertEqual(self.sql(self.state("shop")["read_only_url"], "SELECT pg_is_in_recovery()"), "t")

    def grow(self) -> None:
        self.edit('"small"', '"medium"')
        self.edit("replicas = 1", "replicas = 2")
        self.edit("16MB", "32768kB")
        self.edit("pitr_days = 7", "pitr_days = 9")
        self.assertEqual(self.planned(), {"shop": {"plan", "replicas", "settings", "pitr_days"}})
        self.apply()
        cluster = self.mainstay("cluster", "show", "shop")
        self.assertEqual((cluster["plan"], len(cluster["nodes"])), ("medium", 3))
        self.assertEqual(self.sql(self.state("shop")["url"], "SHOW work_mem"), "32MB")

    def promote_and_shrink(self) -> None:
        self.mainstay("node", "promote", "shop", "shop-3")
        self.assertIn("No changes.", self.tofu("plan", "-refresh-only"))
        self.assert_empty_plan()
        self.edit("replicas = 2", "replicas = 0")
        self.apply()
        self.assertEqual(self.names("node", "shop"), ["shop-3"])

    def drift(self) -> None:
        self.mainstay("cluster", "settings", "shop", "--set", "work_mem=8MB")
        self.mainstay("cluster", "allow", "shop", "--clear")
        self.mainstay("cluster", "protect", "shop", "off")
        self.mainstay("db-user", "set", "shop", "web", "--access", "read-only")
        self.mainstay("schedule", "remove", "shop")
        self.mainstay("notifier", "remove", "team")
        drift = {"shop": {"settings", "allow_list", "protected"}, "web": {"access"}, "nightly": ["create"], "team": ["create"]}
        self.assertEqual(self.planned(), drift)
        self.apply()
        self.assertEqual(self.sql(self.state("shop")["url"], "SHOW work_mem"), "32MB")
        self.assertEqual(len(self.mainstay("cluster", "show", "shop")["allow_list"]), 2)

    def refusals(self) -> None:
        for old, new, reason in [
            ('name = "shop"', 'name = "mall"', "Cannot change name"),
            ('name = "orders"', 'name = "sales"', "Cannot change name"),
            ('"postgres"', '"valkey"', "Cannot change engine"),
            ('"postgres"', '"postgres"\nversion = "99"', "mainstay cluster upgrade shop"),
            ("var.backup_directory", '"${var.backup_directory}2"', "Cannot change path"),
            ("work_mem", "workmem", "did you mean work_mem"),
            ('"slack"', '"email"', "Cannot create notifier team"),
        ]:
            self.edit(old, new)
            self.assert_refused(reason, "plan")
            self.edit(new, old)
        self.assert_refused("never replaced", "plan", "-replace=mainstay_database.orders")
        self.assert_refused("termination protection", *DESTROY)
        self.edit('"postgres"', '"PostgreSQL"')
        self.edit('"medium"', '"Medium"')
        self.assert_empty_plan()

    def import_all(self) -> None:
        (self.folder / "terraform.tfstate").unlink()
        for address, name in IMPORTS.items():
            self.tofu("import", f"mainstay_{address}", name)
        self.assertEqual(self.planned(), {"shop": {"settings"}, "team": {"url"}})
        self.apply()

    def destroy_and_undelete(self) -> None:
        self.edit("protected = true", "protected = false")
        self.apply()
        self.tofu(*DESTROY)
        self.assertEqual(self.names("cluster") + self.names("notifier"), [])
        final = next(backup for backup in self.mainstay("backup", "list") if backup["kind"] == "final")
        self.assertEqual([copy["storage"] for copy in final["copies"]], ["disk"])
        self.mainstay("cluster", "undelete", "shop")
        for address in ("cluster.shop", "database.orders"):
            self.tofu("import", f"mainstay_{address}", IMPORTS[address])
        self.apply()
