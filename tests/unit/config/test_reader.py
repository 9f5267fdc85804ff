"""Every process reads its settings by the same rules."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import pytest

from kvraft.config import reader
from kvraft.config.reader import BaseSettings, declared, environment_variable, flag
from kvraft.config.settings import ServerConfig
from kvraft.config.values import ConfigError
from kvraft.console.commands import ConsoleSettings
from kvraft.etcd.commands import EtcdSettings
from kvraft.gateway.settings import GatewaySettings
from kvraft.proxy.policy import Policy
from kvraft.push import keys
from kvraft.push.config import Config as PushConfig

ENDPOINTS = 'endpoints = "127.0.0.1:1"\n'
PROVIDER = '[providers.webpush]\nkey_file = "vapid.pem"\nsubject = "mailto:ops@example.org"\n'
NODE = """node_id = 1
cluster_name = "chat"
data_dir = "/data"
initial_members = [{ id = 1, client_address = "127.0.0.1:1", peer_address = "127.0.0.1:2" }]
"""
REQUIRED = {
    ServerConfig: NODE,
    GatewaySettings: ENDPOINTS,
    EtcdSettings: ENDPOINTS,
    ConsoleSettings: ENDPOINTS,
    PushConfig: ENDPOINTS + PROVIDER,
    Policy: "",
}
PROCESSES = [each for each in REQUIRED if each is not Policy]
SECRET = "s3cr3t"


@dataclass
class Site:
    file: Path

    def load(self, cls, first_lines="", environment=None, **flags):
        self.file.write_text(first_lines + REQUIRED[cls])
        return reader.load(cls, self.file, environment or {}, flags)

    def refusal(self, cls, first_lines="", environment=None, **flags) -> str:
        with pytest.raises(ConfigError) as raised:
            self.load(cls, first_lines, environment, **flags)
        return str(raised.value).replace(str(self.file), "FILE")

    def refusal_of(self, cls, text: str) -> str:
        self.file.write_text(text)
        with pytest.raises(ConfigError) as raised:
            reader.load(cls, self.file, {}, {})
        return str(raised.value).replace(str(self.file), "FILE")


@pytest.fixture
def site(tmp_path: Path) -> Site:
    keys.create_p256(tmp_path / "vapid.pem")
    return Site(tmp_path / "settings.toml")


@pytest.mark.parametrize("cls", PROCESSES)
def test_flags_override_variables_which_override_the_file(site: Site, cls) -> None:
    line, variables = 'LOG_LEVEL = "Debug"\n', {"KVRAFT_LOG_LEVEL": "WARNING"}
    assert site.load(cls, line).log_level == "debug"
    assert site.load(cls, line, variables).log_level == "warning"
    assert site.load(cls, line, variables, log_level="error").log_level == "error"


@pytest.mark.parametrize("cls", PROCESSES)
def test_an_overridden_value_is_validated_too(site: Site, cls) -> None:
    assert site.refusal(cls, 'log_level = "loud"\n', log_level="info").startswith("FILE: line 1: log_level")


@pytest.mark.parametrize("cls", REQUIRED)
def test_an_unknown_key_is_refused_with_its_line(site: Site, cls) -> None:
    assert site.refusal(cls, "# colour = 1\n\ncolour = 1\n").startswith(
        "FILE: line 3: colour is an unknown key"
    )


@pytest.mark.parametrize("cls", REQUIRED)
def test_a_repeated_key_is_refused_with_its_line(site: Site, cls) -> None:
    key, value = ("streams_max", "5") if cls is Policy else ("log_level", '"info"')
    line = f"{key} = {value}\n"
    assert site.refusal(cls, line * 2).startswith("FILE: line 2: invalid TOML")
    assert site.refusal(cls, line + line.replace(key, key.upper())).startswith(
        f"FILE: line 2: {key.upper()} repeats FILE: line 1: {key}"
    )


@pytest.mark.parametrize("cls", REQUIRED)
def test_a_wrong_type_is_refused_with_its_line_for_every_key(site: Site, cls) -> None:
    for key in declared(cls):
        assert site.refusal_of(cls, f"\n{key} = 1979-05-27").startswith(f"FILE: line 2: {key} must be")


@pytest.mark.parametrize("cls", PROCESSES)
@pytest.mark.parametrize(
    "text", [f"https://ann:{SECRET}@host x", f"-----BEGIN PRIVATE KEY----- {SECRET}", f"{SECRET}\0"]
)
def test_a_refusal_names_the_variable_or_flag_but_not_a_misplaced_secret(site: Site, cls, text: str) -> None:
    refused = []
    for key, setting in declared(cls).items():
        if (
            setting.kind.name == "FILE"
            and "secret" not in key
            and "key" not in key
            and text.startswith("https")
        ):
            continue  # the path of a missing public file is shown
        variable = environment_variable(key)
        for source, given in {variable: ({variable: text}, {}), flag(key): ({}, {key: text})}.items():
            try:
                site.load(cls, "", given[0], **given[1])
            except ConfigError as error:
                refused.append((source, str(error)))
    assert len(refused) > len(declared(cls))
    assert [message for source, message in refused if SECRET in message or source not in message] == []


@pytest.mark.parametrize(
    ("text", "start"),
    [
        ('backup_command = """\nthrift_ms = 1\n"""\nthrift_ms = "x"', "line 4: thrift_ms must"),
        ("# 'thrift_ms' = 1\r\n\r\n  'thrift_ms'\t= -1", "line 3: thrift_ms must"),
        ("\n\nlog.level = 1", "line 3: log is an unknown key"),
        ('backup_command = "a [log]"\n[log]\nlevel = 1', "line 2: log is an unknown key"),
        ("\nnode_id = ", "line 2: invalid TOML"),
        ("\nnode_id =\xa01\n", "line 2: invalid TOML: Invalid value, at column 10"),
        ('\ninsecure = "true"', "line 2: insecure must be true or false, not a TOML string"),
        ("\ninitial_members = [\n{ id = 1 },\n\n", "line 3: invalid TOML"),
        (
            'client_address = "a:1"\n[[initial_members]]\nid = 1\nclient_address = "a:1"\n'
            'peer_address = "a:2"\n[[initial_members]]\nid = 2\nclient_address = "b"',
            "line 8: initial_members.client_address must",
        ),
        (NODE + "\n\ntls_key_file = '/bin/sh'", "line 7: tls_key_file is set, but tls_cert_file is not"),
    ],
)
def test_the_line_is_that_of_the_key_itself(site: Site, text: str, start: str) -> None:
    assert site.refusal_of(ServerConfig, text).startswith(f"FILE: {start}")


def test_a_key_of_one_provider_is_told_from_that_of_another(site: Site) -> None:
    second = PROVIDER.replace("webpush]", 'other]\ntype = "webpush"').replace("mailto:", "")
    refusal = site.refusal_of(PushConfig, ENDPOINTS + PROVIDER + second)
    assert refusal.startswith("FILE: line 8: providers.other.subject must be")


def test_a_variable_separates_the_items_of_a_list_with_spaces(site: Site) -> None:
    assert site.load(GatewaySettings, "", {"KVRAFT_CACHE": "a/ b/"}).cached == ("a/", "b/")


def test_an_operators_token_does_not_replace_a_push_workers(site: Site) -> None:
    for name in ("own", "operator"):
        site.file.with_name(name).touch()
    variables = {"KVRAFT_ENDPOINTS": "a:1", "KVRAFT_TOKEN_FILE": str(site.file.with_name("operator"))}
    for own, expected in (('token_file = "own"\n', "own"), ("", "operator")):
        site.file.write_text(own + PROVIDER)
        assert reader.load(PushConfig, site.file, variables, {}).token_file.name == expected


def test_an_operators_shell_does_not_move_a_push_worker_to_another_cluster(site: Site) -> None:
    variables = {"KVRAFT_ENDPOINTS": "production:7001", "KVRAFT_TOKEN_FILE": str(site.file)}
    config = site.load(PushConfig, "", variables)
    assert (config.endpoints, config.token_file) == ("127.0.0.1:1", None)


def test_every_class_of_settings_has_keys() -> None:
    """Postponed annotations would hide them."""
    classes = [BaseSettings]
    for each in classes:
        classes += each.__subclasses__()
    assert [each for each in classes[1:] if not declared(each)] == []
