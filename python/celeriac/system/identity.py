"""Gives this process the script, the command line and the name of the command `celery`.

The script that Python has started is in memory (`crates/python/src/host/script.rs`). Libraries search from the file of
`__main__`, and run it again in other processes, so they get Celery's own.
"""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import find_spec
from pathlib import Path

from . import titles
from .marks import AS_MODULE, DETACHED


def assume() -> None:
    typed = str(sys._xoptions.pop("title", "")).strip()  # `-X title=` has the command as the user typed it
    celery = find_spec("celery")
    if celery is None or celery.origin is None:  # the command reports it
        return
    package = Path(celery.origin).parent
    script = find_script(package)
    sys.argv[0] = script or "celery"
    # multiprocessing runs a script again with our module path, in which an app's `celery.py` hides Celery.
    if script and not any(map(os.path.exists, ("celery.py", "celery/__init__.py"))):
        set_main(script, None)
    else:
        set_main(str(package / "__main__.py"), "celery.__main__")
    if script and not getattr(sys.flags, "safe_path", False):  # Python would have added the script's folder
        sys.path.append(os.path.dirname(script))

    # Celery's workers in the background are `python -m celery`, which `pkill celery` leaves alone.
    is_module = AS_MODULE in os.environ or DETACHED in os.environ
    words = [*([script] if script and not is_module else ["-m", "celery"]), *sys.argv[1:]]
    command = getattr(sys, "orig_argv", [sys.executable])
    # Celery's words replace all from `-X title=` on, and the interpreter's earlier options stay.
    own = next((at - 1 for at, word in enumerate(command) if word.startswith("title= ")), 1)  # 1: from the start
    command[own:] = words
    # Operators' scripts also search `ps` for the command that was typed.
    titles.show_command([*command, f"[{typed}]"] if typed else command)
    with suppress(OSError):  # in a sandbox
        Path("/proc/self/comm").write_bytes(os.fsencode(os.path.basename(sys.executable) if is_module else "celery"))


def set_main(file: str, module: str | None) -> None:
    """Makes `__main__` look as if Python had run this file. `module` is the argument of `python -m`, if any."""
    loader = SourceFileLoader(module or "__main__", file)
    spec = ModuleSpec(module, loader, origin=file) if module else None
    vars(sys.modules["__main__"]).update(
        __file__=file, __loader__=loader, __spec__=spec, __package__=None, __cached__=None
    )


def find_script(package: Path) -> str | None:
    """Finds the script `celery`: beside the interpreter, in the package's prefix, or where `pip --target` puts it."""
    for folder in (os.path.dirname(sys.executable), package / "../../../../bin", package / "../bin"):
        script = os.path.abspath(os.path.join(folder, "celery"))
        with suppress(OSError), open(script, "rb") as file:
            if b"\nfrom celery.__main__ import main" in file.read(4096):  # and not a shell's wrapper
                return script
    return None
