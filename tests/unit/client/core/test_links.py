"""The link to one node: batching, silence of the node, and requests in flight when the node stops."""

from dataclasses import replace

from crdtkv import LOCAL_QUORUM, ONE
from crdtkv.client.core.effects import Break, Dial
from crdtkv.client.core.events import LinkUp, TopologySeen
from crdtkv.client.core.node_link import LOST_S, READS_A_MESSAGE
from crdtkv.client.core.reading import Read
from crdtkv.client.core.routing import TOPOLOGY_TIMEOUT_S
from crdtkv.client.core.silence import SUSPECT_S, SWEEP_S
from crdtkv.wire.client_messages import EntriesReply, GetRequest, TopologyRequest
from crdtkv.wire.messages import GoAway, Hello
from tests.unit.client.core.stage import KEY, Stage, topology, topology_reply


def read(timeout_s: float = 5.0) -> Read:
    return Read(KEY, LOCAL_QUORUM, timeout_s)


def test_reads_that_begin_in_one_step_leave_as_one_message() -> None:
    stage = Stage()
    reads = [read() for _ in range(5)]
    stage.begin(*reads)
    node, sent = stage.take_any(GetRequest)
    assert sent.identities == [KEY] * 5
    stage.answer(node, EntriesReply(sent.id, [b"%d" % number for number in range(5)]))
    assert [stage.ended[call] for call in reads] == [b"0", b"1", b"2", b"3", b"4"]


def test_reads_of_other_levels_leave_as_messages_of_their_own_in_the_same_frame() -> None:
    stage = Stage()
    effects = stage.begin(read(), Read(KEY, ONE, 5.0), read())
    ((messages),) = effects.sends.values()
    requests = [message for message in messages if isinstance(message, GetRequest)]
    assert [(request.level, len(request.identities)) for request in requests] == [("LOCAL_QUORUM", 2), ("ONE", 1)]


def test_reads_beyond_the_window_wait_and_are_sent_when_there_is_room() -> None:
    stage = Stage()
    stage.link("eu-1").window.limit = 2 * READS_A_MESSAGE + 1
    for node in ("eu-2", "eu-3"):
        stage.down(node)
    reads = [read() for _ in range(2 * READS_A_MESSAGE + 2)]
    stage.begin(*reads)
    sent = [message for message in stage.sent.pop("eu-1") if isinstance(message, GetRequest)]
    assert [len(message.identities) for message in sent] == [READS_A_MESSAGE, READS_A_MESSAGE, 1]
    stage.answer("eu-1", EntriesReply(sent[2].id, [None]))
    assert len(stage.take("eu-1", GetRequest).identities) == 1


def test_answers_that_never_come_do_not_fill_the_window_for_good() -> None:
    stage = Stage(topology(nodes=1))
    stage.link("eu-1").window.limit = 2
    stage.begin(read(0.1), read(0.1))
    stage.take("eu-1", GetRequest)
    stage.advance(1)
    stage.begin(read(2 * LOST_S))
    assert not stage.sent.get("eu-1")
    stage.advance(LOST_S)
    assert stage.sent["eu-1"][0].identities == [KEY]


def test_a_silent_node_is_suspected_and_its_reads_go_elsewhere() -> None:
    stage, call = Stage(), read()
    stage.begin(call)
    first, _ = stage.take_any(GetRequest)
    stage.advance(SUSPECT_S + 2 * SWEEP_S)
    assert stage.link(first).is_suspected
    second, sent = stage.take_any(GetRequest)
    assert second != first
    stage.answer(second, EntriesReply(sent.id, [b"e"]))
    assert stage.ended[call] == b"e"


def test_a_node_that_speaks_again_is_suspected_no_longer() -> None:
    stage = Stage()
    stage.begin(read())
    first, sent = stage.take_any(GetRequest)
    stage.advance(1.0)
    stage.answer(first, EntriesReply(sent.id, [None]))
    assert not stage.link(first).is_suspected


def test_a_process_that_did_not_run_suspects_no_node() -> None:
    stage = Stage()
    stage.begin(read())
    first, _ = stage.take_any(GetRequest)
    stage.now += 3.0  # the core was not called in the meantime
    stage.step()
    assert not stage.link(first).is_suspected


