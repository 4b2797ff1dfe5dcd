"""Infers who awaits a coroutine, and how it takes a soft limit, for released apps without the option `awaited_by`.

One base class has `with context: return self.run()`, and needs the outcome within its block. Another has
`return run_it(self.run())`, and needs the coroutine. They differ only in what follows the call, so this reads their
bytecode. In doubt, the caller gets the coroutine, as it does in Celery.
"""

from __future__ import annotations

import dis
import re
from functools import lru_cache
from inspect import CO_ASYNC_GENERATOR, CO_COROUTINE, CO_GENERATOR, getattr_static
from types import CodeType, FrameType, FunctionType
from typing import Any

from billiard.exceptions import SoftTimeLimitExceeded
from celery import Task

#: The modules whose wrappers take an outcome as well as a coroutine.
TRANSPARENT = (
    "celeriac.coroutines.",
    "celeriac.resumable.interruptions",
    "celeriac.resumable.task",
    "celeriac.resumable.testing",
    "celery.app.base",
)
#: The names in code that runs coroutines.
RUNNER = re.compile(r"asyncio|anyio|^trio|to_?sync|run_a?sync|run_until|await|coro|loop$|runner|portal", re.IGNORECASE)
#: The instructions with which the versions of Python end a `for`.
FOR_ENDS = ("FOR_ITER", "END_FOR")
#: Instructions that put nothing onto the stack.
PUSHING_NOTHING = ("POP_", "STORE_", "DELETE_", "JUMP", "NOP", "NOT_TAKEN", "EXTENDED_ARG", "SETUP_FINALLY", *FOR_ENDS)
ALWAYS_JUMPING = ("JUMP_FORWARD", "JUMP_BACKWARD", "JUMP_ABSOLUTE")


def expect_outcome(frame: FrameType | None, task: Any, is_traced: bool, awaits_all: bool) -> bool:
    """Whether this frame and its callers lead to the task's tracer, to an error callback's call, or to `map`."""
    while frame and not frame.f_code.co_flags & (CO_COROUTINE | CO_GENERATOR | CO_ASYNC_GENERATOR):
        code, module = frame.f_code, str(frame.f_globals.get("__name__"))
        if code.co_name == "trace_task" and module == "celery.app.trace":
            return is_traced
        if code.co_name == "_call_task_errbacks" or module == "celery.app.builtins":
            return True
        is_harmless = module.startswith(TRANSPARENT) or leaves_alone(code, frame.f_lasti)
        if not (is_harmless or (awaits_all and seems_to_take_outcome(frame, task))):
            return False
        frame = frame.f_back
    return False


def seems_to_take_outcome(frame: FrameType, task: Any) -> bool:
    """An app for the pool asyncio may do anything with the value, so there the doubt is resolved the other way."""
    names = frame.f_code.co_names
    # It has a use for an outcome too, and its own loop could not serve several threads.
    takes_both = "run_until_complete" in names and ("isawaitable" in names or "iscoroutine" in names)
    return takes_both or not reaches_runner(frame.f_code, frame.f_globals, task)


def may_run_coroutines(function: Any, task: Any) -> bool:
    """A guess about a decorator's wrapper or a `__call__`, before it has been called."""
    if not hasattr(function, "__globals__"):
        return True
    is_transparent = str(function.__globals__.get("__name__")).startswith(TRANSPARENT)
    return not is_transparent and reaches_runner(function.__code__, function.__globals__, task)


def reaches_runner(code: CodeType, names: dict[str, Any], task: Any) -> bool:
    """Looks at this code, and at the functions and methods that it names."""
    helpers: list[Any] = [names.get(name) for name in code.co_names]
    owners = [each for each in helpers if each is not None and not issubclass(type(each), Task)]
    helpers += (getattr_static(owner, name, None) for owner in owners for name in code.co_names)
    helpers += (getattr_static(task, name, None) for name in code.co_names if not hasattr(Task, name))
    helpers = [each.__func__ if type(each) in (staticmethod, classmethod) else each for each in helpers]
    codes = [code, *(helper.__code__ for helper in helpers if type(helper) is FunctionType)]
    return any(RUNNER.search(name) for each in codes for name in (*each.co_names, *each.co_freevars))


def expects_soft_limit(coroutine: Any) -> bool:
    """Whether a waiting function names the exception. Others get a cancellation, which `except Exception` spares."""
    is_named = takes_both = False
    while frame := getattr(coroutine, "cr_frame", None):
        names = frame.f_code.co_names
        values = (frame.f_globals.get(name) for name in names)
        named = (each for value in values for each in (value if type(value) is tuple else (value,)))
        if "SoftTimeLimitExceeded" in names or any(each is SoftTimeLimitExceeded for each in named):
            is_named, takes_both = True, "CancelledError" in names
        elif takes_both and "Exception" in names:  # it could keep the limit from that handler
            is_named = False
        coroutine = coroutine.cr_await
    return is_named


@lru_cache(maxsize=1024)
def leaves_alone(code: CodeType, offset: int) -> bool:
    """Whether the value of the call at this offset is dropped, or returned on every path that raises nothing."""
    instructions = list(dis.get_instructions(code))
    indexes = {each.offset: index for index, each in enumerate(instructions)}
    first = sum(each.offset <= offset for each in instructions)
    if first < len(instructions) and instructions[first].opname == "POP_TOP":
        return True
    # A state is an instruction, the number of values above ours on the stack, and the variable that has it.
    waiting: list[tuple[int, int | None, str | None]] = [(first, 0, None)]
    seen = set()
    while waiting:
        index, depth, variable = state = waiting.pop()
        if state in seen:
            continue
        seen.add(state)
        if index >= len(instructions) or (depth is None and variable is None) or (depth or 0) > code.co_stacksize:
            return False
        instruction = instructions[index]
        name = instruction.opname
        if name.startswith("RETURN_"):
            if name != "RETURN_VALUE" or depth != 0:
                return False
        elif name not in ("RAISE_VARARGS", "RERAISE"):
            if instruction.opcode in (*dis.hasjrel, *dis.hasjabs) and not name.startswith("SETUP_"):
                waiting.append((indexes[instruction.argval], *after(instruction, depth, variable, jump=True)))
            if not name.startswith(ALWAYS_JUMPING):
                waiting.append((index + 1, *after(instruction, depth, variable, jump=False)))
    return any(instructions[index].opname == "RETURN_VALUE" for index, _, _ in seen)


def after(
    instruction: dis.Instruction, depth: int | None, variable: str | None, jump: bool
) -> tuple[int | None, str | None]:
    """Where the value is after this instruction."""
    name, argument = instruction.opname, instruction.argval
    if name in ("STORE_FAST", "STORE_DEREF") and depth == 0 and variable is None:
        return None, argument
    if name.startswith("STORE_") and variable in (argument if isinstance(argument, tuple) else (argument,)):
        variable = None
    if depth is None:
        return 0 if name.startswith(("LOAD_FAST", "LOAD_DEREF")) and argument == variable else None, variable
    if name in ("SWAP", "ROT_TWO"):
        other = (instruction.arg or 2) - 1
        return {0: other, other: 0}.get(depth, depth), variable
    depth += dis.stack_effect(instruction.opcode, instruction.arg, jump=jump)
    is_intact = depth > 0 or (depth == 0 and name.startswith(PUSHING_NOTHING) and "LOAD" not in name)
    return depth if is_intact else None, variable
