"""The command reference is what the built program's help says."""

import difflib
import unittest

import command_reference


class CommandReference(unittest.TestCase):
    def test_the_page_is_current(self) -> None:
        written, current = command_reference.PAGE.read_text().splitlines(), command_reference.render().splitlines()
        difference = "\n".join(difflib.unified_diff(written, current, "page", "help", n=0, lineterm=""))
        self.assertFalse(bool(difference), f"the page is out of date: run scripts/command_reference.py\n{difference}")

    def test_both_layouts_of_help_are_read(self) -> None:
        beside = "Options:\n  -a, --all      All of them\n      --dir <DIR>  A <folder> [env: DIR=]\n  -h, --help     Print help\n"
        below = "Options:\n  -a, --all\n          All of them\n\n"
        below += "      --dir <DIR>\n          A <folder>\n          \n          [env: DIR=]\n"
        for text in (beside, below):
            entries = command_reference.entries(f"{text}\nExamples:\n  mainstay up\n", "Options")
            found = [(name, command_reference.one_line(description)) for name, description in entries]
            self.assertEqual(found, [("-a, --all", "All of them"), ("--dir <DIR>", "A \\<folder> [env: DIR]")])

    def test_commands_are_read_from_all_groups(self) -> None:
        text = "Common commands:\n  status  Show it\n\nHost commands:\n  up  Start it\n\nCommon options:\n  -y, --yes  Agree\n"
        self.assertEqual([name for name, _ in command_reference.entries(text, command_reference.COMMANDS)], ["status", "up"])
