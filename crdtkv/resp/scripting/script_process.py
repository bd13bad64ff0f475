"""The program of a process for scripts (`script_workers`): it runs jobs from its input until that ends."""

import contextlib
import pickle
import resource
import signal
import sys
from typing import Final

from crdtkv.resp.families.calls import Call
from crdtkv.resp.families.key_commands import atomic_commands_on
from crdtkv.resp.protocol.replies import Failure, Reply
from crdtkv.resp.protocol.table import BLIND_WRITES, Arguments
from crdtkv.resp.scripting.lua import Lua, ScriptError
from crdtkv.resp.scripting.script_workers import (
    LENGTH_BYTES,
    MEMORY_MAX,
    RESULT_BYTES_MAX,
    TIME_MAX_S,
    Done,
    Job,
    framed,
)
from crdtkv.resp.stored.draft import OVERFULL, Draft, Snapshot

#: The most memory of the process. It bounds what a script makes Python allocate, by its reply or by `cjson`.
PROCESS_BYTES_MAX: Final = 512 * 1024 * 1024


class Runner:
    """Runs scripts, one after the other."""

    def __init__(self) -> None:
        self._draft = Draft(Snapshot(b"", {}, [], 0, "", 0))
        self._table = atomic_commands_on(self._draft)
        self._lua = Lua(self._call, MEMORY_MAX)
        self._is_read_only = True

    def run(self, job: Job) -> Done:
        """Return the result of a job. A script that raises an error has no effects."""
        draft = self._draft
        try:
            script = self._lua.compiled(job.digest, job.source)
        except ScriptError as error:
            return Done(Failure(str(error)))
        if job.snapshot is None:
            return Done(None)
        if job.effects and (job.snapshot, job.effects) == (draft.snapshot, draft.effects) and not draft.is_overfull:
            draft.resume()  # or each script of a transaction would repeat the effects of all before it
        else:
            draft.begin(job.snapshot, job.effects)
        self._is_read_only = job.is_read_only or script.is_read_only
        try:
            done = Done(self._lua.run(script, job.keys, job.arguments), draft.effects[len(job.effects) :])
        except ScriptError as error:
            done = Done(Failure(f"{error} script: {job.digest.decode()}"))
        if draft.is_overfull:
            done = Done(Failure(f"ERR {OVERFULL}"))
        return done._replace(
            other_key=draft.other_key,
            has_used_key=draft.is_used,
            reads_expiry=draft.reads_expiry,
            is_exclusive=draft.is_exclusive,
        )

    def _call(self, words: Arguments) -> Reply:
        name = words[0][:64].decode(errors="replace").lower()
        command = self._table.get(name)
        if command is None:
            return Failure(f"ERR Unknown Redis command called from script, or one that scripts cannot use: {name!r}")
        if not command.takes(len(words) - 1):
            return Failure("ERR Wrong number of args calling Redis command from script")
        if self._is_read_only and command.flag == "write":
            return Failure("ERR Write commands are not allowed from read-only scripts.")
        self._draft.is_exclusive |= name not in BLIND_WRITES and bool(command.keys_in(words[1:]))
        try:
            Call(name, command, words[1:]).run().send(None)
        except StopIteration as end:
            reply: Reply = end.value
            return reply
        raise AssertionError("no command waits on a draft")


def main() -> None:
    """Serve the gateway. The signal of the timer ends the process."""
    with contextlib.suppress(ValueError, OSError):  # a lower limit is in force
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        resource.setrlimit(resource.RLIMIT_DATA, (PROCESS_BYTES_MAX, PROCESS_BYTES_MAX))
    signal.signal(signal.SIGPROF, signal.SIG_DFL)
    runner, jobs, results = Runner(), sys.stdin.buffer, sys.stdout.buffer
    while length := int.from_bytes(jobs.read(LENGTH_BYTES), "big"):
        job: Job = pickle.loads(jobs.read(length))  # noqa: S301 - of the gateway
        signal.setitimer(signal.ITIMER_PROF, TIME_MAX_S)
        result = framed(runner.run(job))
        signal.setitimer(signal.ITIMER_PROF, 0)
        if len(result) > RESULT_BYTES_MAX:
            result = framed(Done(Failure(f"ERR the reply and the effects of a script exceed {RESULT_BYTES_MAX} bytes")))
        results.write(result)
        results.flush()


if __name__ == "__main__":
    main()
