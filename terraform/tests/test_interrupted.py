"""An apply that is interrupted and repeated makes nothing twice."""

import os
import shutil
import signal
import subprocess

from world import APPLY, TOFU, World, resource


class Interrupted(World):
    def interrupt(self, number: signal.Signals, kind: str) -> str:
        def has_begun() -> bool:
            return any(each["kind"] == kind and each["percent"] and not each["finished_at"] for each in self.mainstay("operation", "list"))

        command = [TOFU, *APPLY, "-no-color"]
        with subprocess.Popen(command, cwd=self.folder, env=self.env, stdout=subprocess.PIPE, text=True, start_new_session=True) as tofu:
            self.until(has_begun)
            # The operation cannot end before OpenTofu has acted on the signal.
            self.server.send_signal(signal.SIGSTOP)
            try:
                os.killpg(tofu.pid, number)
                any("Stopping operation" in line for line in tofu.stdout)
            finally:
                self.server.send_signal(signal.SIGCONT)
            return tofu.stdout.read()

    def assert_ran_once(self, kind: str) -> None:
        kinds = [each["kind"] for each in self.mainstay("operation", "list")]
        self.assertEqual(kinds.count(kind), 1, kinds)
        self.assertEqual(self.names("cluster") + self.names("cluster", "--deleted"), ["shop"])
        self.assertEqual(self.sql(self.state("shop")["url"], "SELECT 1"), "1")

    def test_after_ctrl_c_the_state_is_enough(self) -> None:
        self.configure(resource("cluster", "shop", engine="postgres", protected=True))
        self.assertIn("The creation continues", self.interrupt(signal.SIGINT, "create_cluster"))
        shutil.rmtree(self.folder / ".terraform/mainstay")
        self.apply()
        self.assert_ran_once("create_cluster")
        self.assertTrue(self.mainstay("cluster", "show", "shop")["protected"])

    def test_after_a_kill_only_the_same_workspace_continues(self) -> None:
        self.configure(resource("cluster", "shop", engine="postgres", replicas=0))
        self.interrupt(signal.SIGKILL, "create_cluster")
        self.assert_refused("import it with the ID default/shop", *APPLY, TF_WORKSPACE="other")
        self.apply()
        self.assert_ran_once("create_cluster")

        self.edit("replicas = 0", "replicas = 1")
        self.interrupt(signal.SIGKILL, "add_node")
        self.tofu(*APPLY)
        self.assertEqual([each["status"] for each in self.mainstay("operation", "list") if each["kind"] == "add_node"], ["succeeded"])
        self.assert_empty_plan()
        self.assert_ran_once("add_node")
