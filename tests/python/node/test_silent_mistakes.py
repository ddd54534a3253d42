"""Mistakes that once had no effect or no explanation: assignments, numbers for text, endings."""

from __future__ import annotations

import inspect
from typing import Any

import pytest

import hustings as hs
from rows import make_rows

SETTINGS = list(inspect.signature(hs.Node).parameters)


def test_no_setting_of_a_node_can_be_assigned(cluster: hs.Cluster) -> None:
    single = hs.Node("a", slots=0)
    for node in (single, hs.NodeGroup([single]), cluster.nodes[0]):
        for name in [*SETTINGS, "heartbeat_s", "score", "isolated"]:
            with pytest.raises(AttributeError, match=rf"^{name} cannot be assigned.*\. \w+"):
                setattr(node, name, 1)
        with pytest.warns(hs.HustingsWarning, match="slost has no effect.* slots"):
            node.slost = 1
        node.rack = 7
        assert node.rack == 7


def test_a_subclass_may_have_attributes_and_a_method_may_be_replaced() -> None:
    class Tagged(hs.Node):
        tag = ""

    tagged, plain = Tagged("a", slots=0), hs.Node("b", slots=0)
    tagged.tag, plain.members = "rack 1", list
    assert (tagged.tag, plain.members()) == ("rack 1", [])


@pytest.mark.parametrize("make", [hs.Node, hs.Cluster.local])
def test_each_argument_that_takes_text_refuses_a_number(make: Any) -> None:
    hints = {name: x.annotation for name, x in inspect.signature(make).parameters.items()}
    texts = [name for name, hint in hints.items() if hint.startswith(("str", "Sequence[str]"))]
    assert len(texts) > 4
    # See test_tracing.py; and a local cluster has always taken a number as its name.
    for name in set(texts) - {"otlp" if make is hs.Node else "name"}:
        for number in (0, 1.5, [7]):
            with pytest.raises(TypeError, match=rf"^{name}=.*text.*not a number") as caught:
                make(**{name: number})
            assert isinstance(caught.value, hs.ConfigError)


def test_a_port_is_shown_as_an_address_and_a_node_as_a_name(cluster: hs.Cluster) -> None:
    for make in (lambda: hs.Node(listen=50051), lambda: hs.Cluster.connect(50051)):
        with pytest.raises(TypeError, match=r'"127\.0\.0\.1:50051"'):
            make()
    for method in (cluster.drain, cluster.handover, cluster.add_node, cluster.pause_function):
        with pytest.raises(TypeError, match=r"=1: .*text"):
            method(1)


@pytest.mark.parametrize("name", ["x.png", "x.PDF", "x.txt"])
def test_an_ending_that_cannot_be_written_is_refused(name: str, tmp_path: Any, cluster) -> None:
    events = hs.EventLog(make_rows())
    for save, ending in ((events.save, "csv"), (events.replay().save, "html")):
        with pytest.raises(hs.ConfigError, match=f"ends in .{ending}"):
            save(tmp_path / name)
    assert not list(tmp_path.iterdir())
    # Earlier releases wrote and read journals under any name.
    with pytest.warns(hs.HustingsWarning, match=r"ends in \.gz"):
        hs.testing.save_journals(cluster, tmp_path / name)
    assert (tmp_path / name).exists()


def test_a_node_that_is_down_has_no_score_in_tables() -> None:
    nodes = [hs.Node(name, slots=0, idle=0.5, config=hs.Config.ci()) for name in "abc"]
    with hs.Node.start_all(nodes) as group:
        group.kill("c")
        assert group._repr_html_().count("(synthetic)") == 2
        assert "(synthetic)" not in group["c"]._repr_html_()
    assert hs.Member.from_row({"id": "1", "score": 0.5, "alive": False}).score_text == "-"
