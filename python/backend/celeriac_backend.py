"""The build backend (PEP 517). On Linux, maturin compiles the command. Other systems get the pure Python wheel."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from typing import Any

import celeriac_pure
import celeriac_sdist

#: What maturin does on Linux. Elsewhere the optional ones are absent.
WHEEL_HOOKS = (
    "build_editable",
    "build_wheel",
    "get_requires_for_build_editable",
    "get_requires_for_build_wheel",
    "prepare_metadata_for_build_editable",
    "prepare_metadata_for_build_wheel",
)


def build_sdist(sdist_directory: str, config_settings: Any = None) -> str:
    return celeriac_sdist.build(sdist_directory)


def build_pure_wheel(wheel_directory: str, config_settings: Any = None, metadata_directory: Any = None) -> str:
    return celeriac_pure.build(wheel_directory)


def has_openssl() -> bool:
    """Whether the system's will do. Compiling another takes minutes."""
    program = shutil.which("pkg-config")
    return program is not None and subprocess.call([program, "--atleast-version=3", "openssl"]) == 0


def __getattr__(name: str) -> Any:
    if sys.platform == "linux" and name in WHEEL_HOOKS:
        import maturin

        os.environ["MATURIN_NO_MISSING_BUILD_BACKEND_WARNING"] = "1"
        if has_openssl():
            os.environ.setdefault("OPENSSL_NO_VENDOR", "1")
        return getattr(maturin, name)
    if name in ("build_editable", "build_wheel"):
        return build_pure_wheel
    raise AttributeError(name)
