"""The Rust tutorial and its copy among the examples. The workspace does not build that, because it needs sqlx."""

from __future__ import annotations

from collections.abc import Iterator

from .pages import DOCS, ROOT, snippets

TUTORIAL = DOCS / "guides/tutorial-rust.md"
EXAMPLE = ROOT / "examples/tutorial.rs"
HEADER = "//! The service of `docs/guides/tutorial-rust.md`. `python3 -m xtask.docs --write` copies it from there.\n"


def program() -> str:
    return "\n".join([HEADER, *(snippet.text for snippet in snippets(TUTORIAL) if snippet.language == "rust")])


def write_example() -> None:
    EXAMPLE.write_text(program())


def check_example() -> Iterator[str]:
    if not EXAMPLE.exists() or EXAMPLE.read_text() != program():
        yield f"{EXAMPLE.relative_to(ROOT)} differs from {TUTORIAL.relative_to(ROOT)}: python3 -m xtask.docs --write"
