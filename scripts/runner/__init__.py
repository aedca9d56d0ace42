"""The parts of scripts/test.sh: `suites` finds tests, `tiers` selects them, `execute` runs them, `report` prints the results."""
