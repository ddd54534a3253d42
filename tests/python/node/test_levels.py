"""The setting that holds a cluster at a feature level. The suite `upgrade` runs two releases."""

import pytest

import hustings as hs


def held_at(level):
    return hs.Cluster.local(1, config=hs.Config.ci(limits=hs.Limits(feature_level=level)))


@pytest.mark.slow
def test_a_cluster_that_is_held_at_the_lowest_level_serves():
    with held_at(19) as cluster:
        assert cluster.options(keep=3600).submit(abs, -3).result(60) == 3
        assert cluster._client.status()["feature_level"] == 19


def test_a_lower_level_is_refused():
    with pytest.raises(hs.ConfigError, match="feature_level"), held_at(18):
        pass
