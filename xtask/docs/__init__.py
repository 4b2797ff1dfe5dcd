"""`python3 -m xtask.docs` checks README.md and the pages in docs/: `CONTRIBUTING.md` has the rules."""
