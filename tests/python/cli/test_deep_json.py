"""JSON that is nested too deeply gets an error that says so."""

import pytest

import hustings as hs
from hustings import cli
from hustings._base.json_text import MAX_JSON_DEPTH, parse_json
from hustings._serialization import attempts
from hustings.cli.commands.tasks import _signal_value


def nested(depth):
    return '{"a":[' * (depth // 2) + "[]" * (depth % 2) + "]}" * (depth // 2)


@pytest.fixture(params=[MAX_JSON_DEPTH + 1, 100_000])
def deep(request):
    return nested(request.param)


def test_the_limit_counts_levels_and_not_brackets():
    assert parse_json(f"[{nested(MAX_JSON_DEPTH - 1)}, [1]]")[1] == [1]
    assert parse_json(f'"{"[" * 1000}"') == "[" * 1000


def test_in_the_arguments_of_a_command(deep, capsys):
    assert cli.main(["submit", "f", deep, "--connect", "127.0.0.1:1"]) == 2
    assert "ARGS: the JSON is nested too deeply" in capsys.readouterr().err
    with pytest.raises(hs.ConfigError, match="signal: the JSON is nested too deeply"):
        _signal_value(deep)


def test_in_a_variable(deep, monkeypatch):
    monkeypatch.setenv("HUSTINGS_DISTANCES", deep)
    with pytest.raises(hs.ConfigError, match="nested too deeply"):
        hs.Config()


def test_from_a_client_in_another_language():
    payload = f'{{"args": [{nested(1_000_000)}]}}'.encode()
    for decode in (attempts.decode_json_arguments, attempts.decode_value):
        with pytest.raises(ValueError, match="nested too deeply"):
            decode("json", payload)
