"""Whether the commands in snippets exist, and have the options that they are given."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator

from .pages import DOCS, ROOT, Snippet, pages, prose, snippets

#: What calls the programs without installing them.
HELLO = "cargo run --release --example hello --"
CELERIAC = "cargo run --release -p celeriac-cli --"
#: Commands that the app's own Celery runs, with its options.
CELERYS = ("beat", "flower", "multi", "shell")
#: The section with the options of a command that has subcommands.
SUBCOMMANDS = {
    "redis": "redis doctor",
    "postgres": "postgres migrate",
    "schedule": "schedule list",
    "failed": "failed list",
    "limits": "limits list",
    "show": "show timing",
}


def commands(text: str) -> Iterator[list[str]]:
    """The words of each command of a shell snippet."""
    for line in text.replace("\\\n", " ").splitlines():
        line = re.sub(r"^\w+=\$\((.*)\)$", r"\1", line)
        words = shlex.split(line, comments=True)
        while words and re.fullmatch(r"\w+=.*", words[0]):
            words.pop(0)
        if words:
            yield words


def documented_options() -> dict[str, set[str]]:
    """The options on the page of the command line, by the section that names a command."""
    result: dict[str, set[str]] = {}
    for section in re.split(r"^##+ ", (DOCS / "reference/command-line.md").read_text(), flags=re.M)[1:]:
        title, _, text = section.partition("\n")
        first_cells = " ".join(re.findall(r"^\| (.*?) \|", text, re.M))
        options = set(re.findall(r"(?<![\w-])--?[a-zA-Z][\w-]*", first_cells))
        for name in re.split(r", | and ", title.lower()):
            result.setdefault(name, set()).update(options)
    return result


def check_commands() -> Iterator[str]:
    documented = documented_options()
    chores = [*(ROOT / "xtask/src").rglob("*.rs"), ROOT / "parity/__main__.py"]
    xtask = "\n".join(file.read_text() for file in chores)
    for page in pages():
        inline = re.findall(r"`((?:celeriac|cargo xtask) [^`]+)`", prose(page))
        found = [snippet for snippet in snippets(page) if snippet.language == "sh"]
        for snippet in [*found, *(Snippet(page, 1, "sh", code) for code in inline)]:
            text = snippet.text.replace(HELLO, "celeriac").replace(CELERIAC, "celeriac")
            for program, *words in commands(text):
                wrong: Iterator[str] = iter(())
                if program == "celeriac":
                    wrong = wrong_options(words, documented)
                elif (program, *words[:1]) == ("cargo", "xtask"):
                    wrong = wrong_chores(words[1:], xtask)
                yield from (f"{snippet.place}: {problem}" for problem in wrong)


def wrong_chores(words: list[str], xtask: str) -> Iterator[str]:
    """Chores and options that no code of xtask has. Placeholders are in capitals."""
    names = words[: 2 if words[:1] == ["bench"] else 1]
    for name, form in zip(names, ('["{}"', '("{}", "--')):
        if not name.isupper() and form.format(name) not in xtask:
            yield f"cargo xtask has no {name}"
    options = [word for word in words if re.fullmatch(r"--[\w-]+", word)]
    yield from (f"cargo xtask has no {option}" for option in options if f'"{option}"' not in xtask)


def wrong_options(words: list[str], documented: dict[str, set[str]]) -> Iterator[str]:
    """Options that the page of the command line does not have for their command."""
    known, command = documented["global options"], "celeriac"
    for word in words:
        if command == "celeriac" and word in (*CELERYS, "run"):
            return
        if command == "celeriac" and word in documented.keys() | {"list", *SUBCOMMANDS}:
            command = word
            known = documented.get(SUBCOMMANDS.get(word, word), set()) | {"--help", "-h"}
            if word in ("inspect", "control"):
                known = known | documented["status"]
        elif f"{command} {word}" in documented:
            known = known | documented[f"{command} {word}"]
        option = word.split("=")[0]
        # `events --camera` is Celery's, too.
        if re.fullmatch(r"--?[a-zA-Z][\w-]*", option) and option not in known | {"--camera"}:
            yield f"{command} has no {option}"
