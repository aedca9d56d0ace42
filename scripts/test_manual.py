"""The examples of the manual are found, and each rule for running them matches one. The area `manual` runs them."""

import unittest

from manual import examples, plan

PAGE = """Run `mainstay cluster
show shop`, not `mainstay cluster show` or `cluster list --deleted`. `psql` is a client.

```
flags="--kind s3"
mainstay recover $flags \\
    --key 'a key'    # or: mainstay status
echo 'SELECT 1;' | mainstay cluster connect shop >rows && sudo mainstay down
mainstay storage add cloud … --parallel 2
systemctl restart mainstay
```

```console
$ mainstay backup show bk_…
mainstay prints this
```
"""


class Examples(unittest.TestCase):
    def test_commands_are_found_in_prose_and_blocks(self) -> None:
        found = [(call["place"], call["arguments"], call["is_whole"]) for call in examples.for_parser(examples.in_page("a", PAGE))]
        expected = [
            ("a:1", ["cluster", "show", "shop"], True),
            ("a:2", ["cluster", "show"], False),
            ("a:2", ["cluster", "list", "--deleted"], False),
            ("a:6", ["recover", "--kind", "s3", "--key", "a key"], True),
            ("a:6", ["status"], True),
            ("a:8", ["cluster", "connect", "shop"], True),
            ("a:8", ["down"], True),
            ("a:9", ["storage", "add", "cloud", "--parallel", "2"], False),
            ("a:14", ["backup", "show", "bk_…"], True),
        ]
        self.assertEqual(found, expected)

    def test_an_example_is_run_unless_it_has_a_reason(self) -> None:
        pages = plan.join(examples.in_page("a", PAGE), {})
        self.assertEqual((len(pages[0].executed), plan.skip_reasons(pages)), (7, {}))
        pages = plan.join(examples.in_page("a", PAGE), {"a": plan.Rules(skip={"shop$": "too slow"})})
        self.assertEqual((len(pages[0].executed), plan.skip_reasons(pages)), (6, {"too slow": 1}))

    def test_a_rule_that_matches_nothing_is_found(self) -> None:
        rules = plan.Rules(skip={"status": "too slow", "resize": "too slow"}, before={"status": "true", "recover": "true"})
        pages = plan.join(examples.in_page("a", PAGE), {"a": rules, "gone": plan.Rules(skip_all="too slow")})
        self.assertEqual([rule for page in pages for rule in page.unused_rules()], ["a: resize", "a: status", "gone"])

    def test_every_rule_matches_an_example(self) -> None:
        self.assertEqual([rule for page in plan.load() for rule in page.unused_rules()], [], "correct scripts/manual/pages.toml")
