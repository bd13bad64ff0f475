"""The other data centers: those of the configuration, with what was added and without what was removed since."""

import dataclasses

from crdtkv.ring.agreement import corrected
from crdtkv.ring.peers import joined, leaving, peers_of, unconfigured, with_peer, without_peer
from crdtkv.ring.topology import PeerDatacenter, PeerNode, RingNode, Topology

EU = Topology("shop", "eu", 3, 256, 3, (RingNode("eu-1", "10.0.0.1", 7401, "a", 1.0),))


def peer(name: str, host: str = "10.1.0.1") -> PeerDatacenter:
    return PeerDatacenter(name, f"nats://{host}:4222", (PeerNode(f"{name}-1", host, 7401),))


US, AP = peer("us"), peer("ap")


def test_without_changes_they_are_those_of_the_configuration() -> None:
    assert peers_of(EU, [US, AP]) == {"ap": AP, "us": US}


def test_an_added_one_joins_them_and_a_removed_one_leaves_them() -> None:
    grown = with_peer(EU, AP)
    assert grown.epoch == 4
    assert peers_of(grown, [US]) == {"ap": AP, "us": US}
    assert peers_of(without_peer(grown, "us"), [US]) == {"ap": AP}
    assert peers_of(without_peer(grown, "ap"), [US]) == {"us": US}


def test_a_removed_one_may_be_added_again() -> None:
    again = with_peer(without_peer(EU, "us"), US)
    assert again.removed == ()
    assert peers_of(again, []) == {"us": US}


def test_a_change_that_was_made_before_changes_nothing() -> None:
    grown, shrunk, going = with_peer(EU, AP), without_peer(EU, "us"), leaving(EU, is_leaving=True)
    assert with_peer(grown, AP) is grown
    assert without_peer(shrunk, "us") is shrunk
    assert leaving(going, is_leaving=True) is going
    assert leaving(EU, is_leaving=False) is EU


def test_the_configuration_says_where_a_data_center_is_if_it_names_it() -> None:
    moved = peer("ap", "10.9.0.1")
    assert peers_of(with_peer(EU, AP), [moved]) == {"ap": moved}
    assert with_peer(with_peer(EU, AP), moved).added == (moved,)


def test_a_document_that_was_set_back_and_changed_undoes_no_change() -> None:
    grown, shrunk = with_peer(EU, AP), without_peer(EU, "us")
    changed_since = dataclasses.replace(EU, epoch=7)
    assert corrected(changed_since, grown).added == (AP,)
    assert corrected(changed_since, shrunk).removed == ("us",)
    assert corrected(grown, EU) is grown
    later = without_peer(grown, "ap")
    assert corrected(later, grown) is later
    assert joined(later.datacenters, grown.datacenters) == joined(grown.datacenters, later.datacenters)


def test_what_the_configuration_lacks_is_told() -> None:
    changed = without_peer(with_peer(EU, AP), "us")
    assert unconfigured(changed, {"ap": AP}, [peer("us", "10.2.0.1")]) == [
        "data center ap: added, not configured",
        "data center us: removed, but configured",
    ]
    assert unconfigured(changed, {"ap": AP}, [AP]) == []
    assert unconfigured(changed, {"ap": AP}, [peer("ap", "10.9.0.1")]) == [
        "data center ap: added again with a NATS address that differs from the configuration"
    ]


def test_another_epoch_changes_no_data_center() -> None:
    grown = with_peer(EU, AP)
    assert with_peer(dataclasses.replace(grown, epoch=9), AP).epoch == 9
