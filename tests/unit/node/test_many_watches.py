"""Thousands of watches on one client: their cost in polls, and what happens beyond the limit."""

from collections import Counter
from dataclasses import replace

import pytest

from crdtkv.client.core.effects import WatchStalled
from crdtkv.client.core.events import Canceled, PageDelivered, PageTaken
from crdtkv.client.core.subscription import Subscription
from crdtkv.client.core.window import FIRST
from crdtkv.node.kernel.events import Received
from crdtkv.node.watch import waiting_polls, watching
from crdtkv.wire.client_messages import ErrorReply, WatchReply
from tests.unit.client.core.stage import Stage
from tests.unit.node.one_node import CLIENT, ME, OneNode, identity


class WebServer:
    """A client core with one watch for each user, linked to a sole node."""

    def __init__(self, users, prefix="{}:"):
        self.node = OneNode(nodes=1, replicas=1)
        self.stage = Stage(replace(self.node.core.topology, cluster_version=4))
        view = self.stage.core.routing.views[0]
        self.watches = [Subscription(view, [identity(prefix.format(user))], None) for user in range(users)]
        self.replies = Counter()
        self.most_in_a_step = 0
        self.told = set()
        self.stage.begin(*self.watches)

    def run(self, seconds):
        for _ in range(4 * seconds):
            self.stage.advance(0.25)
            self.take(self.node.wait(0.25))
            while self.stage.sent or self.node.core.parts.watching.next_timer() == self.node.now_s:
                self.take(self.node.step(Received(CLIENT, 1, self.stage.sent.pop(ME, []))))

    def put(self, key):
        self.take(self.node.put(key, "v", "ONE"))
        self.take(self.node.sync())

    def take(self, sent):
        replies = [one for one in sent.get(CLIENT, []) if isinstance(one, WatchReply | ErrorReply)]
        self.replies.update(map(type, replies))
        self.most_in_a_step = max(self.most_in_a_step, len(replies))
        self.stage.answer(ME, *replies, epoch=0)
        while self.stage.pages:
            watch, page = self.stage.pages.pop()
            if page.reply.rows:
                self.told.add(watch)
            self.stage.step(PageTaken(page), PageDelivered(page))


@pytest.mark.long
def test_five_thousand_watches_wait_without_refusals_and_give_their_places_back():
    web = WebServer(5000)
    web.run(30)
    assert web.replies == {WatchReply: 5000}
    web.put("4999:mail")
    assert web.told == {web.watches[-1]}
    web.run(1)
    web.stage.step(*map(Canceled, web.watches[1:]))
    web.run(1)
    assert len(web.node.core.parts.watching) == 1


def test_a_change_that_concerns_all_watches_is_sent_over_several_steps():
    web = WebServer(200, prefix="news")
    web.run(1)
    web.put("news")
    web.run(1)
    assert web.told == set(web.watches)
    assert web.most_in_a_step == 64


def test_watches_that_wait_for_their_turn_survive_a_lost_link():
    web = WebServer(300)
    web.stage.sent.clear()
    web.stage.down(ME)
    web.stage.up(ME)
    web.run(2)
    assert all(watch.is_current for watch in web.watches)


def test_watches_beyond_the_limit_back_off_warn_and_still_get_their_changes(monkeypatch):
    monkeypatch.setattr(waiting_polls, "MAX_WAITING_OF_ONE", 20)
    web = WebServer(40)
    web.run(30)
    assert 0 < web.replies[ErrorReply] <= 20 * 12
    assert any(isinstance(change, WatchStalled) for effects in web.stage.effects for change in effects.changes)
    assert web.stage.link(ME).window.limit == FIRST
    for user in range(40):
        web.put(f"{user}:mail")
    web.run(10)
    assert web.told == set(web.watches)


@pytest.mark.interpreted
def test_polls_do_not_each_read_the_changes_of_other_keys(monkeypatch):
    web = WebServer(100)
    web.run(1)
    for user in range(50):
        web.put(f"{user}:mail")
    for number in range(100):  # while the next polls of those users are on their way
        web.put(f"other:{number}")
    read = []
    monkeypatch.setattr(watching.Watching, "_concerns", lambda self, poll, key: read.append(key))
    web.run(1)
    assert not read
