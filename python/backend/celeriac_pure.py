"""Builds the pure Python wheel: `python/handover` as the package `celeriac`, with the metadata of all wheels."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).resolve().parents[2]
#: What the metadata in `pyproject.toml` refers to.
DOCUMENTS = ("LICENSE-APACHE", "LICENSE-MIT", "python/description.md")
#: In `pyproject.toml` itself, this would collide with the compiled command.
SCRIPTS = b'\n[project.scripts]\nceleriac = "celeriac.command:main"\n'
#: The files of the full package that its folders in this wheel use, and those that importing it installs.
MODULES = (
    "broadcasts.py",
    "confirmed_calls.py",
    "celerys_limits.py",
    "celerys_worker.py",
    "compat/__init__.py",
    "compat/brokers.py",
    "compat/imports.py",
    "compat/limit_options.py",
    "compat/own_settings.py",
    "compat/patch.py",
    "compat/policy.py",
    "compat/requests.py",
    "compat/side_results.py",
    "compat/signatures.py",
    "django_tests.py",
    "kept_revokes.py",
    "new_queues.py",
    "notes.lua",
    "replies.py",
    "system/__init__.py",
    "system/job_signals.py",
)


def copy_package(folder: Path) -> None:
    """The caller, lifespans, the brokers, Django's tasks and resumable tasks work with Celery's worker too."""
    shutil.copytree(ROOT / "python/handover", folder)
    for name in ("aio", "coroutines", "django", "postgres", "privacy", "redis", "resumable"):
        shutil.copytree(ROOT / "python/celeriac" / name, folder / name)
    for name in MODULES:
        (folder / name).parent.mkdir(exist_ok=True)
        shutil.copy(ROOT / "python/celeriac" / name, folder / name)


def build(folder: str) -> str:
    """Writes the wheel into the folder, and returns its name."""
    from flit_core import buildapi

    folder, previous = os.path.abspath(folder), os.getcwd()
    with TemporaryDirectory() as temporary:
        project = Path(temporary)
        copy_package(project / "celeriac")
        for name in DOCUMENTS:
            (project / name).parent.mkdir(exist_ok=True)
            shutil.copy(ROOT / name, project / name)
        (project / "pyproject.toml").write_bytes((ROOT / "pyproject.toml").read_bytes() + SCRIPTS)
        os.chdir(project)
        try:
            return str(buildapi.build_wheel(folder))
        finally:
            os.chdir(previous)
