"""Hosts made of network, mount and UTS namespaces, joined by a bridge that has no route to anywhere else.

Each host has private `/etc`, `/opt`, `/var/lib` and `/usr/local/bin`, so the manual's paths work as written. Nothing is
created in the machine's own namespaces, and everything ends with the test process.

No init system runs. `ssh` enters another host, and `systemctl` records its arguments, which `Host.run_services` then
carries out from the unit files.
"""

import asyncio
import configparser
import contextlib
import os
import shlex
import shutil
import signal
import subprocess
import sys
from asyncio.subprocess import PIPE
from collections.abc import AsyncIterator
from pathlib import Path
from typing import NamedTuple

from crdtkv.local.nats_server import binary
from crdtkv.local.processes import Child, begin_child
from tests.integration.waiting import eventually

DOMAIN = "example.com"
PRIVATE = """
set -e
umask 022
hostname "$1"
mount -t tmpfs tmpfs "$2/layers"
for tree in /etc /opt /var/lib /usr/local/bin; do
  mkdir -p "$2/layers$tree/upper" "$2/layers$tree/work"
  mount -t overlay overlay -o "lowerdir=$tree,upperdir=$2/layers$tree/upper,workdir=$2/layers$tree/work" "$tree"
done
mount -t tmpfs tmpfs /dev/shm
mount -t tmpfs tmpfs /var/log
ip link set lo up
"""
SSH = """#!/bin/sh
[ "$1" != -l ] || shift 2
host=${1#*@}; shift
exec nsenter --net --mount --uts --target "$(cat "$HOSTS/${host%%.*}/pid")" sh -c "$*"
"""
SYSTEMCTL = '#!/bin/sh\necho "$@" >>"$HOSTS/$(hostname)/systemctl"\n'
UNSHARE = ["unshare", "--net", "--mount", "--uts", "sh", "-c"]


def why_not(directory: Path) -> str | None:
    """Return why hosts cannot be made here, None if they can."""
    if os.geteuid() != 0:
        return "network namespaces need root"
    for program in ("ip", "unshare", "nsenter", "setpriv", "useradd", "rsync"):
        if shutil.which(program) is None:
            return f"{program} is not installed"
    (directory / "layers").mkdir()
    script = f"{PRIVATE}ip link add one type veth peer name other; ip link add switch type bridge"
    tried = subprocess.run([*UNSHARE, script, "-", "trial", directory], capture_output=True, text=True, check=False)
    return f"namespaces are not available: {tried.stderr.strip()}" if tried.returncode else None


class Outcome(NamedTuple):
    code: int | None
    out: str
    err: str


