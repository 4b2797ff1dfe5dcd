"""What both workers did, side by side: for the terminal, as a full record, and as a page of the differences."""

from __future__ import annotations

import difflib
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import celery

from parity.play import Observation
from parity.site import ROOT, Kind
from parity.situation import Situation

PAGE = ROOT / "docs/reference/semantics.md"
PAGE_INTRODUCTION = """\
# Differences from Celery's worker

`cargo xtask parity` runs {total} situations on Celery {celery} and on celeriac, with RabbitMQ {rabbitmq}.
In {same} of them, both have the same outcome, result and events. This generated page lists the others, and
`parity/observed.md` lists all.

An outcome says how often the task ran, its stored state if it has one, and what the broker did with the message.
Without a dead-letter exchange, a *dead-lettered* message is dropped. The tables leave out what both outcomes share, and
what differs is in bold.
"""
#: It has the equal outcomes too, so that a run notices when both workers change alike.
RECORD = ROOT / "parity/observed.md"
RECORD_INTRODUCTION = """\
# Observed outcomes

What Celery {celery} and celeriac do in each situation, observed from outside on RabbitMQ {rabbitmq}.
`cargo xtask parity --write` generates this file, and `cargo xtask parity` fails when it is no longer true.
[The manual](../docs/reference/semantics.md) explains the terms and lists the differences.
"""


@dataclass(frozen=True)
class Row:
    """One situation, with what each worker did in short words."""

    situation: Situation
    celery: str
    celeriac: str
    #: What it is about had not happened: nothing was compared.
    is_unprepared: bool

    @property
    def is_wrong(self) -> bool:
        """A difference must be declared, and what is declared must differ."""
        return self.is_unprepared or (self.celery != self.celeriac) != bool(self.situation.intended)


def rows(situations: Sequence[Situation], seen: Mapping[Kind, Mapping[str, Observation]]) -> list[Row]:
    return [row(each, seen["Celery"][each.name], seen["celeriac"][each.name]) for each in situations]


def row(situation: Situation, celery: Observation, celeriac: Observation) -> Row:
    differing = [name for name in celery.details if celery.details[name] != celeriac.details[name]]
    if len(differing) > 1 or celery.words != celeriac.words:
        differing = [name for name in differing if name in ("result", "events")]  # the others follow from these

    def cell(seen: Observation) -> str:
        return "; ".join([*seen.words, *(f"{name}: {seen.details[name]}" for name in differing)])

    return Row(situation, cell(celery), cell(celeriac), celery.is_unprepared or celeriac.is_unprepared)


def write(table: Sequence[Row], rabbitmq: str) -> None:
    """Writes the record and the page, with the broker's version."""
    same = sum(row.celery == row.celeriac for row in table)
    for file, introduction, content in (
        (RECORD, RECORD_INTRODUCTION, all_outcomes),
        (PAGE, PAGE_INTRODUCTION, differences),
    ):
        text = introduction.format(celery=celery.__version__, rabbitmq=rabbitmq, total=len(table), same=same)
        file.write_text("\n".join([text, *sections(table, content)]))


def changes(table: Sequence[Row]) -> str:
    """What is no longer as the record or the page says, in the areas of these situations."""
    lines: list[str] = []
    for file, content in ((RECORD, all_outcomes), (PAGE, differences)):
        text = file.read_text() if file.exists() else ""
        written = {part.split("\n")[0]: part for part in re.split(r"^(?=## )", text, flags=re.MULTILINE)}
        for section in sections(table, content):
            new = section.strip().split("\n")
            old = written.get(new[0], "").strip().split("\n")
            lines += difflib.unified_diff(old, new, str(file.relative_to(ROOT)), "this run", lineterm="", n=0)
    return "\n".join(lines)


def sections(table: Sequence[Row], content: Callable[[Sequence[Row]], list[str]]) -> list[str]:
    """One section for each area. `content` makes its lines from the area's rows."""
    areas: dict[str, list[Row]] = {}
    for row in table:
        areas.setdefault(row.situation.area, []).append(row)
    return ["\n".join([f"## {heading(area)}", "", *content(own), ""]) for area, own in areas.items()]


def all_outcomes(area: Sequence[Row]) -> list[str]:
    lines = ["| situation | Celery | celeriac | setting |", "|---|---|---|---|"]
    for row in area:
        ours = "same" if row.celery == row.celeriac else f"**{row.celeriac}**"
        ours = ". ".join(filter(None, [ours, row.situation.intended or row.situation.note]))
        setting = ", ".join(f"`{name}`" for name in row.situation.setting.split(", "))
        lines.append(table_line(row.situation.title, row.celery, ours, setting))
    return lines


def differences(area: Sequence[Row]) -> list[str]:
    """The number of equal outcomes, and a table of the others. Situations that differ alike share a line."""
    titles: dict[tuple[str, str, str], list[str]] = {}
    for row in area:
        if row.celery != row.celeriac:
            titles.setdefault((row.celery, row.celeriac, row.situation.intended), []).append(row.situation.title)
    if not titles:
        return [f"All {len(area)} situations are the same."]
    same = sum(row.celery == row.celeriac for row in area)
    return [
        f"{same} of {len(area)} situations are the same.",
        "",
        "| situation | Celery | celeriac | reason |",
        "|---|---|---|---|",
        *(
            table_line("<br> ".join(names), contrast(theirs, ours), contrast(ours, theirs), reason)
            for (theirs, ours, reason), names in titles.items()
        ),
    ]


def contrast(outcome: str, other: str) -> str:
    """The clauses of the outcome that the other lacks, with their differing parts in bold."""
    own = "; ".join(clause for clause in outcome.split("; ") if clause not in other.split("; "))
    parts, others = (re.split(r"([;,:] )", text) for text in (own or outcome, other))
    shared = {*others, "; ", ", ", ": "}
    return "".join(part if part in shared else f"**{part}**" for part in parts)


def table_line(*cells: str) -> str:
    return "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |"


def heading(area: str) -> str:
    return "ETA" if area == "eta" else area.replace("_", " ").capitalize()


def report(table: Sequence[Row], is_full: bool = False) -> str:
    """How many situations there are by area, then the differences; in full, what is the same, too."""
    lines = []
    for area in dict.fromkeys(row.situation.area for row in table):
        own = [row for row in table if row.situation.area == area]
        same = sum(row.celery == row.celeriac for row in own)
        wrong = sum(row.is_wrong for row in own)
        lines.append(f"{heading(area):<20} {len(own):>4} situations {same:>4} same {wrong:>4} unexpected")
    for row in table:
        if is_full or row.celery != row.celeriac or row.is_wrong:
            lines.append(f"\n{heading(row.situation.area)}: {row.situation.title} ({row.situation.setting})")
            if row.celery == row.celeriac:
                lines.append(f"    both:     {row.celery}")
            else:
                lines.append(f"    Celery:   {row.celery}\n    celeriac: {row.celeriac}")
            lines.append(f"    {remark(row)}")
    return "\n".join(lines)


def remark(row: Row) -> str:
    """Why a row is as it is, or what is wrong with it."""
    if row.is_unprepared:
        return "NOT COMPARED: the tasks did not get as far as they should before something happened to the worker"
    if not row.is_wrong:
        return row.situation.intended or row.situation.note or "as expected"
    return f"NO LONGER DIFFERENT: {row.situation.intended}" if row.situation.intended else "NOT DECLARED"
