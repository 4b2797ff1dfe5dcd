"""The description of the package on PyPI, which has none of the repository's files."""

import re
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
#: The target of an inline link or image, of a link definition, or of an HTML attribute.
TARGET = re.compile(r"""(?:\]\(|^ *\[[^]]+\]:|\b(?:href|src)=)[\s<"']*([^\s)>"']+)""", re.MULTILINE)


def relative_links(text):
    return [target for target in TARGET.findall(text) if not target.startswith("https://")]


class Description(unittest.TestCase):
    def test_it_has_no_relative_link(self):
        (name,) = re.findall(r'^readme = "(.+)"', (ROOT / "pyproject.toml").read_text(), re.MULTILINE)
        self.assertEqual(relative_links((ROOT / name).read_text()), [])

    def test_every_form_of_link_is_found(self):
        text = '[a](a.md) ![b](b.png) [c](https://example.com) <img src="d.png">\n[e]: e.md'
        self.assertEqual(relative_links(text), ["a.md", "b.png", "d.png", "e.md"])
