"""Imports the package from its zip. `bootstrap.py` and `sitecustomize.py` execute this file before the first import.

Python's own importer compiles a module twice, and names the code by a path that may end with the process. coverage.py
would measure that code, and its report would fail for lack of the source. It skips names that start with `<`.
"""

from __future__ import annotations

import _imp
import marshal
import os
import sys
from importlib.machinery import ModuleSpec
from typing import Any
from zipimport import ZipImportError, zipimporter

#: An open descriptor of each zip file, for `restore`, with its `stat`: a program may close it, and reuse its number.
_kept: dict[str, tuple[int, os.stat_result]] = {}


class Importer(zipimporter):
    """An importer for a zip that holds source files only."""

    def get_data(self, pathname: str) -> bytes:
        restore(self.archive)
        return super().get_data(pathname)

    def get_source(self, fullname: str) -> str | None:
        restore(self.archive)
        return super().get_source(fullname)

    def invalidate_caches(self) -> None:
        """Does nothing. The zip never changes, and Python would take it for empty if it had just been deleted."""

    def find_spec(self, fullname: str, target: Any = None) -> ModuleSpec | None:
        try:
            path = self.get_filename(fullname)
        except ZipImportError:
            return None
        loader: Any = self
        spec = ModuleSpec(fullname, loader, origin=path)
        spec.has_location = True
        spec.submodule_search_locations = [os.path.dirname(path)] if self.is_package(fullname) else None
        return spec

    def get_filename(self, fullname: str) -> str:
        path = os.path.join(self.archive, self.prefix, fullname.rpartition(".")[2])
        return os.path.join(path, "__init__.py") if self.is_package(fullname) else f"{path}.py"

    def create_module(self, spec: ModuleSpec) -> None:
        """Python 3.9's class lacks this method."""

    def exec_module(self, module: Any) -> None:
        name = module.__file__.replace(self.archive, "<embedded>", 1)
        exec(code_of(self.get_data(module.__file__), name, module.__name__), vars(module))


def code_of(source: bytes, name: str, module: str) -> Any:
    """Compiles a module, unless it is cached. A cache file has a checksum of 8 bytes, and then the marshalled code."""
    file, folder = f"{module}.{sys.implementation.cache_tag}.{sys.flags.optimize}", open_cache()
    if folder is None:
        return compile(source, name, "exec", dont_inherit=True)

    def checksum(data: bytes) -> bytes:
        return _imp.source_hash(0, sys.version.encode() + source + data)

    code = None
    try:
        flags = os.O_NOFOLLOW | os.O_RDWR | (0 if sys.dont_write_bytecode else os.O_CREAT)
        with open(os.open(file, flags, 0o600, dir_fd=folder), "r+b") as cached:
            if cached.read(8) == checksum(data := cached.read()):
                return marshal.loads(data)
            data = marshal.dumps(code := compile(source, name, "exec", dont_inherit=True))
            if not sys.dont_write_bytecode:
                cached.seek(0)
                cached.truncate(cached.write(checksum(data) + data))
    except OSError:
        pass
    finally:
        os.close(folder)
    return code or compile(source, name, "exec", dont_inherit=True)


def open_cache() -> int | None:
    """The descriptor of a folder that no other user can write to."""
    path = os.path.join(os.environ.get("TMPDIR") or "/tmp", f"celeriac-{os.geteuid()}-bytecode")
    try:
        if not (sys.dont_write_bytecode or os.path.lexists(path)):
            os.mkdir(path, 0o700)
        folder = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    except OSError:
        return None
    found = os.fstat(folder)
    if found.st_uid == os.geteuid() and not found.st_mode & 0o077:
        return folder
    os.close(folder)
    return None


def restore(archive: str) -> None:
    """Writes the zip again if a cleaner of temporary files has removed it (`crates/python/src/host/package.rs`)."""
    if archive not in _kept or os.path.exists(archive):
        return
    (kept, original), folder = _kept[archive], os.path.dirname(archive)
    try:
        # Only the zip's owner restores it, since their next `celeriac run` would refuse a folder of another user.
        if not os.path.samestat(os.fstat(kept), original) or original.st_uid != os.geteuid():
            return
        os.makedirs(folder, 0o755, exist_ok=True)
        found = os.lstat(folder)
        if found.st_uid != original.st_uid or found.st_mode & 0o022:
            return
        os.chmod(folder, 0o755)
        with open(draft := f"{archive}.{os.urandom(8).hex()}", "xb") as file:
            os.fchmod(file.fileno(), 0o644)
            file.write(os.pread(kept, original.st_size, 0))
        os.rename(draft, archive)
    except OSError:
        pass  # the caller reports the missing file


def install(archive: str) -> None:
    """Makes `Importer` load all that is in this zip. A path without `.zip` is a file in memory, which stays."""
    if archive.endswith(".zip"):
        kept = os.open(archive, os.O_RDONLY)
        _kept[archive] = kept, os.fstat(kept)

    def importer_of(folder: str) -> Importer:
        if not f"{folder}/".startswith(f"{archive}/"):
            raise ImportError(folder)
        restore(archive)
        return Importer(folder)

    sys.path_hooks.insert(0, importer_of)
    # Python may have cached its own importer for the zip, or for its folder `fallback` (see `sitecustomize.py`).
    for folder in (archive, f"{archive}/fallback"):
        sys.path_importer_cache.pop(folder, None)