class Host:
    def __init__(self, name: str, address: str, root: Path) -> None:
        self.name, self.address, self.directory = name, address, root / name
        path = os.pathsep.join([str(root / "bin"), str(Path(sys.executable).parent), os.environ["PATH"]])
        self._environment = ["env", f"HOSTS={root}", f"PATH={path}"]
        script = f'{PRIVATE}echo $$ >"$2/pid"; exec sleep infinity'
        self.holder = Child(name, [*UNSHARE, script, "-", name, self.directory], self.directory / "host.log")
        self.services: dict[str, Child] = {}

    async def boot(self) -> None:
        (self.directory / "layers").mkdir(parents=True)
        await self.holder.start()
        await eventually(
            lambda: asyncio.sleep(0, (self.directory / "pid").exists() or not self.holder.is_running), bool
        )
        assert self.holder.is_running, self.holder.last_words()

    def inside(self, *command: str | Path) -> list[str]:
        """Return the command that runs another on this host, in its home directory."""
        enter = ["nsenter", "--net", "--mount", "--uts", f"--target={self.holder.pid}"]
        return [*enter, "env", f"--chdir={self.directory}", *self._environment, *map(str, command)]

    async def attempt(self, script: str, given: str = "") -> Outcome:
        process = await asyncio.create_subprocess_exec(
            *self.inside("sh", "-ec", script), stdin=PIPE, stdout=PIPE, stderr=PIPE, preexec_fn=begin_child
        )
        out, err = await process.communicate(given.encode())
        return Outcome(process.returncode, out.decode(), err.decode())

    async def run(self, script: str, given: str = "") -> str:
        outcome = await self.attempt(script, given)
        assert outcome.code == 0, f"{self.name}: {script}\n{outcome.out}{outcome.err}"
        return outcome.out

    async def write(self, path: str, text: str) -> None:
        await self.run(f"umask 022; mkdir -p $(dirname {path}); rm -f {path}; cat >{path}", text)

    async def run_services(self) -> None:
        """Carry out the `systemctl` commands that were given on this host since the last call."""
        record = self.directory / "systemctl"
        for line in record.read_text().splitlines() if record.exists() else ():
            match line.split():
                case ["enable", "--now", *units]:
                    for unit in units:
                        await self._start(unit)
                case ["reload", unit]:
                    await self.run(f"MAINPID={self.services[unit].pid}; {(await self._settings(unit))['ExecReload']}")
                case _:
                    raise AssertionError(f"systemctl {line} is not supported")
        record.unlink(missing_ok=True)

    async def power_off(self) -> None:
        for service in self.services.values():
            service.send_signal(signal.SIGKILL)
        await asyncio.gather(*(service.wait() for service in self.services.values()))
        self.services.clear()

    async def _settings(self, unit: str) -> configparser.SectionProxy:
        template, at, instance = unit.partition("@")
        text = await self.run(f"cat /etc/systemd/system/{template}{at}.service")
        parser = configparser.ConfigParser(interpolation=None)
        parser.read_string(text.replace("%i", instance).replace("%l", self.name))
        return parser["Service"]

    async def _start(self, unit: str) -> None:
        settings = await self._settings(unit)
        user, state = settings["User"], f"/var/lib/{settings['StateDirectory']}"
        await self.run(f"install -d -o {user} -g {user} -m {settings['StateDirectoryMode']} {state}")
        # The interpreter may be under /root, so the user may read everything; the test checks its own files separately.
        reading = ["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"]
        become = ["setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups", "--pdeathsig=KILL", *reading]
        command = ["env", *shlex.split(settings.get("Environment", "")), *become, *shlex.split(settings["ExecStart"])]
        self.services[unit] = Child(unit, self.inside(*command), self.directory / f"{unit}.log")
        await self.services[unit].start()


@contextlib.asynccontextmanager
async def network(root: Path, names: list[str]) -> AsyncIterator[dict[str, Host]]:
    """Yield hosts that know each other as `NAME.example.com`, with this Python installation as `/opt/crdtkv`."""
    (root / "bin").mkdir()
    for program, script in (("ssh", SSH), ("systemctl", SYSTEMCTL)):
        (root / "bin" / program).write_text(script)
        (root / "bin" / program).chmod(0o755)
    hosts = {name: Host(name, f"192.0.2.{number}", root) for number, name in enumerate(names, start=1)}
    switch = Host("switch", "", root)
    known = "127.0.0.1 localhost\n" + "".join(f"{host.address} {name}.{DOMAIN}\n" for name, host in hosts.items())
    try:
        await switch.boot()
        await switch.run("ip link add switch up type bridge")
        for name, host in hosts.items():
            await host.boot()
            await switch.run(f"ip link add {name} up master switch type veth peer name eth0 netns {host.holder.pid}")
            await host.run(f"ip address add {host.address}/24 dev eth0; ip link set eth0 up")
            await host.write("/etc/hosts", known)
            await host.run(f"ln -sfnT {sys.prefix} /opt/crdtkv; ln -sf {binary()} /usr/local/bin/nats-server")
        yield hosts
    finally:
        for host in (*hosts.values(), switch):
            await host.power_off()
            await host.holder.kill()
