"""Ordinary tests of resumable jobs that lose work at a deploy. With MENDED, the jobs follow the guide's rules."""

import asyncio
import os
import zipfile
from itertools import count

import pytest
from celeriac import each, is_handover, step
from celery import shared_task

IS_MENDED = "MENDED" in os.environ
ITEMS, CLOCK, SEEN, LINES = range(4), count(), {}, []


def made(name, function, *args):
    return step(name, function, *args) if IS_MENDED else function(*args)


@shared_task(resumable=True)
def sweep(path):
    started = made("start", next, CLOCK)
    for item in each("items", ITEMS):
        SEEN[item] = next(CLOCK)
    return sum(seen > started for seen in SEEN.values())


@shared_task(resumable=True)
def report(path):
    head = made("head", next, CLOCK)
    for _ in each("items", ITEMS):
        LINES.append(head)
    return LINES.count(head)


@shared_task(resumable=True)
def archive(path):
    made("create", lambda: zipfile.ZipFile(path, "w").close())
    for item in each("items", ITEMS):
        with zipfile.ZipFile(path, "a") as file:
            file.writestr(str(item), "text")
    with zipfile.ZipFile(path) as file:
        return len(file.namelist())


@shared_task(resumable=True, autoretry_for=[ConnectionError])
def buffer(path):
    items, rows = each("items", ITEMS, state=[]), []
    for item in items:
        (items.state if IS_MENDED else rows).append(item)
    return len(items.state + rows)


@shared_task(resumable=True)
async def counter(path):
    items, total = each("items", ITEMS, state=0), 0
    async for _ in items:
        items.state += 1
        total += 1
    return items.state if IS_MENDED else total


@shared_task(resumable=True)
def export(path):
    try:
        for _ in each("rows", ITEMS):
            with open(path, "a") as file:
                file.write("x")
    finally:
        if not (IS_MENDED and is_handover()):
            uploaded = step("upload", os.path.getsize, path)
            os.unlink(path)
    return uploaded


@pytest.mark.parametrize("way", ["direct", "run", "eager", "worker"])
@pytest.mark.parametrize("name", ["sweep", "report", "archive", "buffer", "counter", "export"])
def test_all_items_count(name, way, tmp_path, celery_session_app, celery_session_worker):
    task, path = globals()[name], str(tmp_path / "file")
    calls = {
        "direct": task,
        "run": task.run,
        "eager": lambda path: task.apply([path]).get(),
        "worker": lambda path: task.delay(path).get(timeout=60),
    }
    value = calls[way](path)
    assert (asyncio.run(value) if asyncio.iscoroutine(value) else value) == len(ITEMS)
