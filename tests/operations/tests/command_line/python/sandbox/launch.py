"""Restricts this process, then replaces it by a command: `launch.py RULE,... COMMAND...`.

A rule is `CALL=ERRNO`, `read-only` or `hide=FOLDER`. The exit code is 77 if the system does not allow a rule.
"""

import ctypes
import errno
import os
import platform
import struct
import sys
from pathlib import Path

CALLS = {"pidfd_send_signal": 424, "pidfd_open": 434, "close_range": 436} | {
    "x86_64": {"socketpair": 53, "prctl": 157, "memfd_create": 319},
    "aarch64": {"socketpair": 199, "prctl": 167, "memfd_create": 279},
}.get(platform.machine(), {})
CLONE_NEWNS, CLONE_NEWUSER = 0x20000, 0x10000000
MOUNT_SETATTR, AT_FDCWD, AT_RECURSIVE, MOUNT_ATTR_RDONLY = 442, -100, 0x8000, 1
PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, SECCOMP_MODE_FILTER = 22, 38, 2
LOAD, JUMP_IF_EQUAL, RETURN, RET_ERRNO, RET_ALLOW = 0x20, 0x15, 0x06, 0x50000, 0x7FFF0000
NOBODY = 65534

libc = ctypes.CDLL(None, use_errno=True)


def call(name: str, *arguments: object) -> None:
    if getattr(libc, name)(*(ctypes.c_long(each) if isinstance(each, int) else each for each in arguments)):
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")


def enter_namespaces() -> None:
    """The mounts become private, and the command runs as `nobody` without capabilities."""
    uid, gid = os.geteuid(), os.getegid()
    call("unshare", CLONE_NEWUSER | CLONE_NEWNS)
    for name, text in ("setgroups", "deny"), ("uid_map", f"{NOBODY} {uid} 1"), ("gid_map", f"{NOBODY} {gid} 1"):
        Path("/proc/self", name).write_text(text)


def deny(calls: list[list[str]]) -> None:
    program = [(LOAD, 0, 0, 0)]
    for name, error in calls:
        program += [(JUMP_IF_EQUAL, 0, 1, CALLS[name]), (RETURN, 0, 0, RET_ERRNO | getattr(errno, error))]
    program.append((RETURN, 0, 0, RET_ALLOW))
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *line) for line in program))
    call("prctl", PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    call("prctl", PR_SET_SECCOMP, SECCOMP_MODE_FILTER, struct.pack("HP", len(program), ctypes.addressof(code)))


def restrict(rules: list[str]) -> None:
    hidden = [rule.removeprefix("hide=") for rule in rules if rule.startswith("hide=")]
    if hidden or "read-only" in rules:
        enter_namespaces()
    for folder in hidden:
        call("mount", b"none", folder.encode(), b"tmpfs", 0, None)
    if "read-only" in rules:
        attributes = struct.pack("4Q", MOUNT_ATTR_RDONLY, 0, 0, 0)
        call("syscall", MOUNT_SETATTR, AT_FDCWD, b"/", AT_RECURSIVE, attributes, len(attributes))
    if calls := [rule.split("=") for rule in rules if "=E" in rule]:
        deny(calls)


try:
    restrict(sys.argv[1].split(","))
except (KeyError, OSError) as error:
    print(repr(error), file=sys.stderr)
    sys.exit(77)
os.execvp(sys.argv[2], sys.argv[2:])
