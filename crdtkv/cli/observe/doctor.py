"""`doctor`: examines a cluster point by point, and says what to do about each problem."""

import asyncio
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import typer

from crdtkv.admin.bucket_findings import differences_from, short_of_replicas, without_decider
from crdtkv.admin.findings import OTHERS, URGENT, Statuses, answering, findings
from crdtkv.admin.lag import strangers
from crdtkv.cli.observe.hot_keys import hottest
from crdtkv.cli.options import CONFIG, ConfigFile, Json
from crdtkv.cli.output import EXIT_NO, as_json, complain, escaped, say
from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.operations.certificate_checks import check_served, expiring
from crdtkv.operations.host_checks import Report, check_placement, check_ports
from crdtkv.operations.nats_checks import check_nats
from crdtkv.operations.survey import ask_everybody, distant_in
from crdtkv.security.revocations import REVOKED, revoked_in

#: A key with this share of the requests of a data center, and so many a second, is a problem.
HOT_SHARE = 0.5
HOT_PER_S = 250
_CERTIFICATES = "certificates are valid"


def register(app: typer.Typer) -> None:
    """Add the verb."""
    app.command()(doctor)


def doctor(config: ConfigFile = CONFIG, json_output: Json = False) -> None:
    """Diagnose the cluster and suggest fixes.

    Exits with 1 if there is a problem. Notes go to standard error and do not affect the exit code.
    """
    cluster = load(config)
    statuses, reports = asyncio.run(_examine(cluster))
    problems: dict[str, list[str]] = {area: [] for area in (*URGENT, *OTHERS)}
    for finding in findings(statuses):
        problems[finding.area].append(finding.text)
    problems["no key has most of the requests"] = [*_hot(statuses)]
    problems["all data centers are known"] = [*_unknown(cluster, statuses)]
    problems["the buckets are as configured"] = [*differences_from(cluster.buckets, answering(statuses))]
    problems["buckets have all their replicas"] = [*short_of_replicas(answering(statuses))]
    problems["buckets have their deciding data centers"] = [*without_decider(answering(statuses))]
    if cluster.security.certificates is not None:
        problems[_CERTIFICATES] = [
            *expiring_on_nodes(statuses),
            *expiring_users(statuses),
            *_ending(Path(cluster.security.certificates)),
            *missed_revocations(statuses, len(revoked_in(Path(cluster.security.certificates)))),
        ]
    for area, report in reports.items():
        problems[area] = [*dict.fromkeys([*problems.get(area, []), *report.problems])]  # a status may say the same
    if json_output:
        as_json(problems)
    else:
        well = "✓" if any(answering(statuses)) else "?"  # nobody has said anything about the other points
        for area, texts in problems.items():
            say(f"{'✗' if texts else well} {area}")
            for text in texts:
                say(f"    {text}")
    notes = (*unexamined(statuses), *unprotected(statuses), *interpreted(statuses), *without_backlogs(statuses))
    for note in (*notes, *Report.of_all(reports.values()).notes):
        complain(f"note: {note}")
    if any(problems.values()):
        raise typer.Exit(EXIT_NO)


async def _examine(cluster: ClusterConfig) -> tuple[Statuses, dict[str, Report]]:
    statuses = await ask_everybody(cluster)
    checks = {
        "NATS is configured correctly": check_nats,
        "ports are open": check_ports,
        "replicas are on separate hosts": check_placement,
    }
    if cluster.security.certificates is not None:
        checks[_CERTIFICATES] = check_served
    reports = await asyncio.gather(*(check(cluster, statuses) for check in checks.values()))
    return statuses, dict(zip(checks, reports, strict=True))


def unexamined(statuses: Statuses) -> Iterator[str]:
    """Yield a line if some data centers answer only through NATS."""
    if distant := distant_in(statuses):
        yield (
            f"this machine reaches {', '.join(distant)} only through NATS: run `crdtkv doctor` there too, to check "
            "ports, hosts, served certificates and single keys"
        )


def unprotected(statuses: Statuses) -> Iterator[str]:
    """Yield a line if no node knows of a backup, and one if none feeds an archive. Older nodes cannot tell."""
    nodes = [node for _, _, node in answering(statuses) if node.reports("backup")]
    if nodes and not any(node.backup.last_success_s for node in nodes):
        yield "no node knows of a complete backup in a destination: run `crdtkv backup create --to DESTINATION`"
    if nodes and not any(node.archive_lag_s for node in nodes):
        yield "there is no archive, so writes since a backup are unprotected: run `crdtkv backup follow DESTINATION`"


def interpreted(statuses: Statuses) -> Iterator[str]:
    """Yield a line if any node does not run the compiled build."""
    if names := [name for _, name, node in answering(statuses) if node.build == "interpreted"]:
        yield (
            f"the build on {', '.join(names)} is interpreted, and handles about 60% as many puts as the compiled one: "
            "install the wheel from `make wheel`"
        )


def without_backlogs(statuses: Statuses) -> Iterator[str]:
    """Yield a line if any node is too old for the checks of background work and disk growth."""
    if names := [name for _, name, node in answering(statuses) if not node.reports("backlogs")]:
        yield f"background work and disk growth were not checked on {', '.join(names)}: that needs release 0.5.0"


def _hot(statuses: Statuses) -> Iterator[str]:
    for key in hottest(statuses):
        per_s = key["reads_per_s"] + key["writes_per_s"]
        if key["share"] >= HOT_SHARE and per_s >= HOT_PER_S:
            yield (
                f"{key['type']} {escaped(key['key'])} of bucket {key['bucket']} has {key['share']:.0%} of the requests "
                f"in {key['datacenter']}, {per_s:,.0f}/s: cache the value in the client, or split the key"
            )


def _unknown(cluster: ClusterConfig, statuses: Statuses) -> Iterator[str]:
    for datacenter, names in strangers(cluster, statuses).items():
        yield f"{datacenter} is unknown to {', '.join(names)}: add it (crdtkv datacenter add {datacenter})"


def expiring_on_nodes(statuses: Statuses) -> Iterator[str]:
    """Yield a line for each running node whose certificate expires soon, or has expired."""
    for _, name, node in answering(statuses):
        if (expires_s := node.certificate_expires_s) is not None:
            yield from expiring(f"the certificate in use on {name}", datetime.fromtimestamp(expires_s, UTC))


def expiring_users(statuses: Statuses) -> Iterator[str]:
    """Yield a line for each certificate that expires soon, and with which a user is connected."""
    found = {pair for _, _, node in answering(statuses) for pair in node.expiring_users.items()}
    for user, expires_s in sorted(found):
        yield from expiring(f"the certificate in use by {escaped(user)}", datetime.fromtimestamp(expires_s, UTC))


def missed_revocations(statuses: Statuses, known_here: int) -> Iterator[str]:
    """Yield a line if some nodes know fewer revoked certificates than others, or than this machine."""
    counts = {name: node.revoked_certificates for _, name, node in answering(statuses)}
    most = max([known_here, *counts.values()])
    if behind := [name for name, count in counts.items() if count < most]:
        yield f"revoked certificates are still accepted by {', '.join(behind)}: distribute the current {REVOKED}"


def _ending(directory: Path) -> Iterator[str]:
    """Yield the certificates in the directory of this configuration that end soon; other machines have their own."""
    from crdtkv.security.issued import issued_in

    for one in issued_in(directory):
        yield from expiring(str(one.file), one.expires)
