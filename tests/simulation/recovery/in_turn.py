"""`InTurn`: the restore of docs/separate-networks.md, from machines that each reach the nodes of one data center."""

import os
import re
from pathlib import Path
from unittest import mock

import typer

from crdtkv.operations.distant_restore import DistantRestore
from crdtkv.sim.world.stored import violated
from tests.simulation.planting import replaced, together

from .machine import INTERRUPTED, Process

#: What a run says when the next one is due.
ELSEWHERE = "now run the same restore in", "skipping bucket"
LONGEST_RUN_S = 20.0
#: The manual's figure: by then a data center knows of a restore that has left it out.
LEARNED_WITHIN_S = 5.0


class InTurn:
    """Takes the place of one `backup restore`. Its result is the last run, with the output of all that have ended."""

    def __init__(self, oracle, random):
        self._oracle, self._machine, self._random = oracle, oracle.machine, random

    def __call__(self, *words):
        first, second = self._random.sample(self._oracle.site.plan.datacenters, 2)
        if "--allow-incomplete" in words:
            return self._incomplete(words)
        told, applications = "", self._oracle.applications
        applications.busy = self._random.choice((applications.keys, applications.busy, applications.busy[:2]))
        for datacenter in (first, second):
            with self._untimely_writes():
                done = self._run_in(datacenter, words)
            is_due = any(hint in done.output["stderr"] for hint in ELSEWHERE)
            if ELSEWHERE[0] in told and done.code:
                violated("progress", f"the last run exits with {done.code}: {done.output['stderr']}")
            told = done.output["stderr"] = told + done.output["stderr"]
            if not is_due:
                break
            words = _pinned(words, told)
            self._machine.sleep(self._random.choice((0, 1, 8)))
        self._oracle.counts[f"restore in turn: exit {done.code}"] += 1
        return done

    def _incomplete(self, words):
        """Restore in `eu`, which stores every bucket, while `us` counts as down; then send the keys and serve them."""
        oracle = self._oracle
        oracle.applications.busy = []
        oracle.settle()
        done = self._run_in("eu", words)
        if not done.code:
            self._machine.sleep(LEARNED_WITHIN_S)
            for datacenter, command in {"eu": "repair --between eu us", "us": "backup abandon --dc us"}.items():
                step = self._machine.run(*command.split(), "--config", oracle.site.file, reaches=datacenter)
                if step.code:
                    violated("progress", f"{command} exits with {step.code}: {step.output['stderr']}")
        return done

    def _untimely_writes(self):
        """Let applications write after each comparison, or just before keys are restored, with a backlog."""
        applications, random = self._oracle.applications, self._random
        name, count = random.choice(("compare", "prepare", "prepare")), random.choice((0, 5, 10, 15))
        step = getattr(DistantRestore, name)

        async def followed_by_writes(*arguments):
            result = await step(*arguments)
            for stream in self._oracle.site.nats.streams.values():
                stream.refuses = True
                self._machine.scheduler.after(random.uniform(2, 10), stream.heal)
            with self._machine.inside(Process()):
                for key in random.sample(applications.keys, count):
                    applications.write(key, deletes=random.random() < 0.7)
            return result

        return replaced(DistantRestore, name, followed_by_writes if count else step)

    def _run_in(self, datacenter, words):
        """Run the command to its end, perhaps after an interruption."""
        oracle, random = self._oracle, self._random
        stop = {"interrupt_at_s": oracle.now_s + random.uniform(0, LONGEST_RUN_S)} if random.random() < 0.3 else {}
        with mock.patch.dict(os.environ, XDG_STATE_HOME=str(Path(f"state-{datacenter}").absolute())):
            with replaced(DistantRestore, "hand_over", interrupted) if random.random() < 0.3 else together():
                done = oracle.run("restore", *words, reaches=datacenter, **stop)
            if done.code == INTERRUPTED:
                self._machine.sleep(random.choice((0, 5)))
                done = oracle.run("restore", *words, reaches=datacenter)
        return done


async def interrupted(*_):
    """End a run at its last step, which a random time hardly ever hits."""
    raise typer.Exit(INTERRUPTED)


def _pinned(words, told):
    """Return a command line that names the backup of the first run. The last `--name` counts."""
    found = re.search(r"(?:the latest backup is|from backup|: backup(?= \S+ is later)) (\S+)", told)
    return (*words, "--name", found[1]) if found else words
