"""`repair` does not take a node that has failed for one that has finished."""

from crdtkv.admin.node_status import NodeStatus
from crdtkv.cli.cluster.repair import Attendance


def status(**uptimes_s):
    return {name: None if up_s is None else NodeStatus(uptime_s=up_s) for name, up_s in uptimes_s.items()}


def test_nodes_that_missed_the_start_have_restarted_or_are_down_are_absent_but_a_slow_one_is_not():
    attendance = Attendance(status(well=50, slow=50, late=None, restarted=50, down=50))
    attendance.note(status(well=51, slow=None, late=1, restarted=1, down=51))
    attendance.note(status(well=150, slow=150, late=100, restarted=100, down=None))
    assert attendance.absent == {"late", "restarted", "down"}
