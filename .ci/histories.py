"""Simulate one seed per fault class, and print a digest of each client history. A violated invariant is an error."""

from hashlib import sha256

from crdtkv.sim.plan.fault_classes import CLASSES
from crdtkv.sim.plan.plan import Plan
from crdtkv.sim.runs.run import Run

SEED = 17

for fault_class in ("", *CLASSES):
    run = Run(Plan.draw(SEED, fault_class))
    run.execute()
    digest = sha256("\n".join(operation.to_json() for operation in run.history).encode()).hexdigest()
    print(f"seed {SEED}, class {fault_class or 'at-large'}: {len(run.history)} operations, {digest}")
