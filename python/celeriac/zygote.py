"""The process that has imported the app and forks those that run it."""

import atexit
import os
import signal

from billiard.context import ForkProcess
from celery import signals

from . import asynchronous, beat, child, greenlets, process, service, spawn, threads, wire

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

    def __init__(self, link, worker, package, given):
        self.link = link
        self.worker = worker
        self.package = package
        self.given = given
        self.watched = {}
        self.beat = beat.Beat(worker, self.let_go) if given.get("beat") else None
        self.spawned = 0
        #: The child of a pool that has only one, and how it has ended.
        self.only_child = self.only_child_status = None

    def run(self):
        process.show_stacks_when_asked()
        process.settle()
        if signal.getsignal(signal.SIGCHLD) is signal.SIG_IGN:
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # or nobody would know how a child ended
        while True:
            self.wait()
            self.reap()
            if self.readable and not self.obey():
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
                if pid == self.only_child:
                    self.only_child_status = status
                if self.beat and pid == self.beat.pid:
                    self.beat.ended(status)
                    self.keep_beat()

    def obey(self):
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
            self.watch(self.serve(*fds))
        elif kind == "ping":
            self.tell(("pong",))
        elif kind == "quiet":
            self.quiet()
        elif kind == "stop":
            self.quiet()
            self.kill()
            self.worker.app.loader.shutdown_worker()
            if self.only_child_status == 0:
                atexit._clear()  # they have run there, see `child.leave_main_process`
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
        self.only_child_status = None
        self.only_child = process.forked(ForkProcess(target=target, name="MainProcess"), self.let_go)
        return self.only_child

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