def test_a_new_link_is_not_judged_by_the_silence_of_the_old_one() -> None:
    stage = Stage()
    for node in ("eu-2", "eu-3"):
        stage.down(node)
    stage.begin(read())
    stage.take("eu-1", GetRequest)
    stage.advance(0.25)
    stage.down("eu-1")
    stage.up("eu-1")
    stage.begin(read())
    stage.advance(0.1)
    assert not stage.link("eu-1").is_suspected


def test_a_stopping_node_gets_no_new_requests_and_keeps_its_link_until_it_has_answered() -> None:
    stage, call = Stage(), read()
    stage.begin(call)
    node, sent = stage.take_any(GetRequest)
    stage.answer(node, GoAway(1000))
    assert not stage.effects[-1].changes
    stage.begin(read())
    assert stage.take_any(GetRequest)[0] != node
    stage.answer(node, EntriesReply(sent.id, [b"e"]))
    assert stage.effects[-1].changes == (Break(stage.link(node).number),)
    assert stage.ended[call] == b"e"


def test_a_frame_of_a_newer_epoch_makes_the_client_learn_the_ring_again_once() -> None:
    stage = Stage()
    stage.answer("eu-1", epoch=2)
    stage.answer("eu-2", epoch=2)
    node, request = stage.take_any(TopologyRequest)
    stage.answer(node, topology_reply(topology(epoch=2, nodes=4), request.id), epoch=2)
    assert stage.core.routing.views[0].ring.topology.epoch == 2
    assert stage.effects[-1].changes == (Dial(4, "eu-4", "eu-4", 1),)
    stage.answer("eu-2", epoch=2)
    assert not stage.sent


def test_an_answer_on_the_old_link_of_a_moved_node_matches_no_new_request() -> None:
    """Seed 103: a read on the old link was answered late, under the id of a write on the new one."""
    stage = Stage(topology(nodes=1))
    stage.begin(read())
    old = stage.take("eu-1", GetRequest)
    moved = topology(nodes=1, epoch=2)
    moved = replace(moved, nodes=(replace(moved.nodes[0], host="elsewhere"),))
    stage.answer("eu-1", epoch=2)
    request = stage.take("eu-1", TopologyRequest)
    stage.answer("eu-1", topology_reply(moved, request.id), epoch=2)
    stage.up("eu-1")
    call = read()
    stage.begin(call)
    assert stage.take("eu-1", GetRequest).id > old.id
    stage.answer("eu-1", EntriesReply(old.id, [b"old"]), epoch=2)
    assert call not in stage.ended


def test_a_link_to_a_given_address_that_is_back_learns_of_a_rebuilt_datacenter() -> None:
    stage = Stage(topology("us"))
    stage.step(TopologySeen("eu", 1, topology_reply(topology(epoch=6)), (("gateway", 1),)))
    view = stage.core.routing.views[1]
    [contact] = view.contacts
    stage.step(LinkUp(contact.number, Hello("shop", "eu", "node", "eu-1")))
    request = stage.take("gateway", TopologyRequest)
    stage.receive(contact.number, topology_reply(topology(epoch=2), request.id), epoch=2)
    assert view.ring.topology.epoch == 2


def test_a_datacenter_that_was_rebuilt_before_its_first_link_opened_is_learned():
    stage = Stage(topology("us"))
    stage.step(TopologySeen("eu", 1, topology_reply(topology(nodes=1, epoch=6))))
    stage.step(LinkUp(stage.link("eu-1").number, Hello("shop", "eu", "node", "eu-1")))
    request = stage.take("eu-1", TopologyRequest)
    stage.answer("eu-1", topology_reply(topology(nodes=1, epoch=2), request.id), epoch=2)
    assert stage.core.routing.views[1].ring.topology.epoch == 2


def test_a_rebuilt_datacenter_is_learned_although_the_first_answer_is_lost() -> None:
    stage = Stage(topology(nodes=1, epoch=6))
    stage.down("eu-1")
    stage.step(LinkUp(stage.link("eu-1").number, Hello("shop", "eu", "node", "eu-1")))
    stage.take("eu-1", TopologyRequest)
    stage.advance(2 * TOPOLOGY_TIMEOUT_S)
    stage.sent.clear()
    stage.answer("eu-1", epoch=2)
    request = stage.take("eu-1", TopologyRequest)
    stage.answer("eu-1", topology_reply(topology(nodes=1, epoch=2), request.id), epoch=2)
    assert stage.core.routing.views[0].ring.topology.epoch == 2
    assert not stage.sent
