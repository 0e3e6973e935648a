"""The fixture `vltava_broker`, which pytest finds through the wheel's entry point."""

from collections.abc import Iterator

import pytest

from . import Broker


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "vltava(topics=(), config=None, nodes=1): configures the fixture vltava_broker")


@pytest.fixture
def vltava_broker(request: pytest.FixtureRequest) -> Iterator[Broker]:
    """A new broker for each test. The marker `vltava` takes the arguments of `Broker`."""
    marker = request.node.get_closest_marker("vltava")
    with Broker(*marker.args, **marker.kwargs) if marker else Broker() as broker:
        yield broker
