import fcntl
import os
import pty
import signal
import struct
import subprocess
import sys
import termios

seen = b""
signal.signal(signal.SIGALRM, lambda *_: sys.exit(repr(seen)))
signal.alarm(90)

split = sys.argv.index("--")
view, call = sys.argv[1:split], sys.argv[split + 1 :]
master, slave = pty.openpty()
fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", 30, 160, 0, 0))
child = subprocess.Popen(view, stdin=slave, stdout=slave, stderr=slave, start_new_session=True)


def show(*words):
    global seen
    seen = b""
    while not any(word in seen for word in words):
        seen += os.read(master, 65536)
    return seen


def command(keys, done):
    os.write(master, keys)
    # A worker on a busy machine may take longer than the second that the view waits for it.
    while done not in show(done, b"deadline"):
        os.write(master, b" ")
        show(b"Keys:")
        os.write(master, keys)
    os.write(master, b" ")
    show(b"Keys:")


show(b"w1@here")
id = subprocess.check_output(call).strip()
show(id)
os.write(master, b"j")
show(b"Selected:")
command(b"c", b"flagged")
command(b"l1/h\r", b"successfully")
os.write(master, b"q")
show(b"\x1b[?1049l")
assert child.wait(60) == 0
print(id.decode())
