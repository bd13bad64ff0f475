"""More nodes for a local cluster that grows."""

import socket
from pathlib import Path

import pytest

from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import ConfigError
from crdtkv.local.machines import with_nodes
from crdtkv.local.ports import free_block, on_ports

DATACENTERS = Path(__file__).parents[3] / "datacenters.yaml"


def test_every_data_center_gets_nodes_with_names_and_ports_of_their_own() -> None:
    before = load(DATACENTERS)
    after = with_nodes(before, 5)
    assert [node.name for node in after.nodes][3:5] == ["eu-4", "eu-5"]
    assert [node.name for node in after.nodes][-2:] == ["us-4", "us-5"]
    ports = [port for node in after.nodes for port in (node.port, node.http_port)]
    assert len(set(ports)) == len(ports)
    assert {node.name: node for node in before.nodes}.items() <= {node.name: node for node in after.nodes}.items()


def test_ports_of_nats_are_not_taken() -> None:
    after = with_nodes(load(DATACENTERS), 20)
    assert not {7410, 7411, 7510, 7511} & {port for node in after.nodes for port in (node.port, node.http_port)}


def test_a_port_of_another_program_is_not_taken() -> None:
    config = on_ports(load(DATACENTERS), free_block())
    wanted = with_nodes(config, 4).datacenters["eu"].nodes[-1]
    with socket.create_server((wanted.host, wanted.port)), socket.socket() as only_bound:
        # An earlier process may have left the port in TIME_WAIT; after the bind, no other socket may share it.
        only_bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        only_bound.bind((wanted.host, wanted.http_port))
        only_bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 0)
        ports = {port for node in with_nodes(config, 4).nodes for port in (node.port, node.http_port)}
    assert ports.isdisjoint((wanted.port, wanted.http_port))


def test_a_node_gets_its_port_again_right_after_it_has_closed_its_connections() -> None:
    config = on_ports(load(DATACENTERS), free_block())
    before = with_nodes(config, 4)
    address = before.nodes[-1].host, before.nodes[-1].port
    with socket.create_server(address) as server, socket.create_connection(address):
        server.accept()[0].close()
    assert with_nodes(config, 4) == before


def test_the_end_of_the_ports_is_an_error() -> None:
    with pytest.raises(ConfigError, match="configure lower ports"):
        with_nodes(on_ports(load(DATACENTERS), range(65535, 0, -1)), 4)


def test_a_configuration_with_enough_nodes_stays_as_it_is() -> None:
    config = load(DATACENTERS)
    assert with_nodes(config, 2) == config


def test_a_name_that_is_taken_is_an_error() -> None:
    fields = load(DATACENTERS).model_dump(mode="json")
    fields["datacenters"]["us"]["nodes"][0]["name"] = "eu-4"
    with pytest.raises(ConfigError, match="configure 5 nodes"):
        with_nodes(ClusterConfig.model_validate(fields), 5)
