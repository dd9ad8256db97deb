"""Example tests for the shipped module `mirror`. Replace the request with one of your own."""

from conftest import Lab

REQUEST: str = 'curl -fsS --noproxy "*" --max-time 5 "http://$VIRTUAL_IP/index.html"'


def test_the_other_node_serves_after_a_power_cut(lab: Lab) -> None:
    first = lab.wait("serving")["primary"]
    lab.fault("power-cut", "primary")
    status = lab.wait("serving")
    assert status["primary"] not in (first, None)
    assert status["data"]["lost"] == []
    assert status["client"]["longest_gap_ms"] < 60_000
    assert lab.shell("client", REQUEST).strip() == "served"


def test_the_application_stays_where_it_is_if_the_nodes_lose_each_other(lab: Lab) -> None:
    first = lab.wait("serving")["primary"]
    lab.fault("cut", "node1", "node2")
    lab.shell("primary", "havre waitstate ALONE --timeout 1min")
    status = lab.wait("serving")
    assert status["primary"] == first
    assert status["ran_twice"] is None
