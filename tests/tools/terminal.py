"""Uses the shell that the arguments start as a person would, and checks that the terminal is restored."""

import fcntl
import os
import select
import struct
import subprocess
import sys
import termios
import time

TIMEOUT_SECONDS = 60
keyboard, terminal = os.openpty()
original = termios.tcgetattr(terminal)


def expect(keys: str, wanted: str) -> None:
    os.write(keyboard, keys.encode())
    seen, deadline = b"", time.monotonic() + TIMEOUT_SECONDS
    while wanted.encode() not in seen:
        assert select.select([keyboard], [], [], max(0, deadline - time.monotonic()))[0], (wanted, seen)
        seen += os.read(keyboard, 1)


def resize(rows: int) -> None:
    fcntl.ioctl(keyboard, termios.TIOCSWINSZ, struct.pack("4H", rows, 200, 0, 0))


def expect_size(rows: int) -> None:
    expect(f"until stty size | grep ^{rows}; do sleep 1; done\r", f"{rows} 200")
    expect("", "# ")


def start() -> subprocess.Popen[bytes]:
    shell = subprocess.Popen(["setsid", "--ctty", *sys.argv[1:]], stdin=terminal, stdout=terminal, stderr=terminal)
    expect("", "# ")
    return shell


def expect_exit(shell: subprocess.Popen[bytes], code: int) -> None:
    assert shell.wait(TIMEOUT_SECONDS) == code, shell.returncode
    assert termios.tcgetattr(terminal) == original
    termios.tcflush(keyboard, termios.TCIFLUSH)


resize(31)
first = start()
expect_size(31)
resize(47)
expect_size(47)
expect("(echo up$((1+1)); exec sleep 600)\r", "up2")
expect("\x03", "# ")
expect("exit 7\r", "\n")
expect_exit(first, 7)
second = start()
second.terminate()
expect_exit(second, 143)
