import fcntl
import os
import pty
import signal
import struct
import subprocess
import sys
import termios

signal.alarm(90)


def show(end, *words):
    master, slave = pty.openpty()
    fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", 30, 120, 0, 0))
    before = termios.tcgetattr(slave)
    child = subprocess.Popen(sys.argv[1:], stdin=slave, stdout=slave, stderr=slave, start_new_session=True)
    seen = b""
    for word in words:
        while word not in seen:
            seen += os.read(master, 65536)
    assert termios.tcgetattr(slave) != before, "raw mode"
    end(master, child)
    while b"\x1b[?1049l" not in seen:
        seen += os.read(master, 65536)
    code = child.wait(60)
    assert termios.tcgetattr(slave) == before, "the terminal is given back"
    assert code == 0, (code, seen)


show(lambda master, child: os.write(master, b"q"), b"py1@here", b"online")
for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT):
    show(lambda master, child, number=number: child.send_signal(number), b"Keys:")
print("done")
