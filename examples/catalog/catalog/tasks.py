import random
from itertools import combinations

from celery import shared_task

WORDS = (
    "steel",
    "steal",
    "garden",
    "harden",
    "chair",
    "chain",
    "table",
    "cable",
    "folding",
    "holding",
    "lamp",
    "clamp",
)


@shared_task
def load(shelf: int, count: int) -> list[str]:
    """Stands for a query."""
    chance = random.Random(shelf)
    return [" ".join(chance.sample(WORDS, 3)) for _ in range(count)]


@shared_task
def similar(names: list[str], limit: int) -> list[tuple[str, str]]:
    """The pairs of names that differ by at most `limit` letters."""
    return [(one, other) for one, other in combinations(names, 2) if distance(one, other) <= limit]


@shared_task
def report(shelves: list[list[tuple[str, str]]]) -> int:
    return sum(len(pairs) for pairs in shelves)


def distance(one: str, other: str) -> int:
    """The number of letters to insert, delete or replace."""
    row = list(range(len(other) + 1))
    for index, letter in enumerate(one):
        diagonal, row[0] = row[0], index + 1
        for column, theirs in enumerate(other, 1):
            best = min(diagonal + (letter != theirs), row[column] + 1, row[column - 1] + 1)
            diagonal, row[column] = row[column], best
    return row[-1]
