"""An example for each verb, which its `--help` shows."""

_EXAMPLES = """
up --secure
demo --web
redis --port 6380 --dc eu
node eu-1 --data /var/lib/crdtkv
cut eu us
heal eu us
get user:1 --level ONE
put user:1 '{"name": "Ada"}' --ttl 3600
delete user:1
delete-prefix session:
modify user:1 -- jq '.visits += 1'
expire cart:ada 3600
persist cart:ada
ttl cart:ada
incr views 3
set highest 42 --type maxreg
scan user: --limit 20
range order:2026-01 order:2026-02 --reverse --limit 20
add cart:ada book lamp
remove cart:ada lamp
members cart:ada
contains cart:ada book
size cart:ada
enable feature:search
disable feature:search
score players ada 10 --add
rank players ada
ranking players --to 10
field user:1 counter:logins increment 1
update user:1 --put name=Ada --increment logins=1 --delete draft
watch user: --type register
import users.jsonl
export users.jsonl --prefix user:
ping --dc eu
status --json
check
accept-loss --dc eu --yes
ring --key user:1
lag --wait 60
top --sort reads
doctor
inspect user:1
hot
stats --share 0.1
events --kind node_down
conflicts
join eu-4 --dry-run
leave eu-2
replace eu-2 --with eu-4
set-weight eu-1 2
rebalance --dry-run
autoscale --min 3 --max 7 --start './start-node {node}' --stop './stop-node {node}'
hints
repair --between eu us
provision --operator ann
bench --op get --workers 64 --seconds 10
decode message.bin
torture --seconds 300
man
stream ls
stream report
stream view --last 20
bucket create sessions --ttl 3600 --gc-grace 3600
bucket list
bucket show sessions
bucket alter sessions --datacenters eu,us --replication-factor 2
bucket truncate sessions
bucket drop sessions
datacenter add ap
datacenter remove ap
upgrade
erase --wait 3600
cert create-ca
cert create-node eu-1
cert create-client web
cert create-operator ann
cert list
cert revoke certs/node.eu-1.crt
backup create s3://backups/crdtkv --dc eu --keep 14
backup follow s3://backups/crdtkv --dc eu
backup list s3://backups/crdtkv
backup delete s3://backups/crdtkv --name before-release
backup prune s3://backups/crdtkv --keep-days 30 --dry-run
backup undelete s3://backups/crdtkv --bucket carts --at '20m ago' --until '15m ago'
backup verify copies/
backup restore s3://backups/crdtkv --name latest
backup abandon --bucket carts
backup export copies/ --bucket carts --prefix user:
"""


def example_of(path: str) -> str:
    """Return the example of a verb, such as "backup create"."""
    return next(line for line in _EXAMPLES.splitlines() if f"{line} ".startswith(f"{path} "))
