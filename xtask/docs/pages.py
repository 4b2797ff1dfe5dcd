"""The pages, and what is in them."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
README = ROOT / "README.md"
#: What a snippet contains that needs something of the reader: an app, a folder, a server.
NEEDS_READER = re.compile(r"\bproj\b|path/to|\b(amqps?|postgresql|rediss?|sentinel|redis\+\w+)://")


@dataclass(frozen=True)
class Snippet:
    """A fenced block of a page."""

    page: Path
    line: int
    language: str
    text: str

    @property
    def place(self) -> str:
        return f"{self.page.relative_to(ROOT)}:{self.line}"

    @property
    def runs(self) -> bool:
        return not NEEDS_READER.search(self.text)


def pages() -> list[Path]:
    return [README, *sorted(DOCS.rglob("*.md"))]


def snippets(page: Path) -> Iterator[Snippet]:
    fence = re.compile(r"^( *)```([\w,]*)[^\n]*\n(.*?)^\1```$", re.M | re.S)
    text = page.read_text()
    for block in fence.finditer(text):
        indent, language, content = block.groups()
        content = "".join(line.removeprefix(indent) for line in content.splitlines(keepends=True))
        yield Snippet(page, text.count("\n", 0, block.start()) + 1, language.split(",")[0], content)


def prose(page: Path) -> str:
    """A page without its snippets, whose lines are kept."""
    return re.sub(r"^ *```.*?^ *```$", lambda block: "\n" * block[0].count("\n"), page.read_text(), flags=re.M | re.S)


def anchors(page: Path) -> set[str]:
    """The anchors of the headings, as GitHub and mdBook make them."""
    found: dict[str, int] = {}
    result = set()
    for heading in re.findall(r"^#+ (.*)$", prose(page), re.M):
        text = re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", heading).strip().lower()
        name = re.sub(r"[^\w\- ]", "", text).replace(" ", "-")
        result.add(f"{name}-{found[name]}" if name in found else name)
        found[name] = found.get(name, 0) + 1
    return result
