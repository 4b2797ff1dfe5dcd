"""The process that has imported the app and forks those that run it."""

import os
import signal
from contextlib import suppress

from billiard.context import ForkProcess
from celery import signals

from . import asynchronous, beat, child, exit_handlers, greenlets, process, service, spawn, threads, wire

#: What runs in a forked child, by pool.
POOLS = {
    "prefork": child.Worker,
    "solo": child.Solo,
    "threads": threads.Threads,
    "asyncio": asynchronous.Asyncio,
    "gevent": greenlets.Greenlets,
    "eventlet": greenlets.Greenlets,
}


class Zygote:
    """Forks what the parent asks for, says who has ended, and ends with the parent."""

    #: Where the kernel has no descriptors for processes: how often to ask for them.
    ASK = 100
    #: Milliseconds to wait for the end of a killed service.
    KILL_TIMEOUT = 5000

    def __init__(self, link, worker, package, given):
        self.link = link
        self.worker = worker
        self.package = package
        self.given = given
        self.watched = {}
        self.beat = beat.Beat(worker, self.let_go) if given.get("beat") else None
        self.spawned = 0
        self.service_pid = None

    def run(self):
        process.show_stacks_when_asked()
        process.settle()
        if signal.getsignal(signal.SIGCHLD) is signal.SIG_IGN:
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # or nobody would know how a child ended
        while True:
            self.wait()
            self.reap()
            if self.readable and not self.handle_message():
                break

    def wait(self):
        """Returns when the parent has said something, or somebody has ended."""
        poll = wire.poll()
        poll.register(self.link.fileno(), wire.POLLIN)
        for fd in self.watched.values():
            if fd is not None:
                poll.register(fd, wire.POLLIN)
        ready = dict(poll.poll(self.ASK if None in self.watched.values() else None))
        self.readable = self.link.fileno() in ready

    def reap(self):
        for pid in list(self.watched):
            done, status = waited(pid)
            if done:
                fd = self.watched.pop(pid)
                if fd is not None:
                    wire.close(fd)
                self.tell(("exited", pid, status))
                if pid == self.service_pid:
                    self.service_pid = None
                if self.beat and pid == self.beat.pid:
                    self.beat.ended(status)
                    self.keep_beat()

    def handle_message(self):
        """Does what the parent says next; false when it is time to end."""
        message = self.link.receive()
        if message is None:
            self.kill()
            os._exit(0)
        (kind, *arguments), fds = message
        if kind == "fork":
            self.keep_beat()  # with the first child the parent has begun to work
            pid = self.fork(arguments[0], *fds)
            self.watch(pid)
            self.tell(("forked", arguments[0], pid))
        elif kind == "service":
            self.kill_service()
            self.service_pid = self.serve(*fds)
            self.watch(self.service_pid)
        elif kind == "ping":
            self.tell(("pong",))
        elif kind == "quiet":
            self.quiet()
        elif kind == "stop":
            self.quiet()
            self.kill()
            exit_handlers.prepare_zygote_exit(self.worker.app)
        return kind != "stop"

    def fork(self, index, *fds):
        signals.worker_before_create_process.send(sender=self.worker)
        make = self.spawn if self.worker.pool_name == "spawn" else self.forked
        pid = make(index, *fds)
        for fd in fds:
            wire.close(fd)
        return pid

    def forked(self, index, *fds):
        cls = POOLS[self.worker.pool_name]
        target = cls(self.worker, fds, os.getpid())
        if cls is child.Worker:
            return process.forked(process.pool_process(ForkProcess, target, index), self.let_go)
        return process.forked(ForkProcess(target=target, name="MainProcess"), self.let_go)

    def spawn(self, index, sock, *fds):
        self.spawned += 1
        known = spawn.known(self.worker, self.given, index, self.spawned)
        try:
            return process.spawned(self.package, (sock, known, *fds))
        finally:
            wire.close(known)

    def serve(self, *fds):
        """Forks the service, whose log lines are those of Celery's main process."""
        target = service.Service(self.worker, fds, os.getpid())
        pid = process.forked(ForkProcess(target=target, name="MainProcess"), self.let_go)
        for fd in fds:
            wire.close(fd)
        return pid

    def kill_service(self):
        """Ends a service that the parent has given up. Its steps release their ports and locks before new ones start."""
        if self.service_pid is None:
            return
        with suppress(ProcessLookupError):  # the app may have reaped it
            os.kill(self.service_pid, signal.SIGKILL)
        if (fd := self.watched[self.service_pid]) is not None:
            poll = wire.poll()
            poll.register(fd, wire.POLLIN)
            poll.poll(self.KILL_TIMEOUT)

    def tell(self, message):
        try:
            self.link.send(message)
        except OSError:
            pass  # the end of the stream is read next

    def watch(self, pid):
        try:
            self.watched[pid] = os.pidfd_open(pid)
        except (AttributeError, OSError):
            self.watched[pid] = None

    def let_go(self):
        """In a forked process: closes what is the zygote's."""
        self.link.close()
        for fd in self.watched.values():
            if fd is not None:
                wire.close(fd)

    def keep_beat(self):
        if self.beat and self.beat.is_missing():
            self.watch(self.beat.start())

    def quiet(self):
        if self.beat:
            self.beat.stop(self.watched.get(self.beat.pid))

    def kill(self):
        for pid in self.watched:
            os.kill(pid, signal.SIGKILL)


def waited(pid):
    """Whether `pid` has ended, and its exit code; negative is a signal."""
    try:
        done, status = wire.waitpid(pid, os.WNOHANG)
    except ChildProcessError:  # the app has SIGCHLD ignored: nobody knows how it ended
        return True, 0
    return bool(done), os.waitstatus_to_exitcode(status) if done else None
