"""Runs psql on a terminal: types its password, cancels a query with Ctrl-C, and goes on."""

import os
import pty
import select
import sys

pid, terminal = pty.fork()
if pid == 0:
    os.execvp(sys.argv[1], sys.argv[1:])


def answer(awaited: bytes, typed: bytes) -> None:
    seen = b""
    while awaited not in seen:
        assert select.select([terminal], [], [], 60)[0], (awaited, seen)
        seen += os.read(terminal, 1)
    os.write(terminal, typed)


answer(b"Password", b"secret\n")
answer(b"shop=#", b"do $$ begin raise notice 'x'; perform pg_sleep(600); end $$;\n")
answer(b"NOTICE", b"\x03")
answer(b"canceling statement", b"")
answer(b"shop=#", b"select 6 * 7000;\n")
answer(b"42000", b"\\q\n")
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
