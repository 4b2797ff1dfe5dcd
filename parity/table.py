"""What both workers did, side by side: for the terminal, and as `docs/reference/semantics.md`."""

from __future__ import annotations

import difflib
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import celery

from parity.play import Observation
from parity.site import ROOT, Kind
from parity.situation import Situation

PAGE = ROOT / "docs/reference/semantics.md"
INTRODUCTION = """\
# What becomes of a task

What Celery {celery} and celeriac do in the same situation, observed from outside on RabbitMQ {rabbitmq}.
`cargo xtask parity --write` generates this page, and `cargo xtask parity` fails when it is no longer true.

- **acknowledged**, **dead-lettered**, **stays in the queue**: what the broker did with the message in the end. Every
  queue here has a dead-letter exchange; without one, a dead-lettered message is dropped.
- **redelivered**: the broker delivered the message again.
- **SUCCESS**, **FAILURE**, ...: the state in the result backend; none means that nothing was stored.
- **same**: celeriac does what Celery does, with the same result and the same events.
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


def page(table: Sequence[Row], rabbitmq: str) -> str:
    """The whole of `docs/reference/semantics.md`, with the broker's version."""
    areas = dict.fromkeys(row.situation.area for row in table)
    introduction = INTRODUCTION.format(celery=celery.__version__, rabbitmq=rabbitmq)
    return introduction + "".join(section(area, table) for area in areas)


def section(area: str, table: Sequence[Row]) -> str:
    """One area of the page."""
    lines = [f"\n## {heading(area)}\n", "| situation | Celery | celeriac | setting |", "|---|---|---|---|"]
    for row in table:
        if row.situation.area == area:
            ours = "same" if row.celery == row.celeriac else f"**{row.celeriac}**"
            ours = ". ".join(filter(None, [ours, row.situation.intended or row.situation.note]))
            setting = ", ".join(f"`{name}`" for name in row.situation.setting.split(", "))
            cells = (row.situation.title, row.celery, ours, setting)
            lines.append("| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |")
    return "\n".join(lines) + "\n"


def heading(area: str) -> str:
    return "ETA" if area == "eta" else area.replace("_", " ").capitalize()


def changes(table: Sequence[Row]) -> str:
    """What is no longer as the page says, in the areas of these situations."""
    written = PAGE.read_text() if PAGE.exists() else ""
    sections = {part.split("\n")[0]: part for part in re.split(r"^(?=## )", written, flags=re.MULTILINE)}
    lines: list[str] = []
    for area in dict.fromkeys(row.situation.area for row in table):
        current = section(area, table).strip().split("\n")
        lines += difflib.unified_diff(sections.get(current[0], "").strip().split("\n"), current, lineterm="", n=0)
    return "\n".join(lines)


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
