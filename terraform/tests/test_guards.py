"""Mistakes that must not cost a cluster, with Valkey."""

from world import APPLY, DESTROY, World, resource


class Guards(World):
    def test_a_cluster_is_neither_replaced_nor_forgotten(self) -> None:
        self.configure(resource("cluster", "cache", engine="valkey", plan="unknown"))
        self.assert_refused('plan "unknown" not found', "plan")
        self.edit("unknown", "small")
        self.apply()
        cluster = self.state("cache")["id"]
        for step in (self.replacements, self.tainted_and_renamed, self.unknown_values, self.wrong_access):
            step()
            self.assertEqual(self.state("cache")["id"], cluster)
            self.assertEqual(self.names("cluster") + self.names("cluster", "--deleted"), ["cache"])

        self.mainstay("cluster", "delete", "cache")
        self.assertEqual(self.planned(), {"cache": ["create"]})
        self.assertIn("undelete", self.tofu("plan"))
        self.mainstay("cluster", "undelete", "cache")
        self.assert_empty_plan()

        self.tofu(*DESTROY)
        self.apply()
        self.assertNotEqual(self.state("cache")["id"], cluster)

    def replacements(self) -> None:
        self.assert_refused("never replaced", *APPLY, "-replace=mainstay_cluster.cache")
        self.tofu("taint", "mainstay_cluster.cache")
        self.assert_refused("never replaced", *APPLY)
        self.tofu("untaint", "mainstay_cluster.cache")
        self.edit('"cache" {', '"renamed" {')
        self.assert_refused("moved block", *APPLY)
        self.edit('"renamed" {', '"cache" {')

    def tainted_and_renamed(self) -> None:
        schedule = resource("schedule", "extra", cluster_id="${mainstay_cluster.cache.id}")
        self.configure(resource("cluster", "cache", engine="valkey"), schedule)
        self.apply()
        self.tofu("taint", "mainstay_cluster.cache")
        self.configure(resource("cluster", "cache", engine="valkey", name="other"), schedule)
        self.assert_refused("Cannot change cluster_id", *APPLY)
        self.assertEqual(self.names("schedule", "cache"), ["default", "extra"])
        self.tofu("untaint", "mainstay_cluster.cache")

    def unknown_values(self) -> None:
        later = 'resource "terraform_data" "later" { input = "other" }\n'
        self.configure(later, resource("cluster", "cache", engine="valkey", name="${terraform_data.later.output}"))
        self.assert_refused("Cannot change name", *APPLY, "-replace=mainstay_cluster.cache")
        self.configure(later, resource("cluster", "cache", engine="${terraform_data.later.output}"))
        self.assert_refused("Cannot change engine", *APPLY)
        self.edit('"other"', '"valkey"')
        self.apply()

    def wrong_access(self) -> None:
        admin = self.mainstay("token", "create", "admin-only", "--role", "admin")["token"]
        self.assert_refused("owner", "plan", "-destroy", MAINSTAY_TOKEN=admin)
        self.mainstay("project", "create", "lab")
        self.project = "lab"
        stranger = self.mainstay("token", "create", "stranger", "--role", "owner")["token"]
        self.project = "default"
        self.assert_refused("project is not visible", *APPLY, MAINSTAY_TOKEN=stranger)
        self.assert_refused("not from Mainstay", *APPLY, MAINSTAY_SERVER=self.receiver)
        self.assert_refused("MAINSTAY_SERVER", "plan", MAINSTAY_SERVER="")
        self.assert_refused("PROJECT/NAME", "import", "mainstay_cluster.cache", "cache", TF_WORKSPACE="other")
