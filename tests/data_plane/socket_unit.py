"""Keeps a port open as a systemd socket unit does, and runs a program with it twice. `PORT` in its arguments is the port."""

import os
import socket
import subprocess
import sys

listener = socket.create_server(("127.0.0.1", 0))
port = str(listener.getsockname()[1])


def hand_over():
    os.dup2(listener.fileno(), 3)
    os.set_inheritable(3, True)
    os.environ.update(LISTEN_FDS="1", LISTEN_PID=str(os.getpid()))


for _ in range(2):
    arguments = [argument.replace("PORT", port) for argument in sys.argv[1:]]
    subprocess.run(arguments, preexec_fn=hand_over, close_fds=False)
